//! A cluster of real `trellis` processes in a dedicated directory, which can be killed, paused, partitioned and
//! restarted.
//!
//! A *member* is one process, and methods identify it by its index. A member runs either one node, and is then called a
//! *server*, or all nodes ([`Shape`]).

pub(crate) mod command;
mod configuration;
mod copies;
mod disks;
mod faults;
mod launch;
mod links;
mod member;
mod stored_objects;

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::clock::Clock;
use crate::s3client::{Credentials, CredentialsError, Endpoint, Target, health};
use disks::SmallDisk;

pub use copies::ReplicaComparison;
pub use disks::namespace;
pub use faults::{CLOCK_SKEW_VARIABLE, DepartedNode, Replaced, all_binaries_contain, binary_contains};
pub(crate) use launch::free_ports;
pub use launch::{Disks, Harness, Launch, Shape, Traces, Wiring};
pub(crate) use links::Links;
pub use links::{Flow, ProxyStats};
pub(crate) use member::Member;

/// How long a started process may take until it serves.
pub const READY_TIMEOUT_MS: u64 = 30_000;
/// The interval between readiness checks.
const READY_POLL_MS: u64 = 25;
/// The timeout of one health check.
const HEALTH_TIMEOUT_MS: u64 = 1_000;

/// A failure of the processes themselves, as opposed to a wrong response.
#[derive(Debug, thiserror::Error)]
pub enum ClusterError {
    /// An operation on a file or a process failed. The state of the cluster is unknown.
    #[error("{operation}: {source}")]
    Io {
        /// The operation.
        operation: &'static str,
        /// The cause.
        source: io::Error,
    },
    /// A process exited unexpectedly or with an error.
    #[error("{name} exited ({status}); the end of its log:\n{log}")]
    Exited {
        /// The name of the process.
        name: String,
        /// Its exit status.
        status: String,
        /// The end of its log.
        log: String,
    },
    /// A process did not exit after SIGTERM, and was killed.
    #[error("{name} did not exit within {timeout:?} after SIGTERM, and was killed; the end of its log:\n{log}")]
    Stuck {
        /// The name of the process.
        name: String,
        /// The timeout.
        timeout: Duration,
        /// The end of its log.
        log: String,
    },
    /// Another error occurred during fault injection. The remaining processes keep running.
    #[error("after {all_faults}; the last fault ({last_fault}) affected node {node}: {source}")]
    DuringFaults {
        /// The last fault.
        last_fault: String,
        /// The node that it affected.
        node: usize,
        /// All faults so far.
        all_faults: String,
        /// The error.
        source: Box<ClusterError>,
    },
    /// A process did not become ready in time. It keeps running.
    #[error("{name} is not ready {READY_TIMEOUT_MS} ms after its start; the end of its log:\n{log}")]
    NotReady {
        /// The name of the process.
        name: String,
        /// The end of its log.
        log: String,
    },
    /// The processes are serving, but their credentials cannot be read.
    #[error(transparent)]
    Credentials(#[from] CredentialsError),
    /// The endpoints file does not list an endpoint for every node.
    #[error("{0} does not list an endpoint for every node")]
    Endpoints(PathBuf),
}

/// A running cluster. Dropping it kills its processes; the caller removes its directory.
#[derive(Debug)]
pub struct Cluster {
    launch: Launch,
    members: Vec<Member>,
    target: Target,
    /// The K2V endpoint of each node, if the cluster was started with K2V.
    k2v_endpoints: Vec<Endpoint>,
    /// The proxies between the nodes, if there are any.
    links: Option<Links>,
    /// The small disks, if there are any. Declared after the members, so that they are unmounted after those are
    /// killed.
    disks: Vec<SmallDisk>,
    /// How often each server has been replaced.
    replacements: Vec<usize>,
    /// The binary that each process is currently not running, if there are two versions.
    other_binaries: Vec<Option<PathBuf>>,
}

impl Cluster {
    /// Starts all processes and waits until they serve.
    pub async fn start(launch: &Launch) -> Result<Self, ClusterError> {
        Self::start_members(launch, launch.members()?, Vec::new()).await
    }

    /// Like [`Cluster::start`], with a K2V port on every node.
    pub(crate) async fn start_with_k2v(launch: &Launch) -> Result<Self, ClusterError> {
        let (members, k2v_endpoints) = launch.members_with_k2v()?;
        Self::start_members(launch, members, k2v_endpoints).await
    }

    async fn start_members(
        launch: &Launch,
        mut members: Vec<Member>,
        k2v_endpoints: Vec<Endpoint>,
    ) -> Result<Self, ClusterError> {
        let links = launch.start_proxies()?;
        let disks = launch.mount_disks()?;
        for (number, member) in members.iter_mut().enumerate() {
            member.start()?;
            if let Some(links) = &links {
                links.set_process(number, member.process_id());
            }
        }
        for member in &mut members {
            wait_until_ready(member).await?;
        }
        Ok(Cluster {
            launch: launch.clone(),
            target: target(launch, &members)?,
            replacements: vec![0; members.len()],
            other_binaries: vec![launch.harness.other_binary.clone(); members.len()],
            k2v_endpoints,
            members,
            links,
            disks,
        })
    }

    /// The endpoints and credentials for clients.
    pub fn target(&self) -> &Target {
        &self.target
    }

