//! `trellis join`.

use std::time::Duration;

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use trellis_admin::{NewNode, Status};
use trellis_cluster::folder::NodeName;
use trellis_config::ConfigError;
use trellis_config::membership::joining::{Asked, Invitation, Told, begin_node_with, node_of};
use trellis_config::variables::{JOIN, Variables, invalid};
use trellis_env::Env;
use trellis_link::joining::ask;

use super::proposal::{Proposal, is_connected};
use super::{Machine, options, until, unwell};
use crate::cli::CliResult;
use crate::cli::running::runtime;
use crate::cli::terminal::asking::exit_with_usage_error;
use crate::cli::terminal::output::{counted, say, short};
use crate::start::first_start::FirstStart;

/// How long the inviting node may take to respond.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(15);

/// Join this machine to a cluster and start its node.
///
/// The last machine that the invitation admits proposes a layout in which all new nodes store data, and applies it after
/// confirmation. With --replace, this machine instead proposes to take over the role of an existing node.
///
/// A layout that cannot complete, for example because it includes an unreachable node, is never applied.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  trellis join LINE --zone office
  trellis join LINE --zone garden --capacity 2TB --yes
  trellis join LINE --replace garden --yes          replace the failed node in zone garden")]
pub(in crate::cli) struct Join {
    /// The invitation that `trellis up` or `trellis invite` printed. The default is TRELLIS_JOIN, or the content of the
    /// file in TRELLIS_JOIN_FILE.
    #[arg(value_name = "LINE")]
    invitation: Option<Invitation>,
    /// The zone of this machine. Nodes in one zone can fail together, for example because they share a building or power supply.
    #[arg(long, required_unless_present = "replace", value_parser = NonEmptyStringValueParser::new())]
    zone: Option<String>,
    /// Replace this node, given by its ID, a unique prefix of its ID, its zone, its host name or a tag.
    ///
    /// The new node inherits its zone, capacity and tags, unless --zone or --capacity is given. The inherited capacity is
    /// limited to the size of this machine's disk. The old node does not have to be running.
    #[arg(long, value_name = "NODE", conflicts_with = "prepare", value_parser = NonEmptyStringValueParser::new())]
    replace: Option<String>,
    /// Apply the layout without confirmation.
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    machine: Machine,
}

impl Join {
    pub(in crate::cli) fn run(self) -> CliResult {
        let Join {
            invitation,
            zone,
            replace,
            yes,
            machine,
        } = self;
        let runtime = runtime()?;
        let _entered = runtime.enter();
        let (env, (place, setup)) = (Env::real(), machine.place()?);
        let invitation = invitation.map_or_else(|| invitation_from(&setup.variables), Ok)?;
        FirstStart::from_variables(&setup.variables)?.require_owner()?;
        let announced_zone = zone.clone().filter(|_| replace.is_none()).unwrap_or_default();
        let newcomer = machine.newcomer(&env, &place, announced_zone)?;
        let secret = place.check_variables(&setup, &newcomer)?;
        let identity = node_of(&env, &place)?.identity;
        let asked = Asked {
            secret: trellis_s3api::object::hex(&invitation.secret),
            newcomer: newcomer.clone(),
        };
        let asked = serde_json::to_vec(&asked)?;
        let answer = runtime.block_on(async {
            let asking = ask(&identity, invitation.host, &invitation.address, &asked);
            tokio::time::timeout(ANSWER_TIMEOUT, asking).await
        });
        let unreached = |why: String| {
            format!(
                "cannot reach the node at {}: {why}. Check that it is running and that its firewall allows connections to \
                 that port",
                invitation.address
            )
        };
        let answer = answer.map_err(|_| unreached("the request timed out".to_owned()))?;
        let welcome = match serde_json::from_slice(&answer.map_err(|error| unreached(error.to_string()))?)? {
            Told::Welcome(welcome) => welcome,
            Told::Refused(why) => return Err(why.into()),
        };
        begin_node_with(&place, &setup, &welcome, secret.as_ref())?;
        machine.run(&runtime, &place, async |mut client| {
            let host = NewNode {
                id: welcome.host,
                address: invitation.address.clone(),
            };
            let _: NewNode = client.post("/v1/nodes", &host).await?;
            until(&mut client, |status| unconnected(welcome.host, status)).await?;
            say(format!(
                "This machine joined the cluster as node {}.",
                short(&newcomer.id.to_string())
            ));
            if replace.is_none() && welcome.left > 0 {
                say(format!(
                    "{} can join with the same invitation. The last one proposes the layout.",
                    counted(welcome.left.into(), "more machine", "more machines")
                ));
                return Ok(());
            }
            // A new node starts with the initial layout, and must not plan on top of that.
            let outdated = |status: &Status| {
                let is_outdated = status.layout.version < welcome.layout_version;
                is_outdated.then(|| format!("this node has not received layout {} yet", welcome.layout_version))
            };
            until(&mut client, outdated).await?;
            let proposal = Proposal {
                yes,
                options: options(&place.data),
            };
            if let Some(old) = &replace {
                let capacity = (machine.capacity, newcomer.capacity_bytes);
                proposal.replace(&mut client, old, zone, capacity).await?;
            } else {
                let mut newcomers = welcome.newcomers.clone();
                newcomers.retain(|node| !node.zone.is_empty());
                let missing = |status: &Status| newcomers.iter().find_map(|node| unconnected(node.id, status));
                until(&mut client, missing).await.map_err(|why| {
                    format!("{why}. Once it is connected, assign roles to the new nodes with `trellis layout assign`")
                })?;
                proposal.add(&mut client, &newcomers).await?;
            }
            until(&mut client, unwell).await?;
            say(format!("The node serves S3 at {}.", place.endpoint()));
            Ok(())
        })
    }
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
    let is_found = status.nodes.iter().any(|node| node.id == id && is_connected(node));
    (!is_found).then(|| {
        format!(
            "node {} is not connected; check that it is running and that this machine can reach its peer port",
            short(&id)
        )
    })
}
