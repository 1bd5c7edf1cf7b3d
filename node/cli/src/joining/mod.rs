//! `trellis up`, `join`, `invite` and `discover`, which set up a cluster with one command per machine.

mod discover;
pub(super) mod drop_in;
mod inheritance;
mod invite;
mod join;
mod listeners;
mod proposal;
mod reachability;
pub(super) mod service;
mod up;

use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use tokio::runtime::Runtime;
use trellis_admin::{Client, HealthState, Status, routes};
use trellis_cluster::folder::disk_size;
use trellis_config::Config;
use trellis_config::membership::joining::{Installation, Newcomer, SetupOptions, open_or_create_node};
use trellis_config::variables::{DATA_DIR, Variables, invalid};
use trellis_env::Env;
use trellis_env::audit::QUIET_FILTER;
use trellis_env::size::parse_bytes;

use super::CliResult;
use super::running::reload::Reloads;
use super::running::{LogOptions, Signals};
use super::terminal::admin::{SYSTEM_CONFIG, default_data};
use super::terminal::output::{note, print_error, print_line, quoted};
use listeners::ListenOptions;
use service::sudo;
use trellis_server::{doubtful_variables, server};

pub(super) use discover::Discover;
pub(super) use invite::Invite;
pub(super) use join::Join;
pub(super) use up::Up;

/// Accompanies every invitation.
const INVITATION_WARNING: &str = "A machine that joins can read and delete everything in the cluster, even as a witness. \
                                  Anyone who has this invitation can join, so send it over a secure channel.";
/// The default data directory of the root user.
const SYSTEM_DATA: &str = "/var/lib/trellis";
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Options that override the defaults for this machine.
#[derive(Debug, Args)]
struct MachineOptions {
    /// The storage capacity of the node, such as `2TB`. The default is the size of the data directory's disk.
    #[arg(long, value_name = "SIZE", value_parser = parse_bytes)]
    capacity: Option<u64>,
    /// The address at which other machines reach this one, as `HOST` or `HOST:PORT`. The default is the first
    /// address of its network interfaces.
    #[arg(long, value_name = "HOST")]
    address: Option<String>,
    #[command(flatten)]
    listen: ListenOptions,
    /// The configuration file to write. The default is /etc/trellis/trellis.toml for root. For other users, and
    /// with --data if the service `trellis` is not used, it is trellis.toml next to the data directory.
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// The data directory to create. The default is /var/lib/trellis for root, and otherwise a directory in the
    /// user's home. If the service `trellis` runs the node, it is given access to the directory, and waits for its disk
    /// at boot.
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,
    /// Write the files without starting the node, so that a service can start it.
    #[arg(long)]
    prepare: bool,
    /// Run the node in this process, even if the service `trellis` is installed.
    #[arg(long, conflicts_with = "prepare")]
    foreground: bool,
    #[command(flatten)]
    log: LogOptions,
}

impl MachineOptions {
    /// The paths and addresses of the node, from the options, the variables and the defaults.
    fn installation(&self) -> Result<(Installation, SetupOptions), Box<dyn std::error::Error + Send + Sync>> {
        let is_root = rustix::process::geteuid().is_root();
        let variables = Variables::from_environment();
        let option = self.data.as_deref().map(std::path::absolute).transpose()?;
        let variable = variables.text(DATA_DIR)?.map(std::path::absolute).transpose()?;
        if option.is_some() && variable.is_some() && option != variable {
            return Err(invalid(DATA_DIR, "differs from --data; remove one of them").into());
        }
        let explicit_data_dir = option.or(variable);
        let mut data_dir = match &explicit_data_dir {
            Some(data_dir) => data_dir.clone(),
            None if is_root => SYSTEM_DATA.into(),
            None => default_data()?.with_file_name("trellis").join("data"),
        };
        if self.uses_service() {
            data_dir = service::resolve(&data_dir);
        }
        // The node reports the warnings when it starts.
        doubtful_variables::check(&variables, &data_dir)?;
        let config = match &self.config {
            Some(config) => std::path::absolute(config)?,
            None if self.uses_service() || (is_root && explicit_data_dir.is_none()) => SYSTEM_CONFIG.into(),
            None => data_dir.with_file_name("trellis.toml"),
        };
        let address = self.address.clone().or(variables.value("TRELLIS_LINKS_ADVERTISE")?);
        let links = self.listen.links(&variables, address.as_deref())?;
        let installation = Installation {
            config,
            data: data_dir,
            s3: self.listen.s3(&variables)?,
            links,
            advertise: address.map(|address| with_port(&address, links.port())),
        };
        if let Some(name) = variables.any_for_node().filter(|_| self.uses_service() && !self.prepare) {
            let problem = "the service `trellis` does not inherit this variable; move it to /etc/default/trellis, or add \
                           --foreground";
            return Err(invalid(name, problem).into());
        }
        let listeners = self.listen.others(&variables)?;
        let setup = SetupOptions { listeners, variables, ..SetupOptions::default() };
        Ok((installation, setup))
    }

    /// Whether the node is set up for the systemd service.
    fn uses_service(&self) -> bool {
        let is_system_config =
            |file: &Path| std::path::absolute(file).is_ok_and(|file| file == Path::new(SYSTEM_CONFIG));
        !self.foreground && self.config.as_deref().is_none_or(is_system_config) && service::is_available()
    }

