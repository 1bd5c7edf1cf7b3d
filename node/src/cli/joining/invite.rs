//! `trellis invite`.

use clap::Args;
use trellis_admin::{InvitationResponse, NewInvitation};

use super::sudo;
use crate::cli::CliResult;
use crate::cli::terminal::admin::AdminArgs;
use crate::cli::terminal::durations::{HOURS, count_or_duration};

/// Print an invitation with which more machines can join the cluster.
///
/// Anyone who has the invitation can join the cluster, so send it over a secure channel.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  trellis invite                        admits one machine for 24 hours
  trellis invite --machines 3 --hours 2")]
pub(in crate::cli) struct Invite {
    /// The number of machines that the invitation admits.
    #[arg(long, value_name = "N", default_value = "1", value_parser = clap::value_parser!(u32).range(1..=100))]
    machines: u32,
    /// The number of hours until the invitation expires.
    #[arg(long, value_name = "N", default_value = "24", value_parser = |text: &str| count_or_duration(text, HOURS, 720))]
    hours: u64,
    #[command(flatten)]
    admin: AdminArgs,
}

impl Invite {
    pub(in crate::cli) fn run(self) -> CliResult {
        let Invite { machines, hours, admin } = self;
        let request = NewInvitation {
            machines,
            valid_s: hours * 3600,
        };
        admin.with_node(async |mut node| {
            let response: InvitationResponse = node.post("/v1/invitations", &request).await?;
            admin.print(&response, |response| {
                format!("{}trellis join {} --zone ZONE", sudo(), response.invitation)
            })
        })
    }
}
