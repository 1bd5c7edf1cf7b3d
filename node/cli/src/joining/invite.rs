//! `trellis invite`.

use clap::Args;
use trellis_admin::{InvitationResponse, NewInvitation, routes};
use trellis_config::membership::joining::Invitation;

use super::{INVITATION_WARNING, reachability, sudo, with_port};
use crate::CliResult;
use crate::terminal::admin::AdminArgs;
use crate::terminal::durations::{HOURS, count_or_duration};
use crate::terminal::output::note;

/// Print an invitation with which more machines can join the cluster.
///
/// A machine that joins can read and delete everything in the cluster, even as a witness. Anyone who has the invitation can join,
/// so send it over a secure channel.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  trellis invite                        admits one machine for 24 hours
  trellis invite --machines 3 --hours 2
  trellis invite --address home.example.org")]
pub(crate) struct Invite {
    /// The number of machines that the invitation admits.
    #[arg(long, value_name = "N", default_value = "1", value_parser = clap::value_parser!(u32).range(1..=100))]
    machines: u32,
    /// The number of hours until the invitation expires.
    #[arg(long, value_name = "N", default_value = "24", value_parser = |text: &str| count_or_duration(text, HOURS, 720))]
    hours: u64,
    /// The address at which the new machines reach this node, as `HOST` or `HOST:PORT`, such as the public address of a
    /// router that forwards the peer port. The default is the node's configured address, which also provides the default port.
    #[arg(long, value_name = "HOST", value_parser = reachability::parse_address)]
    address: Option<String>,
    #[command(flatten)]
    admin: AdminArgs,
}

impl Invite {
    pub(crate) fn run(self) -> CliResult {
        let Invite { machines, hours, address, admin } = self;
        let request = NewInvitation { machines, valid_s: hours * 3600 };
        admin.with_node(async |mut node| {
            let response = node.call(routes::Invite, &request).await?;
            // The secret is not bound to an address: the key in the invitation authenticates the node.
            let mut invitation: Invitation = response.invitation.parse()?;
            if let Some(address) = &address {
                invitation.address = with_port(address, reachability::port(&invitation.address));
            }
            let response = InvitationResponse { invitation: invitation.to_string() };
            admin.print(&response, |response| format!("{}trellis join {} --zone ZONE", sudo(), response.invitation))?;
            note(INVITATION_WARNING);
            let options = format!(" --machines {machines}{}", admin.options());
            reachability::invitation_note(&invitation.address, &options).into_iter().for_each(note);
            Ok(())
        })
    }
}
