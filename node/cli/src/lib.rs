//! The command line. Each command parses its arguments, starts a node or calls the admin API, and prints the result.
//!
//! Results go to standard output; errors, warnings and the log go to standard error. The exit code is 0 on success, 1
//! on failure and 2 for an invalid command line. Commands with further codes list them in their help.
//!
//! This crate is internal: its interface can change in any release.

mod apply;
mod audit;
mod backup;
mod bandwidth;
mod bucket;
mod cluster_secret;
mod completions;
mod config;
mod container;
mod credentials;
mod declared;
mod find;
mod help;
mod joining;
mod layout;
mod mirror;
mod names;
mod node;
mod notify;
mod repair;
mod running;
mod salvage;
mod shards;
mod status;
mod terminal;
mod transfer;
mod version;
mod webhook;
mod worker;

use std::ffi::OsString;
use std::process::ExitCode;

use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};

use credentials::{group, key, policy, secret, token};
use running::{dev, server};
use terminal::output::{Exit, exit_with, print_error};
use terminal::wait;

/// A self-hosted, geo-distributed, S3-compatible object store.
#[derive(Debug, Parser)]
#[command(name = "trellis", version, arg_required_else_help = true)]
#[command(after_help = "\
Examples:
  trellis dev                                        run a test cluster at http://127.0.0.1:3900
  trellis up --zone home                             create a cluster that other machines can join
  trellis server --config /etc/trellis/trellis.toml  run one node of a production cluster
  trellis status --data /var/lib/trellis             show the health of the cluster

Run `trellis help COMMAND` or `trellis COMMAND --help` for details of a command.")]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    Dev(dev::Dev),
    Up(joining::Up),
    Join(joining::Join),
    Invite(joining::Invite),
    Discover(joining::Discover),
    Server(server::Server),
    #[command(subcommand)]
    Config(config::Config),
    #[command(subcommand)]
    Node(node::Node),
    #[command(subcommand)]
    ClusterSecret(cluster_secret::ClusterSecret),
    #[command(subcommand)]
    Layout(layout::Layout),
    #[command(subcommand)]
    Key(key::Key),
    #[command(subcommand)]
    Policy(policy::Policy),
    #[command(subcommand)]
    Group(group::Group),
    #[command(subcommand)]
    Role(credentials::role::Role),
    #[command(subcommand)]
    Provider(credentials::provider::Provider),
    #[command(subcommand, name = "encryption-key")]
    Secret(secret::Secret),
    #[command(subcommand)]
    Bucket(bucket::Bucket),
    Find(find::Find),
    Mirror(mirror::Mirror),
    #[command(subcommand)]
    Token(token::Token),
    #[command(subcommand)]
    Webhook(webhook::Webhook),
    Apply(apply::Apply),
    #[command(subcommand)]
    Backup(backup::Backup),
    Export(transfer::Export),
    #[command(subcommand)]
    Import(transfer::Import),
    #[command(subcommand)]
    Repair(repair::Repair),
    Salvage(salvage::Salvage),
    #[command(subcommand)]
    Worker(worker::Worker),
    #[command(subcommand)]
    Bandwidth(bandwidth::Bandwidth),
    Status(status::Status),
    #[command(subcommand)]
    Notify(notify::Notify),
    Wait(wait::Wait),
    Completions(completions::Completions),
    Man(completions::Man),
}

/// The result of a command. An error's message states the problem and the next step.
type CliResult = Result<(), Box<dyn std::error::Error + Send + Sync>>;

/// Runs the command line of this process. `--version` reports `commit`.
pub fn run(commit: Option<&str>) -> ExitCode {
    let mut arguments: Vec<OsString> = std::env::args_os().collect();
    if arguments.get(1).is_some_and(|first| first == container::ENTRY_POINT) {
        arguments.remove(1);
        if container::is_for_node(&arguments[1..]) {
            return exit_code(container::run(&arguments[1..]));
        }
    }
    let long_version: &'static str = version::long_version(commit).leak();
    let columns = terminal::wrap::terminal_width(std::io::stdout());
    let command = help::arrange(Cli::command(), columns).long_version(long_version);
    let arguments = command.try_get_matches_from(arguments).unwrap_or_else(|error| exit_with(error));
    let cli = Cli::from_arg_matches(&arguments).unwrap_or_else(|error| exit_with(error.format(&mut Cli::command())));
    let result = match cli.command {
        Command::Dev(dev) => dev.run(),
        Command::Up(up) => up.run(),
        Command::Join(join) => join.run(),
        Command::Invite(invite) => invite.run(),
        Command::Discover(discover) => discover.run(),
        Command::Server(server) => server.run(),
        Command::Config(config) => config.run(),
        Command::Node(node) => node.run(),
        Command::ClusterSecret(secret) => secret.run(),
        Command::Layout(layout) => layout.run(),
        Command::Key(key) => key.run(),
        Command::Policy(policy) => policy.run(),
        Command::Group(group) => group.run(),
        Command::Role(role) => role.run(),
        Command::Provider(provider) => provider.run(),
        Command::Secret(secret) => secret.run(),
        Command::Bucket(bucket) => bucket.run(),
        Command::Find(find) => find.run(),
        Command::Mirror(mirror) => mirror.run(),
        Command::Token(token) => token.run(),
        Command::Webhook(webhook) => webhook.run(),
        Command::Apply(apply) => apply.run(),
        Command::Backup(backup) => backup.run(),
        Command::Export(export) => export.run(),
        Command::Import(import) => import.run(),
        Command::Repair(repair) => repair.run(),
        Command::Salvage(salvage) => salvage.run(),
        Command::Worker(worker) => worker.run(),
        Command::Bandwidth(bandwidth) => bandwidth.run(),
        Command::Status(status) => status.run(),
        Command::Notify(notify) => notify.run(),
        Command::Wait(wait) => wait.run(),
        Command::Completions(completions) => completions.run(),
        Command::Man(man) => man.run(),
    };
    exit_code(result)
}

/// Parses a command line without running it.
pub fn check_arguments<'a>(arguments: impl Iterator<Item = &'a str>) -> Result<(), clap::Error> {
    Cli::try_parse_from(arguments).map(drop)
}

/// Flushes the log, and prints the error if there is one.
fn exit_code(result: CliResult) -> ExitCode {
    trellis_env::logging::flush_all();
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => match error.downcast_ref() {
            Some(Exit(code)) => ExitCode::from(*code),
            None => {
                print_error(&*error);
                ExitCode::FAILURE
            }
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn command_line_definition_is_consistent() {
        Cli::command().debug_assert();
    }

    #[test]
    fn every_command_has_examples() {
        fn check(command: &clap::Command) {
            let has_examples = command.get_after_help().is_some_and(|help| help.to_string().contains("Example"));
            assert!(has_examples || command.has_subcommands(), "{} has no examples", command.get_name());
            command.get_subcommands().for_each(check);
        }
        check(&Cli::command());
    }
}
