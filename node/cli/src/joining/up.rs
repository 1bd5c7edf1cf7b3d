//! `trellis up`.

use std::error::Error;
use std::net::Ipv4Addr;

use clap::Args;
use serde_json::json;
use trellis_admin::{NewInvitation, routes};
use trellis_cluster::folder::has_run;
use trellis_config::membership::joining::{CREDENTIALS_FILE, Installation, Invitation, create_cluster, own_address};
use trellis_config::partitions;
use trellis_env::Env;

use super::{INVITATION_WARNING, MachineOptions, not_serving, options, reachability, sudo, wait_until};
use crate::running::runtime;
use crate::terminal::output::{Messages, note, print_line};
use crate::{CliResult, audit};
use trellis_server::first_start::FirstStart;
use trellis_server::provisional::Provisional;

/// How long the printed invitation is valid.
const INVITATION_VALID_S: u64 = 24 * 3600;

/// Create a cluster on this machine, start its node, and print an invitation for other machines.
///
/// The command writes a configuration file, the cluster secret, an access key and a data directory. `trellis
/// server` restarts the node later. If you run it as root and the systemd service `trellis` is installed, the
/// service runs the node.
///
/// TRELLIS_ACCESS_KEY_ID and TRELLIS_SECRET_ACCESS_KEY choose the access key, and TRELLIS_BUCKETS lists buckets to create
/// for it, separated by commas.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  trellis up --zone home                        then run `trellis join` on two more machines
  trellis up --zone home --machines 5 --address home.example.org
  trellis up --zone home --partitions 1024      for a cluster that will grow to 100 nodes
  trellis up --zone home --s3 0.0.0.0:3900 --admin 0.0.0.0:3904
  trellis up --zone home --prepare              write the files without starting the node")]
pub(crate) struct Up {
    /// The zone of this machine. Nodes in one zone can fail together, for example because they share a building or power supply.
    #[arg(long, value_parser = crate::terminal::zone::parse)]
    zone: String,
    /// The number of machines in the cluster, including this one.
    #[arg(long, value_name = "N", default_value = "3", value_parser = clap::value_parser!(u32).range(1..=100))]
    machines: u32,
    /// The number of partitions, a power of two, which cannot be changed later. Allow 10 for each storage node that the
    /// cluster may ever have. The default is 256, or at least 10 per machine for more than 25 machines.
    #[arg(long, value_name = "N", value_parser = partitions::parse)]
    partitions: Option<u32>,
    /// Stop serving if another cluster turns out to expect one of its nodes at this address, before any node has joined. Use
    /// this in unattended starts, where an empty data directory can also mean that its disk is not mounted.
    #[arg(long)]
    provisional: bool,
    #[command(flatten)]
    machine: MachineOptions,
}

impl Up {
    /// Writes the files of the node. Also returns the ID or the location of its first access key.
    pub(crate) fn write_files(
        &self,
        messages: &mut Messages,
    ) -> Result<(Installation, String), Box<dyn Error + Send + Sync>> {
        let machine = &self.machine;
        let machines = self.machines;
        let env = Env::real();
        let (installation, setup) = machine.installation()?;
        let address = peer_address(&installation, machines)?;
        let first_start = FirstStart::from_variables(&setup.variables)?;
        let node = machine.newcomer(&env, &installation, self.zone.clone())?;
        let partitions = self.partitions.unwrap_or_else(|| partitions::recommended(machines as usize));
        installation.check_variables(&setup, &node)?;
        let is_new = !has_run(&installation.data);
        if self.provisional && is_new {
            Provisional::create(&env, &installation.data)?;
        }
        create_cluster(&env, &installation, &setup, &node, &address, partitions)?;
        audit::record(&installation.data, "up", json!({ "zone": node.zone, "is_new": is_new }));
        if !is_new {
            messages.results.push(format!(
                "{} already contains a node, which keeps its cluster, zone, capacity and access keys.",
                installation.data.display()
            ));
        }
        let key = match &first_start.key {
            Some(key) => key.id.to_string(),
            None if is_new => format!("in {}", installation.config.with_file_name(CREDENTIALS_FILE).display()),
            None => "unchanged".to_owned(),
        };
        Ok((installation, key))
    }

    pub(crate) fn run(self) -> CliResult {
        let runtime = runtime()?;
        let mut messages = Messages::default();
        let _entered = runtime.enter();
        let (installation, key) = self.write_files(&mut messages)?;
        messages.print();
        let machine = &self.machine;
        let machines = self.machines;
        machine.run(&runtime, &installation, async |mut client| {
            wait_until(&mut client, not_serving).await?;
            print_line(format!("The node serves S3 at {}; its first access key is {key}.", installation.endpoint()));
            let status = client.send(routes::GetStatus).await?;
            if let Some(console) = status.console {
                print_line(format!("The console is at {console}. Sign in with that access key."));
            }
            if machines > 1 {
                let request = NewInvitation { machines: machines - 1, valid_s: INVITATION_VALID_S };
                let response = client.call(routes::Invite, &request).await?;
                print_line(format!(
                    "\nWithin 24 hours, run this on {} more machine{}:\n\n  {}trellis join {} --zone ZONE\n\n\
                     {INVITATION_WARNING}",
                    machines - 1,
                    if machines == 2 { "" } else { "s" },
                    sudo(),
                    response.invitation
                ));
                let invitation: Invitation = response.invitation.parse()?;
                let options = format!(" --machines {}{}", request.machines, options(&installation.data));
                if let Some(text) = reachability::invitation_note(&invitation.address, &options) {
                    note(format!("\n{text}"));
                }
            }
            print_line(format!("\nTo check the cluster, run: {}trellis status{}", sudo(), options(&installation.data)));
            Ok(())
        })
    }
}

/// The address at which other nodes reach this one. A single node needs no network.
fn peer_address(installation: &Installation, machines: u32) -> Result<String, &'static str> {
    match &installation.advertise {
        Some(address) => Ok(address.clone()),
        None if !installation.links.ip().is_unspecified() => Ok(installation.links.to_string()),
        None => match own_address().or((machines == 1).then_some(Ipv4Addr::LOCALHOST)) {
            Some(address) => Ok(format!("{address}:{}", installation.links.port())),
            None => Err("this machine has no address that other machines can reach; specify --address HOST"),
        },
    }
}
