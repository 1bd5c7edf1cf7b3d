//! A store under measurement, and the resource usage of its processes.

use std::io;
use std::path::Path;
use std::time::Duration;

use hyper::{Method, StatusCode};

use crate::cluster::{self, Cluster, ClusterError};
use crate::s3client::{Connection, Credentials, Endpoint, Request, Target};

/// The response timeout. It is long because 64 clients with 64 MiB each have to wait for each other.
pub(super) const RESPONSE_TIMEOUT: Duration = Duration::from_secs(300);
pub(super) const BUCKET: &str = "bench";

/// The endpoints, credentials and processes of a store.
#[derive(Clone, Debug)]
pub struct System {
    /// Its name in tables.
    pub name: String,
    pub(super) target: Target,
    processes: Vec<u32>,
}

/// Why a store cannot be measured.
#[derive(Debug, thiserror::Error)]
pub enum SystemError {
    /// Its processes failed, or its environment file is invalid.
    #[error(transparent)]
    Cluster(#[from] ClusterError),
    /// The argument is not of the form `NAME=FILE`.
    #[error(
        "{0}: expected NAME=FILE, where FILE sets AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY, AWS_REGION and \
         AWS_ENDPOINT_URL"
    )]
    InvalidArgument(String),
    /// The bucket for the benchmark could not be created.
    #[error("{name}: no bucket {BUCKET}: {reason}")]
    Bucket {
        /// The system.
        name: String,
        /// The response or the failure.
        reason: String,
    },
    /// The objects to be read could not be stored.
    #[error("{name}: {failed} objects for the read benchmark could not be stored")]
    Unprepared {
        /// The system.
        name: String,
        /// The number of failed objects.
        failed: u64,
    },
    /// The resource usage of its processes cannot be read.
    #[error("cannot read the resource usage of a process: {0}")]
    Process(#[from] io::Error),
}

impl System {
    /// A Trellis cluster that the benchmark started.
    pub fn started(name: &str, cluster: &Cluster) -> Self {
        System {
            name: name.to_owned(),
            target: with_bench_bucket(cluster.target().clone()),
            processes: cluster.process_ids(),
        }
    }

    /// Another store that the benchmark started.
    pub(super) fn other_store(
        name: &str,
        endpoints: Vec<Endpoint>,
        credentials: Credentials,
        processes: Vec<u32>,
    ) -> Self {
        System {
            name: name.to_owned(),
            target: Target { endpoints, credentials, bucket: BUCKET.to_owned(), attempts: 1 },
            processes,
        }
    }

    /// The same store, restricted to the endpoints of its first nodes.
    pub(super) fn through_first(mut self, nodes: usize) -> Self {
        self.target.endpoints.truncate(nodes);
        self
    }

    /// The same store, at the endpoints of another API.
    pub(super) fn with_endpoints(mut self, endpoints: Vec<Endpoint>) -> Self {
        self.target.endpoints = endpoints;
        self
    }

    /// A store that is already running, from `NAME=FILE`. The file sets the variables of the AWS SDKs. It may also set
    /// `SERVER_PIDS` to comma-separated process IDs, whose CPU time is then reported.
    pub fn described(text: &str) -> Result<Self, SystemError> {
        let invalid = || SystemError::InvalidArgument(text.to_owned());
        let (name, file) = text.split_once('=').ok_or_else(invalid)?;
        let target = with_bench_bucket(cluster::attach(Path::new(file))?);
        let text = std::fs::read_to_string(file)?;
        let ids = text.lines().filter_map(|line| line.split_once("SERVER_PIDS="));
        let processes = ids.flat_map(|(_, ids)| ids.split(',').filter_map(|id| id.parse().ok()));
        Ok(System { name: name.to_owned(), target, processes: processes.collect() })
    }

    /// Creates the bucket unless it exists.
    pub async fn create_bucket(&self) -> Result<(), SystemError> {
        let request = Request::new(Method::PUT, BUCKET, "");
        let mut connection = self.connection(0);
        let response = connection.exchange(&request, self.credentials(), RESPONSE_TIMEOUT).await;
        let reason = match response {
            Ok(reply) if matches!(reply.status, StatusCode::OK | StatusCode::CONFLICT) => return Ok(()),
            Ok(reply) => reply.describe(),
            Err(failure) => failure.to_string(),
        };
        let name = self.name.clone();
        Err(SystemError::Bucket { name, reason })
    }

    /// The CPU time that all threads of its processes have used, in seconds.
    pub fn cpu_time_s(&self) -> io::Result<f64> {
        cpu_time_s(&self.processes)
    }

    /// The number that follows `name` in a file of `/proc/ID`, summed over its processes.
    pub(super) fn proc_counter(&self, file: &str, name: &str) -> io::Result<u64> {
        let read_counter = |id: &u32| {
            let text = std::fs::read_to_string(format!("/proc/{id}/{file}"))?;
            let number = text.split_whitespace().skip_while(|word| *word != name).nth(1);
            number.unwrap_or_default().parse::<u64>().map_err(io::Error::other)
        };
        self.processes.iter().map(read_counter).sum()
    }

    /// A connection for the client with this number. Clients are spread evenly over the nodes.
    pub(super) fn connection(&self, client: u32) -> Connection {
        Connection::new(self.endpoint(client).clone())
    }

    pub(super) fn endpoint(&self, client: u32) -> &Endpoint {
        &self.target.endpoints[client as usize % self.target.endpoints.len()]
    }

    pub(super) fn credentials(&self) -> &Credentials {
        &self.target.credentials
    }
}

fn with_bench_bucket(mut target: Target) -> Target {
    BUCKET.clone_into(&mut target.bucket);
    target
}

/// The CPU time that these processes have used.
pub(super) fn cpu_time_s(processes: &[u32]) -> io::Result<f64> {
    let cpu_ticks = processes.iter().map(|id| cpu_ticks(*id)).sum::<io::Result<u64>>()?;
    Ok(cpu_ticks as f64 / rustix::param::clock_ticks_per_second() as f64)
}

/// User and system time of a process, from `/proc/ID/stat` (proc(5), fields 14 and 15).
fn cpu_ticks(id: u32) -> io::Result<u64> {
    let text = std::fs::read_to_string(format!("/proc/{id}/stat"))?;
    // The second field is the command in parentheses, and may contain any character.
    let fields = text.rsplit(") ").next().unwrap_or_default();
    Ok(fields.split(' ').skip(11).take(2).filter_map(|field| field.parse::<u64>().ok()).sum())
}
