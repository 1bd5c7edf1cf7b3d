//! `trellis notify`.

use std::io;

use clap::Subcommand;
use serde_json::json;
use trellis_admin::notify::{DestinationKind, DestinationReport, NewDestination, check_destination_name};
use trellis_admin::routes;
use trellis_env::units::format_seconds;

use super::CliResult;
use super::terminal::admin::{AdminArgs, seconds};
use super::terminal::input::read_line;
use super::terminal::output::{counted, table};

/// Report the cluster's problems to ntfy, a chat or a monitor.
#[derive(Debug, Subcommand)]
pub(super) enum Notify {
    /// Send a test to a destination, and add the destination if the test succeeds.
    ///
    /// The cluster then reports each problem that lasts, repeats it daily, and reports its end.
    #[command(after_help = "\
Examples:
  trellis notify add ntfy
  trellis notify add slack --name team --after 15m < webhook-url.txt
  trellis notify add heartbeat https://hc-ping.com/UUID")]
    Add {
        /// The service.
        kind: DestinationKind,
        /// The URL. If it is omitted, it is read from standard input, which hides it from other users of this machine.
        url: Option<String>,
        /// The name of the destination. The default is the name of the service.
        #[arg(long, value_parser = check_destination_name)]
        name: Option<String>,
        /// The time for which a problem must last before it is reported. The default is 5m.
        #[arg(long, value_name = "DURATION", value_parser = seconds)]
        after: Option<u64>,
        #[command(flatten)]
        admin: AdminArgs,
    },
    /// List the destinations and their failed deliveries. URLs are never shown.
    #[command(after_help = "Example:\n  trellis notify list")]
    List {
        #[command(flatten)]
        admin: AdminArgs,
    },
    /// Send a test from this node.
    #[command(after_help = "Example:\n  trellis notify test ntfy")]
    Test {
        /// The name of the destination.
        #[arg(value_parser = check_destination_name)]
        name: String,
        #[command(flatten)]
        admin: AdminArgs,
    },
    /// Remove a destination.
    #[command(after_help = "Example:\n  trellis notify remove ntfy")]
    Remove {
        /// The name of the destination.
        #[arg(value_parser = check_destination_name)]
        name: String,
        #[command(flatten)]
        admin: AdminArgs,
    },
}

impl Notify {
    pub(super) fn run(self) -> CliResult {
        match self {
            Notify::Add { kind, url, name, after: after_s, admin } => {
                let url = url.map_or_else(read_url, Ok)?;
                let request = NewDestination { kind, url, after_s };
                let route = routes::AddDestination { destination: name.as_deref().unwrap_or(kind.name()) };
                admin.with_node(async |mut node| {
                    let added = node.call(route, &request).await?;
                    admin.print(&added, |added| {
                        format!(
                            "Sent a test, and added the destination {}. It receives {}.",
                            added.name,
                            content(added)
                        )
                    })
                })
            }
            Notify::List { admin } => admin.with_node(async |mut node| {
                let destinations = node.send(routes::ListDestinations).await?;
                admin.print(&destinations, |destinations| format_list(destinations))
            }),
            Notify::Test { name, admin } => admin.with_node(async |mut node| {
                node.send(routes::TestDestination { destination: &name }).await?;
                admin.print(&json!({ "name": name }), |_| format!("Sent a test to {name}."))
            }),
            Notify::Remove { name, admin } => admin.with_node(async |mut node| {
                node.send(routes::RemoveDestination { destination: &name }).await?;
                admin.print(&json!({ "name": name }), |_| format!("Removed the destination {name}."))
            }),
        }
    }
}

fn read_url() -> io::Result<String> {
    let url = read_line("URL:", "URL")?;
    if url.contains(char::is_whitespace) {
        Err(io::Error::other("the URL contains a space; if it was wrapped, join its parts"))
    } else {
        Ok(url)
    }
}

fn content(destination: &DestinationReport) -> String {
    match destination.after_s {
        Some(after_s) => format!("problems that last {}", format_seconds(after_s)),
        None => "heartbeats".to_owned(),
    }
}

fn format_list(destinations: &[DestinationReport]) -> String {
    if destinations.is_empty() {
        return "No destination exists. Add one with `trellis notify add`.".to_owned();
    }
    let row = |destination: &DestinationReport| {
        let delivery = match &destination.failure {
            Some(failure) => {
                let attempts = counted(failure.attempts, "attempt", "attempts");
                format!("{attempts} failed, last on node {}: {}", failure.sender, failure.error)
            }
            None => "no known failure".to_owned(),
        };
        [destination.name.clone(), destination.kind.name().to_owned(), content(destination), delivery]
    };
    table(["NAME", "SERVICE", "RECEIVES", "DELIVERY"], destinations.iter().map(row))
}