    /// Warns that an installed service will not run the node, unless the options show that this is intended.
    fn warn_about_unused_service(&self) {
        let is_intended = self.foreground || (self.prepare && self.config.is_some());
        if is_intended || !service::is_installed() {
            return;
        }
        let remedy = match self.config {
            Some(_) => "with sudo and without --config",
            None => "with sudo",
        };
        note(format!(
            "warning: the service `trellis` will not run this node, so the node stops with its terminal and does not \
             start at boot. To use the service, run the command {remedy}"
        ));
    }

    /// Describes this machine's node for the layout, and creates the node if it does not exist.
    fn newcomer(
        &self,
        env: &Env,
        installation: &Installation,
        zone: String,
    ) -> Result<Newcomer, Box<dyn std::error::Error + Send + Sync>> {
        if self.uses_service() {
            service::prepare(installation)?;
        } else {
            installation.check()?;
            self.warn_about_unused_service();
        }
        let node_dir = open_or_create_node(env, installation)?;
        let capacity = self.capacity.or_else(|| disk_size::total_bytes([installation.data.as_path()]));
        Ok(Newcomer {
            id: node_dir.name(),
            zone,
            capacity_bytes: capacity.ok_or("cannot determine the size of the disk; specify --capacity SIZE")?,
        })
    }

    /// Starts the node, through the systemd service if there is one or else in this process, and runs `after_start`
    /// against it.
    fn run<F: Future<Output = CliResult>>(
        &self,
        runtime: &Runtime,
        installation: &Installation,
        after_start: impl FnOnce(Client) -> F,
    ) -> CliResult {
        if self.prepare {
            let config = quoted(&installation.config);
            let command = if self.uses_service() {
                "systemctl enable --now trellis".to_owned()
            } else {
                format!("trellis server --config {config}")
            };
            print_line(format!("Wrote {config}. To start the node, run: {}{command}", sudo()));
            return Ok(());
        }
        if self.uses_service() {
            return runtime.block_on(async {
                let result = after_start(service::start(installation).await?).await;
                print_line("\nThe node runs as the service `trellis`, which also starts at boot.");
                result
            });
        }
        let config = Config::load(&installation.config)?;
        // By default, the log must not bury the output of the command.
        let has_filter = Variables::from_environment().is_set("TRELLIS_LOG_FILTER");
        let filter = if has_filter { &config.log.filter } else { QUIET_FILTER };
        self.log.start(filter, config.log.format)?;
        runtime.block_on(async {
            let mut signals = Signals::listen()?;
            let reloads = Reloads::listen()?;
            let env = Env::real();
            let start = server::start(&env, &config, &installation.config);
            let Some(started) = signals.run_until_signal(start).await else {
                return Ok(());
            };
            let node = started?;
            reloads.apply_to(&env, &node);
            let steps = async { after_start(Client::connect(&installation.data).await?).await };
            match signals.run_until_signal(steps).await {
                Some(Ok(())) => {
                    print_line(format!(
                        "\nPress Ctrl-C to stop the node. To start it again, run: {}trellis server --config {}",
                        sudo(),
                        quoted(&installation.config)
                    ));
                    signals.wait_then_stop(node.failure(), node.stop()).await?;
                }
                // Keep the node running, so that the operator can finish the setup with other commands.
                Some(Err(error)) => {
                    print_error(&*error);
                    print_line(format!(
                        "The node keeps running until you press Ctrl-C. To check it, run: {}trellis status{}",
                        sudo(),
                        options(&installation.data)
                    ));
                    signals.wait_then_stop(node.failure(), node.stop()).await?;
                }
                None => node.stop().await,
            }
            Ok(())
        })
    }
}

/// Appends `port` to a host name or IP address that does not include one.
pub(super) fn with_port(address: &str, port: u16) -> String {
    if let Ok(ip) = address.parse::<IpAddr>() {
        return SocketAddr::new(ip, port).to_string();
    }
    let explicit_port = address.rsplit_once(':').and_then(|(_, port)| port.parse::<u16>().ok());
    match explicit_port {
        Some(_) => address.to_owned(),
        None => format!("{address}:{port}"),
    }
}

/// Polls the node's status until `pending` returns `None`. Its message is printed after 10 seconds, and returned as an
/// error after two minutes.
async fn wait_until(node: &mut Client, mut pending: impl FnMut(&Status) -> Option<String>) -> CliResult {
    const REPORT_AFTER_POLLS: u32 = 50;
    const POLLS_MAX: u32 = 600;
    let mut polls = 0;
    loop {
        let status = node.send(routes::GetStatus).await?;
        let Some(reason) = pending(&status) else {
            return Ok(());
        };
        match polls {
            REPORT_AFTER_POLLS => print_line(format!("Waiting: {reason}")),
            POLLS_MAX => return Err(reason.into()),
            _ => {}
        }
        polls += 1;
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn not_serving(status: &Status) -> Option<String> {
    let is_healthy = status.health.state == HealthState::Well;
    (!is_healthy).then(|| format!("the node is not serving yet: {}", status.health.reason))
}

/// The options that select this node in the commands that are printed.
fn options(data_dir: &Path) -> String {
    format!(" --data {}", quoted(data_dir))
}
