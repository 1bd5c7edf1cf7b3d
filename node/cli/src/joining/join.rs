//! `trellis join`.
//!
//! A *newcomer* is a node that joins with an invitation, and the *welcome* is the inviting node's reply to it.

use std::error::Error;
use std::os::unix::process::CommandExt;
use std::process::Command;
use std::time::Duration;

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use serde_json::json;
use trellis_admin::layout::join::{JoinGoal, PendingJoin};
use trellis_admin::{LinkState, Status};
use trellis_cluster::folder::NodeName;
use trellis_config::ConfigError;
use trellis_config::membership::Hint;
use trellis_config::membership::joining::{
    Installation, Invitation, JoinReply, JoinRequest, create_node, open_or_create_node, settings_in_reply,
};
use trellis_config::variables::{JOIN, Variables, invalid};
use trellis_env::{Env, boxed};
use trellis_link::HandshakeError;
use trellis_link::joining::send_request;

use super::proposal::Proposal;
use super::{MachineOptions, inheritance, not_serving, reachability, wait_until};
use crate::running::runtime;
use crate::terminal::admin::exit_with_usage_error;
use crate::terminal::output::{Messages, counted, print_line, short_id};
use crate::{CliResult, audit};
use trellis_server::first_start::FirstStart;

/// How long the inviting node may take to respond.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(15);

/// Join this machine to a cluster and start its node.
///
/// The last machine that the invitation admits proposes a layout in which all new nodes store data, and applies it after
/// confirmation. With --replace, this machine instead proposes to take over the role of an existing node.
///
/// A layout that cannot complete, for example because it includes an unreachable node, is not applied. Once
/// the join is confirmed, the node keeps trying, even after a restart, unless an operator assigns its role first.
///
/// The node inherits the settings that nodes share, such as default encryption and webhooks, from the inviting node.
#[derive(Debug, Args)]
// The console prints a command with listen addresses, which an appended option must be able to override.
#[command(args_override_self = true)]
#[command(after_help = "\
Examples:
  trellis join LINE --zone office
  trellis join LINE --zone garden --capacity 2TB --yes
  trellis join LINE --zone cloud --witness          a small, trusted third machine for two storage sites
  trellis join LINE --replace garden --yes          replace the failed node in zone garden")]
pub(crate) struct Join {
    /// The invitation that `trellis up` or `trellis invite` printed. The default is TRELLIS_JOIN, or the content of the
    /// file in TRELLIS_JOIN_FILE. Line breaks, spaces and quotes in it are ignored.
    #[arg(value_name = "LINE")]
    invitation: Vec<String>,
    /// The zone of this machine. Nodes in one zone can fail together, for example because they share a building or power supply.
    #[arg(long, required_unless_present = "replace", value_parser = crate::terminal::zone::parse)]
    zone: Option<String>,
    /// Replace this node, given by its ID, a unique prefix of its ID, its zone, its host name or a tag.
    ///
    /// The new node inherits its zone, capacity and tags, unless --zone or --capacity is given. The inherited capacity is
    /// limited to the size of this machine's disk. The old node does not have to be running.
    #[arg(long, value_name = "NODE", conflicts_with = "prepare", value_parser = NonEmptyStringValueParser::new())]
    replace: Option<String>,
    /// Join as the witness of two storage sites, so that the cluster survives the failure of either.
    ///
    /// A witness votes, and stores metadata and small objects. It holds other data only while a storage node is
    /// unavailable, but like every node, it can read and delete everything. A node that replaces a witness becomes one
    /// without this option.
    #[arg(long, conflicts_with = "replace")]
    witness: bool,
    /// Apply the layout without confirmation.
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    machine: MachineOptions,
}

/// A node that the cluster has admitted, and that has not started yet.
pub(crate) struct Admission {
    installation: Installation,
    id: String,
    /// The number of machines that the invitation still admits.
    machines_left: u32,
    request: PendingJoin,
}