    pub(crate) fn k2v_endpoints(&self) -> &[Endpoint] {
        &self.k2v_endpoints
    }

    /// The number of processes.
    pub fn len(&self) -> usize {
        self.members.len()
    }

    /// Whether there are no processes.
    pub fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    /// The IDs of the running processes.
    pub fn process_ids(&self) -> Vec<u32> {
        self.members.iter().filter_map(Member::process_id).collect()
    }

    /// Sends SIGKILL to one process, and waits for it to exit.
    pub async fn kill(&mut self, member: usize) -> Result<(), ClusterError> {
        self.record_process(member, None);
        self.members[member].kill().await
    }

    /// Sends SIGTERM to one process, and waits for it to exit.
    pub async fn stop(&mut self, member: usize) -> Result<(), ClusterError> {
        self.record_process(member, None);
        self.members[member].stop().await
    }

    /// Starts a killed process again.
    pub fn restart_process(&mut self, member: usize) -> Result<(), ClusterError> {
        self.members[member].start()?;
        self.record_process(member, self.members[member].process_id());
        Ok(())
    }

    /// Stops a process gracefully, and restarts it on the same data with the other version of the binary.
    pub async fn switch_binary(&mut self, member: usize) -> Result<(), ClusterError> {
        self.record_process(member, None);
        self.members[member].stop().await?;
        if let Some(other) = self.other_binaries[member].take() {
            self.other_binaries[member] = Some(self.members[member].set_binary(other));
        }
        self.restart_process(member)
    }

    /// Runs a command of a server's current binary against that server, and returns its JSON output.
    pub(crate) async fn query(&self, member: usize, arguments: &[&str]) -> Result<serde_json::Value, ClusterError> {
        let output = self.members[member].query(&self.launch.config(member), arguments).await;
        output.map_err(io_error("querying a node"))
    }

    /// Everything that a process has logged.
    pub(crate) fn log(&self, member: usize) -> String {
        self.members[member].read_log()
    }

    fn record_process(&self, member: usize, process: Option<u32>) {
        if let Some(links) = &self.links {
            links.set_process(member, process);
        }
    }

    /// Whether a process reports that it is serving, and the body of its `/health` response.
    pub async fn health(&self, member: usize) -> Option<(bool, String)> {
        health_of(&self.members[member]).await
    }

    /// Waits until a process serves.
    pub async fn wait_until_ready(&mut self, member: usize) -> Result<(), ClusterError> {
        wait_until_ready(&mut self.members[member]).await
    }

    /// Pauses a process with SIGSTOP, so that it is alive but unresponsive.
    pub fn pause(&self, member: usize) -> Result<(), ClusterError> {
        self.members[member].signal(rustix::process::Signal::STOP)
    }

    /// Resumes a paused process.
    pub fn resume(&self, member: usize) -> Result<(), ClusterError> {
        self.members[member].signal(rustix::process::Signal::CONT)
    }
}

/// Polls `/health` on every endpoint of a process, until it succeeds or the timeout expires.
async fn wait_until_ready(member: &mut Member) -> Result<(), ClusterError> {
    let clock = Clock::start();
    let timeout = Duration::from_millis(READY_TIMEOUT_MS);
    for endpoint in member.endpoints().to_vec() {
        while !is_healthy(&endpoint).await {
            member.check_alive()?;
            if clock.elapsed() > timeout {
                return Err(ClusterError::NotReady { name: member.name().to_owned(), log: member.log_tail() });
            }
            tokio::time::sleep(Duration::from_millis(READY_POLL_MS)).await;
        }
    }
    Ok(())
}

async fn is_healthy(endpoint: &Endpoint) -> bool {
    let timeout = Duration::from_millis(HEALTH_TIMEOUT_MS);
    health(endpoint, timeout).await.is_ok_and(|(status, _)| status.is_success())
}

async fn health_of(member: &Member) -> Option<(bool, String)> {
    let timeout = Duration::from_millis(HEALTH_TIMEOUT_MS);
    let (status, text) = health(member.endpoints().first()?, timeout).await.ok()?;
    Some((status.is_success(), text))
}

/// Wraps an I/O error with the operation that failed.
fn io_error(operation: &'static str) -> impl Fn(io::Error) -> ClusterError + Copy {
    move |source| ClusterError::Io { operation, source }
}

fn target(launch: &Launch, members: &[Member]) -> Result<Target, ClusterError> {
    let file = launch.directory.join("endpoints.txt");
    let text =
        std::fs::read_to_string(&file).map_err(|source| ClusterError::Io { operation: "reading endpoints", source })?;
    let endpoints: Vec<Endpoint> = text.lines().filter_map(Endpoint::from_url).collect();
    if endpoints.len() != members.iter().map(|member| member.endpoints().len()).sum::<usize>() {
        return Err(ClusterError::Endpoints(file));
    }
    let credentials = Credentials::read(&launch.directory.join("credentials.env"))?;
    Ok(Target { endpoints, credentials, bucket: "nemesis".to_owned(), attempts: 1 })
}

/// A store that is already running, described by an environment file.
pub fn attach(environment: &Path) -> Result<Target, ClusterError> {
    let endpoints = Credentials::endpoints(environment)?;
    Ok(Target { endpoints, credentials: Credentials::read(environment)?, bucket: "nemesis".to_owned(), attempts: 1 })
}
