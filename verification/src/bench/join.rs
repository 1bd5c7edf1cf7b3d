//! Measures data migration. Two nodes join a cluster that holds data: the first under load, and the second without
//! clients.
//!
//! The files that the second node copied are then rewritten on the same disk, one by one with fdatasync, which gives an
//! upper bound for the speed of a migration.
//!
//! A node joins by receiving a *role* (a zone and a capacity) in the *layout*, the table that assigns data to nodes
//! (docs/design/layouts.md).

use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::load::{AcknowledgedSeeds, Load};
use super::system::{System, SystemError};
use crate::clock::Clock;
use crate::cluster::{Cluster, ClusterError, Launch, Shape};
use crate::workload::operator::Operator;

/// The number of nodes that initially hold all data, which is also the replication factor.
const INITIAL_NODES: u16 = 3;
const NODE_JOINING_UNDER_LOAD: u16 = 4;
const NODE_JOINING_IDLE: u16 = 5;
/// The timeout for each migration.
const MIGRATION_TIMEOUT: Duration = Duration::from_secs(3600);
const MIB: f64 = 1_048_576.0;

/// The options of the migration benchmark.
#[derive(Clone, Debug, clap::Args)]
pub struct Join {
    /// The `trellis` binary to start.
    #[arg(long)]
    binary: PathBuf,
    /// The number of objects when the nodes join.
    #[arg(long, default_value_t = 20_480)]
    objects: u64,
    /// The size of each object, in KiB.
    #[arg(long, default_value_t = 100)]
    kib: usize,
    /// The number of clients that read random objects and verify every byte.
    #[arg(long, default_value_t = 8)]
    readers: u32,
    /// The number of concurrent writers, each of which overwrites 50 other objects.
    #[arg(long, default_value_t = 4)]
    writers: u32,
    /// The duration of the baseline measurement before the first node joins, in seconds.
    #[arg(long, default_value_t = 10)]
    seconds: u64,
    /// The directory for the nodes' data. The default is a temporary directory.
    #[arg(long = "folder")]
    directory: Option<PathBuf>,
}

/// Why the benchmark failed.
#[derive(Debug, thiserror::Error)]
pub enum JoinError {
    /// The nodes did not start.
    #[error(transparent)]
    Cluster(#[from] ClusterError),
    /// The nodes do not serve requests.
    #[error(transparent)]
    System(#[from] SystemError),
    /// The layout was not changed.
    #[error("the layout cannot be changed: see the nodes' logs")]
    Layout,
    /// A migration did not finish in time.
    #[error("{0}")]
    MigrationTimeout(String),
    /// Objects could not be stored, or were read back with other content.
    #[error("{count} objects {problem}")]
    Objects {
        /// The number of objects.
        count: u64,
        /// The problem.
        problem: &'static str,
    },
    /// The files of a node cannot be read or rewritten.
    #[error("copying the files of a node: {0}")]
    Files(#[from] io::Error),
}

impl Join {
    /// Prints the clients' latencies before and during the first join, and then the migration speed of the second.
    #[expect(clippy::print_stdout, reason = "this is the command's output")]
    pub async fn run(&self) -> Result<(), JoinError> {
        let temporary = tempfile::tempdir()?;
        let directory = std::path::absolute(self.directory.as_deref().unwrap_or(temporary.path()))?.join("joined");
        std::fs::create_dir_all(&directory)?;
        let cluster = Cluster::start(&self.launch(&directory)).await?;
        let operator = Operator::manual(&self.binary, &directory, NODE_JOINING_IDLE);
        operator.remove_roles_from(NODE_JOINING_UNDER_LOAD).await.ok_or(JoinError::Layout)?;
        wait_until_settled(&operator).await?;

        let system = System::started("trellis", &cluster).through_first(usize::from(INITIAL_NODES));
        system.create_bucket().await?;
        let load = self.load();
        let mut acknowledged = AcknowledgedSeeds::new();
        expect_none(load.prepare(&system).await, "could not be stored")?;
        println!("| operation | per s | median ms | p99 ms | max ms | failed or wrong |");
        println!("|---|---|---|---|---|---|");
        let before = tokio::time::sleep(Duration::from_secs(self.seconds));
        let (before, ()) = load.run_until(&system, &mut acknowledged, before).await;
        print!("{}", before.rows("before"));
        let (during, elapsed) =
            load.run_until(&system, &mut acknowledged, join(&operator, NODE_JOINING_UNDER_LOAD)).await;
        print!("{}", during.rows("during"));
        println!("\nall synced {:.1} s after the layout was applied", elapsed?.as_secs_f64());
        expect_none(load.verify(&system, &acknowledged).await, "differ from the stored data")?;
        println!("all {} objects and all concurrent writes match the acknowledged data", self.objects);

        let migration_s = join(&operator, NODE_JOINING_IDLE).await?.as_secs_f64();
        let blocks = directory.join(format!("node-{NODE_JOINING_IDLE}")).join("blocks");
        let (bytes, rewrite_time) = rewrite_files(&blocks, &directory.join("again"))?;
        let migration_rate = bytes as f64 / MIB / migration_s;
        let rewrite_rate = bytes as f64 / MIB / rewrite_time.as_secs_f64();
        println!(
            "without clients: {:.0} MiB in {migration_s:.1} s, {migration_rate:.0} MiB/s; rewriting the same \
             files, each with fdatasync: {rewrite_rate:.0} MiB/s; the migration reached {:.0} % of that",
            bytes as f64 / MIB,
            100.0 * migration_rate / rewrite_rate
        );
        Ok(())
    }

    fn launch(&self, directory: &Path) -> Launch {
        Launch::new(self.binary.clone(), directory.to_owned(), NODE_JOINING_IDLE, Shape::Servers)
    }

    fn load(&self) -> Load {
        Load { readers: self.readers, writers: self.writers, objects: self.objects, size: self.kib << 10 }
    }
}

/// Assigns a role to a node, and returns the time until the migration has finished.
async fn join(operator: &Operator, node: u16) -> Result<Duration, JoinError> {
    let clock = Clock::start();
    operator.add_role(node).await.ok_or(JoinError::Layout)?;
    wait_until_settled(operator).await?;
    Ok(clock.elapsed())
}

async fn wait_until_settled(operator: &Operator) -> Result<(), JoinError> {
    match operator.wait_until_settled(MIGRATION_TIMEOUT).await {
        Some(state) => Err(JoinError::MigrationTimeout(state)),
        None => Ok(()),
    }
}

fn expect_none(count: u64, problem: &'static str) -> Result<(), JoinError> {
    match count {
        0 => Ok(()),
        count => Err(JoinError::Objects { count, problem }),
    }
}

/// Copies every file below `from` to `to`, one after another and with fdatasync. Returns the bytes and the elapsed
/// time.
fn rewrite_files(from: &Path, to: &Path) -> io::Result<(u64, Duration)> {
    std::fs::create_dir(to)?;
    let clock = Clock::start();
    let mut bytes = 0;
    let mut directories = vec![from.to_owned()];
    let mut number = 0;
    while let Some(directory) = directories.pop() {
        for entry in std::fs::read_dir(directory)? {
            let path = entry?.path();
            if path.is_dir() {
                directories.push(path);
                continue;
            }
            let content = std::fs::read(path)?;
            let mut file = std::fs::File::create(to.join(number.to_string()))?;
            file.write_all(&content)?;
            file.sync_data()?;
            (bytes, number) = (bytes + content.len() as u64, number + 1);
        }
    }
    Ok((bytes, clock.elapsed()))
}