impl Join {
    /// Presents the invitation in `TRELLIS_JOIN`, and writes the files of the node.
    #[boxed(?Send)]
    pub(crate) async fn write_files(&self, messages: &mut Messages) -> Result<Admission, Box<dyn Error + Send + Sync>> {
        let Join { invitation: _, zone, replace, witness, yes, machine } = self;
        let env = Env::real();
        let (installation, mut setup) = machine.installation()?;
        let invitation = invitation_from(&setup.variables)?;
        FirstStart::from_variables(&setup.variables)?.require_owner()?;
        let announced_zone = zone.clone().filter(|_| replace.is_none()).unwrap_or_default();
        let mut newcomer = machine.newcomer(&env, &installation, announced_zone)?;
        let secret = installation.check_variables(&setup, &newcomer)?;
        if *witness {
            newcomer.set_witness();
        }
        let identity = open_or_create_node(&env, &installation)?.identity;
        let join_request =
            JoinRequest { secret: trellis_s3api::object::hex(&invitation.secret), newcomer: newcomer.clone() };
        let join_request = serde_json::to_vec(&join_request)?;
        let request = send_request(&env, &identity, invitation.host, &invitation.address, &join_request);
        let response = tokio::time::timeout(RESPONSE_TIMEOUT, request).await;
        let response = match response.unwrap_or(Err(HandshakeError::TimedOut)) {
            Ok(response) => response,
            Err(error) => return Err(reachability::join_failure(&invitation.address, &error).await.into()),
        };
        let welcome = match serde_json::from_slice(&response)? {
            JoinReply::Welcome(welcome) => welcome,
            JoinReply::Refused(reason) => return Err(reason.into()),
        };
        let cluster_settings = settings_in_reply(&response);
        setup.inherited = cluster_settings.clone().unwrap_or_default();
        let mut newcomers = welcome.newcomers.clone();
        newcomers.retain(|node| welcome.left == 0 && !node.zone.is_empty());
        let request = PendingJoin {
            host: Hint { name: welcome.host, address: invitation.address.clone() },
            layout_version: welcome.layout_version,
            goal: match replace {
                Some(old) => JoinGoal::Replace {
                    old: old.clone(),
                    zone: zone.clone(),
                    capacity_bytes: machine.capacity,
                    disk_bytes: newcomer.capacity_bytes,
                },
                None => JoinGoal::Add(newcomers),
            },
            is_confirmed: *yes,
            awaited_member: None,
        };
        // Once the configuration exists, a restart runs `trellis server` instead of this command.
        request.save(&installation.data)?;
        create_node(&installation, &setup, &welcome, secret.as_ref())
            .inspect_err(|_| drop(PendingJoin::remove(&installation.data)))?;
        audit::record(&installation.data, "join", json!({ "host": welcome.host, "zone": zone, "replace": replace }));
        let kind = if *witness { "witness" } else { "machine" };
        messages.results.push(format!("Like every node, this {kind} can read and delete everything in the cluster."));
        inheritance::report(cluster_settings.as_ref(), &installation.config, messages)?;
        Ok(Admission { installation, id: newcomer.id.to_string(), machines_left: welcome.left, request })
    }

    pub(crate) fn run(self) -> CliResult {
        if !self.invitation.is_empty() {
            let runs_node = !self.machine.prepare && !self.machine.uses_service();
            if runs_node && is_shown_by_sudo(&self.invitation) {
                return Err("sudo would show the invitation to other users for as long as the node runs in the \
                            foreground; run the command without sudo, or in a root shell (`sudo -i`)"
                    .into());
            }
            return restart_without_argument(&self.invitation);
        }
        let runtime = runtime()?;
        let mut messages = Messages::default();
        let _entered = runtime.enter();
        let Admission { installation, id, machines_left, request } =
            runtime.block_on(self.write_files(&mut messages))?;
        messages.print();
        self.machine.run(&runtime, &installation, async |mut client| {
            wait_until(&mut client, |status| unconnected(request.host.name, status)).await?;
            print_line(format!(
                "This machine joined the cluster as node {}.",
                short_id(&id)
            ));
            if self.replace.is_none() && machines_left > 0 {
                print_line(format!(
                    "{} can join with the same invitation. The last one proposes the layout; until then, this node stores \
                     no data.",
                    counted(machines_left.into(), "more machine", "more machines")
                ));
                return Ok(());
            }
            let mut proposal = Proposal {
                data_dir: &installation.data,
                id: id.clone(),
                request: request.clone(),
            };
            proposal.follow(&mut client).await?;
            wait_until(&mut client, not_serving).await?;
            print_line(format!("The node serves S3 at {}.", installation.endpoint()));
            Ok(())
        })
    }
}

/// Whether these words are in the arguments of a `sudo` process, which stays in the process list until this one exits.
fn is_shown_by_sudo(words: &[String]) -> bool {
    std::env::var("SUDO_COMMAND").is_ok_and(|command| words.iter().all(|word| command.contains(word.as_str())))
}

/// Replaces this process with the same command, which has the invitation in `TRELLIS_JOIN` instead of in the arguments
/// `words`. Every user of the machine can read the arguments of a process, but not its environment.
fn restart_without_argument(words: &[String]) -> CliResult {
    let invitation = words.join(" ").parse::<Invitation>();
    let invitation = invitation.unwrap_or_else(|error| exit_with_usage_error(&error.to_string()));
    let mut words = words.iter().peekable();
    let options = std::env::args_os()
        .skip_while(|argument| argument != "join")
        .skip(1)
        .filter(|argument| words.next_if(|word| argument == word.as_str()).is_none());
    let error = match std::env::current_exe() {
        Ok(binary) => Command::new(binary)
            .arg("join")
            .args(options)
            .env(JOIN, invitation.to_string())
            .env_remove(format!("{JOIN}_FILE"))
            .exec(),
        Err(error) => error,
    };
    Err(format!("cannot remove the invitation from the process list: {error}; put it in {JOIN} instead").into())
}

fn invitation_from(variables: &Variables) -> Result<Invitation, ConfigError> {
    match variables.value(JOIN)? {
        Some(text) => text.parse::<Invitation>().map_err(|error| invalid(JOIN, error)),
        None => exit_with_usage_error("specify the invitation that `trellis up` or `trellis invite` printed"),
    }
}

/// A message if the node is not connected.
fn unconnected(name: NodeName, status: &Status) -> Option<String> {
    let id = name.to_string();
    let is_present = status.nodes.iter().any(|node| node.id == id && node.state == LinkState::Connected);
    (!is_present).then(|| {
        format!(
            "node {} is not connected; check that it is running and that this machine can reach its peer port",
            short_id(&id)
        )
    })
}
