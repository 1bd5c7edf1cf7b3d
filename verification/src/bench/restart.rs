//! Measures the resources that one node needs for many small objects, and its start time after `kill -9`.

use std::error::Error;
use std::fs;
use std::path::PathBuf;

use super::cell::{fill, is_readable};
use super::system::System;
use crate::clock::Clock;
use crate::cluster::{Cluster, Launch, Shape};

/// The objects are stored in this many batches, and the node is killed after each.
const BATCHES: u64 = 5;

/// The options of the restart benchmark.
#[derive(Clone, Debug, clap::Args)]
pub struct Restart {
    /// The `trellis` binary to start.
    #[arg(long)]
    binary: PathBuf,
    /// The final number of objects.
    #[arg(long, default_value_t = 1_000_000, value_parser = clap::value_parser!(u64).range(BATCHES..))]
    objects: u64,
    /// The size of each object.
    #[arg(long, default_value_t = 200)]
    bytes: usize,
    /// The directory for the node's data. The default is a temporary directory.
    #[arg(long = "folder")]
    directory: Option<PathBuf>,
}

impl Restart {
    /// Runs the benchmark, and prints a row after each batch.
    #[expect(clippy::print_stdout, reason = "this is the command's output")]
    pub async fn run(&self) -> Result<(), Box<dyn Error>> {
        let temporary = tempfile::tempdir()?;
        let directory = std::path::absolute(self.directory.as_deref().unwrap_or(temporary.path()))?;
        let launch = Launch::new(self.binary.clone(), directory, 1, Shape::Servers);
        fs::create_dir_all(&launch.directory)?;
        let mut cluster = Cluster::start(&launch).await?;
        println!("| objects | PUT per s | bytes written per PUT | index bytes per object | peak MiB | start, s |");
        println!("|---|---|---|---|---|---|");
        let batch_objects = self.objects / BATCHES;
        let mut written_bytes = 0;
        for batch in 1..=BATCHES {
            let system = System::started("trellis", &cluster);
            system.create_bucket().await?;
            // Recovery rewrites the end of the log, which must not count as a cost of the PUTs.
            let clock = Clock::start();
            let bytes_before = system.proc_counter("io", "write_bytes:")?;
            fill(&system, &batch.to_string(), self.bytes, batch_objects).await?;
            let rate = batch_objects as f64 / clock.elapsed().as_secs_f64();
            written_bytes += system.proc_counter("io", "write_bytes:")? - bytes_before;
            let peak_mib = system.proc_counter("status", "VmHWM:")? >> 10;
            cluster.kill(0).await?;
            let files = fs::read_dir(launch.directory.join("node-1/rows/index"))?;
            let index_bytes: u64 = files.flatten().flat_map(|file| file.metadata()).map(|file| file.len()).sum();
            let clock = Clock::start();
            cluster.restart_process(0)?;
            cluster.wait_until_ready(0).await?;
            if !is_readable(&system, &format!("{batch}/{}", batch_objects - 1)).await {
                return Err("the last object cannot be read after the start".into());
            }
            let objects = batch * batch_objects;
            let start_s = clock.elapsed().as_secs_f64();
            println!(
                "| {objects} | {rate:.0} | {} | {} | {peak_mib} | {start_s:.1} |",
                written_bytes / objects,
                index_bytes / objects
            );
        }
        Ok(())
    }
}
