//! Checks that one bucket of small objects spreads over six nodes, without a failed request or an operator's action.
//!
//! A bucket *spreads* when the cluster splits its keys into ranges, called *shards*, and moves them to other nodes
//! (docs/design/sharding.md). A node's *share* is the number of object rows (metadata records) that it would store if
//! all were evenly distributed.

mod clients;
mod report;

use std::error::Error;
use std::path::{Path, PathBuf};
use std::time::Duration;

use trellis_cluster::Limits;

use super::latencies::Latencies;
use super::system::System;
use crate::clock::Clock;
use crate::cluster::{Cluster, Harness, Launch, Shape};
use clients::Clients;

/// The number of nodes. All have the same capacity, and therefore the same share.
const NODES: u16 = 6;
const ZONES: usize = 3;
const REPLICATION_FACTOR: u16 = 3;
/// The allowed difference between a node's rows and its share, as a fraction of the share.
const TOLERANCE: f64 = 0.15;
const MIB: f64 = 1_048_576.0;

/// The options of the run.
#[derive(Clone, Debug, clap::Args)]
pub struct Spread {
    /// The `trellis` binary to start.
    #[arg(long)]
    binary: PathBuf,
    /// The number of objects.
    #[arg(long, default_value_t = 500_000, value_parser = clap::value_parser!(u64).range(100..))]
    objects: u64,
    /// The size of each object, in bytes.
    #[arg(long, default_value_t = 1024)]
    size: usize,
    /// The order in which keys are written.
    #[arg(long, value_enum, default_value_t = Keys::Random)]
    keys: Keys,
    /// Override `limits.shard_min_imbalance_bytes`.
    #[arg(long)]
    min_imbalance_bytes: Option<u64>,
    /// Override `limits.shard_interval_ms`.
    #[arg(long)]
    interval_ms: Option<u64>,
    /// The time within which the bucket must converge after it is filled, in seconds.
    #[arg(long, default_value_t = 900)]
    timeout_s: u64,
    /// A directory in which to keep the nodes' data and logs. The default is a temporary directory.
    #[arg(long = "folder")]
    directory: Option<PathBuf>,
}

#[derive(Clone, Copy, Debug, clap::ValueEnum)]
enum Keys {
    /// Uniformly distributed, like hashes.
    Random,
    /// Each key is above all earlier ones, like timestamps.
    Ascending,
}

impl Spread {
    /// Prints the results of each phase as it finishes.
    #[expect(clippy::print_stdout, reason = "this is the command's output")]
    pub async fn run(&self) -> Result<(), Box<dyn Error>> {
        let temporary = tempfile::tempdir()?;
        let mut cluster = self.start(self.directory.as_deref().unwrap_or(temporary.path())).await?;
        let system = System::started("trellis", &cluster);
        system.create_bucket().await?;
        let clients = Clients::new(system, self.keys, self.objects, self.size);

        let clock = Clock::start();
        clients.fill().await;
        let seconds = clock.elapsed().as_secs_f64();
        let requests = summary(&clients.take_latencies());
        let rate = self.objects as f64 / seconds;
        println!("filled in {seconds:.1} s, {rate:.0} objects/s; {requests}");

        let mut problems = Vec::new();
        let convergence = report::converge(&cluster, self.interval(), Duration::from_secs(self.timeout_s));
        let convergence = clients.with_light_load(convergence).await;
        let requests = summary(&clients.take_latencies());
        match convergence {
            Ok((elapsed, shards)) => {
                let seconds = elapsed.as_secs_f64();
                println!("converged to {shards} shards {seconds:.1} s after the bucket was filled; {requests}");
            }
            Err(state) => problems.push(format!("no convergence within {} s: {state}", self.timeout_s)),
        }
        let moves = report::moves(&cluster);
        let moved = moves.iter().sum::<u64>() as f64 / MIB;
        println!("{} moves of an estimated {moved:.1} MiB, before replication", moves.len());

        clients.verify().await;
        if clients.failures() > 0 {
            problems.push(format!("{} failed requests or wrong responses", clients.failures()));
        }
        problems.extend(self.measure(&mut cluster).await?);
        if !problems.is_empty() {
            return Err(problems.join("; ").into());
        }
        println!("no request failed, and all {} objects are listed in order", self.objects);
        Ok(())
    }

    async fn start(&self, parent: &Path) -> Result<Cluster, Box<dyn Error>> {
        let directory = std::path::absolute(parent)?.join("spread");
        if directory.exists() {
            return Err(format!("{} exists; remove it, or choose another --folder", directory.display()).into());
        }
        std::fs::create_dir_all(&directory)?;
        let harness = Harness { settings: self.settings(), ..Harness::default() };
        let launch = Launch {
            binary: self.binary.clone(),
            directory,
            nodes: NODES,
            shape: Shape::Servers,
            trace: None,
            harness,
        };
        launch.generate_in_zones(ZONES)?;
        Ok(Cluster::start(&launch).await?)
    }

    /// The limits that the options override.
    fn settings(&self) -> String {
        let limits = [("shard_min_imbalance_bytes", self.min_imbalance_bytes), ("shard_interval_ms", self.interval_ms)];
        let lines = limits.map(|(key, value)| value.map(|value| format!("{key} = {value}\n")).unwrap_or_default());
        format!("\n[limits]\n{}", lines.concat())
    }

    fn interval(&self) -> Duration {
        Duration::from_millis(self.interval_ms.unwrap_or(Limits::default().shard_interval_ms))
    }

    /// Stops the nodes, prints what each stores, and returns a message for each that is too far from its share.
    #[expect(clippy::print_stdout, reason = "this is the command's output")]
    async fn measure(&self, cluster: &mut Cluster) -> Result<Vec<String>, Box<dyn Error>> {
        for member in 0..cluster.len() {
            cluster.stop(member).await?;
        }
        let share = self.objects as f64 * f64::from(REPLICATION_FACTOR) / f64::from(NODES);
        let mut problems = Vec::new();
        println!("\n| node | zone | object rows | share | difference, % | live MiB | commit log MiB |");
        println!("|---|---|---|---|---|---|---|");
        for member in 0..cluster.len() {
            let node = member + 1;
            let zone = member % ZONES + 1;
            let rows = cluster.stored_objects(member)?;
            let percent = (rows as f64 / share - 1.0) * 100.0;
            let live = rows as f64 * self.size as f64 / MIB;
            let log = cluster.log_bytes(member)? as f64 / MIB;
            println!("| {node} | {zone} | {rows} | {share:.0} | {percent:+.1} | {live:.0} | {log:.0} |");
            if percent.abs() > TOLERANCE * 100.0 {
                problems.push(format!("node {node} differs from its share by {percent:+.1} %"));
            }
        }
        println!();
        Ok(problems)
    }
}

fn summary(latencies: &Latencies) -> String {
    let [median, p99, max] = [50, 99, 100].map(|percent| latencies.percentile_ms(percent).unwrap_or(f64::NAN));
    let served = latencies.count();
    let failed = latencies.failed;
    format!("{served} requests served (median {median:.1} ms, p99 {p99:.1} ms, max {max:.0} ms), {failed} failed")
}
