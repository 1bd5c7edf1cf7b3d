//! A store to be measured, and what its processes have used.

use std::io;
use std::path::Path;
use std::time::Duration;

use hyper::{Method, StatusCode};

use crate::cluster::{self, Cluster, ClusterError};
use crate::s3client::{Connection, Credentials, Endpoint, Request, Target};

/// How long one answer may take: 64 clients with 64 MiB each have to wait for each other.
pub(super) const ANSWER_TIMEOUT: Duration = Duration::from_secs(300);
pub(super) const BUCKET: &str = "bench";

/// A store, who asks it, and its processes.
#[derive(Clone, Debug)]
pub struct System {
    /// What the table calls it.
    pub name: String,
    pub(super) target: Target,
    processes: Vec<u32>,
}

/// Why a store cannot be measured.
#[derive(Debug, thiserror::Error)]
pub enum SystemError {
    /// Its processes or its environment file are not as they should be.
    #[error(transparent)]
    Cluster(#[from] ClusterError),
    /// It was not described as NAME=FILE.
    #[error(
        "{0}: expected NAME=FILE, where FILE sets AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY, AWS_REGION and \
         AWS_ENDPOINT_URL"
    )]
    Described(String),
    /// It has no bucket to measure in, and makes none.
    #[error("{name}: no bucket {BUCKET}: {why}")]
    Bucket {
        /// The system.
        name: String,
        /// What it answered.
        why: String,
    },
    /// It does not keep what is to be read.
    #[error("{name}: {failed} objects for the read benchmark could not be stored")]
    Unprepared {
        /// The system.
        name: String,
        /// How many.
        failed: u64,
    },
    /// The kernel does not tell about its processes.
    #[error("cannot read the resource usage of a process: {0}")]
    Process(#[from] io::Error),
}

impl System {
    /// A cluster that was started for this.
    pub fn started(name: &str, cluster: &Cluster) -> Self {
        System {
            name: name.to_owned(),
            target: in_bucket(cluster.target().clone()),
            processes: cluster.process_ids(),
        }
    }

    /// Another store, whose processes were started for this.
    pub(super) fn peer(name: &str, endpoints: Vec<Endpoint>, credentials: Credentials, processes: Vec<u32>) -> Self {
        System {
            name: name.to_owned(),
            target: Target {
                endpoints,
                credentials,
                bucket: BUCKET.to_owned(),
                attempts: 1,
            },
            processes,
        }
    }

    /// The same, asked only through its first nodes.
    pub(super) fn through_first(mut self, nodes: usize) -> Self {
        self.target.endpoints.truncate(nodes);
        self
    }

    /// The same store, at the endpoints of another API.
    pub(super) fn at(mut self, endpoints: Vec<Endpoint>) -> Self {
        self.target.endpoints = endpoints;
        self
    }

    /// Any store that runs already, from `NAME=FILE`. The file sets the variables that SDKs know, and may set
    /// `SERVER_PIDS` (with commas between them) to have their processor time told.
    pub fn described(text: &str) -> Result<Self, SystemError> {
        let wrong = || SystemError::Described(text.to_owned());
        let (name, file) = text.split_once('=').ok_or_else(wrong)?;
        let target = in_bucket(cluster::attach(Path::new(file))?);
        let text = std::fs::read_to_string(file)?;
        let ids = text.lines().filter_map(|line| line.split_once("SERVER_PIDS="));
        let processes = ids.flat_map(|(_, ids)| ids.split(',').filter_map(|id| id.parse().ok()));
        Ok(System {
            name: name.to_owned(),
            target,
            processes: processes.collect(),
        })
    }

    /// Makes the bucket; it may be there already.
    pub async fn create_bucket(&self) -> Result<(), SystemError> {
        let request = Request::new(Method::PUT, BUCKET, "");
        let mut connection = self.connection(0);
        let answer = connection.exchange(&request, self.credentials(), ANSWER_TIMEOUT).await;
        let why = match answer {
            Ok(reply) if matches!(reply.status, StatusCode::OK | StatusCode::CONFLICT) => return Ok(()),
            Ok(reply) => reply.describe(),
            Err(failure) => failure.to_string(),
        };
        let name = self.name.clone();
        Err(SystemError::Bucket { name, why })
    }

    /// Processor time that its processes have used, all threads, in seconds.
    pub fn processor_seconds(&self) -> io::Result<f64> {
        processor_seconds(&self.processes)
    }

    /// The number behind a name in a file of `/proc/ID`, for all its processes together.
    pub(super) fn counted(&self, file: &str, name: &str) -> io::Result<u64> {
        let of = |id: &u32| {
            let text = std::fs::read_to_string(format!("/proc/{id}/{file}"))?;
            let number = text.split_whitespace().skip_while(|word| *word != name).nth(1);
            number.unwrap_or_default().parse::<u64>().map_err(io::Error::other)
        };
        self.processes.iter().map(of).sum()
    }

    /// That of a client with a number: each node has its share of them.
    pub(super) fn connection(&self, client: u32) -> Connection {
        let endpoints = &self.target.endpoints;
        Connection::new(endpoints[client as usize % endpoints.len()].clone())
    }

    pub(super) fn credentials(&self) -> &Credentials {
        &self.target.credentials
    }
}

fn in_bucket(mut target: Target) -> Target {
    BUCKET.clone_into(&mut target.bucket);
    target
}

/// The CPU time that these processes have used.
pub(super) fn processor_seconds(processes: &[u32]) -> io::Result<f64> {
    let ticks = processes.iter().map(|id| ticks(*id)).sum::<io::Result<u64>>()?;
    Ok(ticks as f64 / rustix::param::clock_ticks_per_second() as f64)
}

/// User and system time of a process, from `/proc/ID/stat` (proc(5), fields 14 and 15).
fn ticks(id: u32) -> io::Result<u64> {
    let text = std::fs::read_to_string(format!("/proc/{id}/stat"))?;
    // The second field is the command in brackets, and may contain anything.
    let fields = text.rsplit(") ").next().unwrap_or_default();
    Ok(fields
        .split(' ')
        .skip(11)
        .take(2)
        .filter_map(|field| field.parse::<u64>().ok())
        .sum())
}
