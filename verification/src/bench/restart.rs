//! Measures the resources that one node needs for many small objects, and its start time after `kill -9`.

use std::error::Error;
use std::fs;
use std::path::PathBuf;

use super::cell::{fill, is_readable};
use super::system::System;
use crate::clock::Clock;
use crate::cluster::{Cluster, Harness, Launch, Shape};

/// The objects are stored in this many batches, and the node is killed after each.
const PARTS: u64 = 5;

/// The options of the restart benchmark.
#[derive(Clone, Debug, clap::Args)]
pub struct Restart {
    /// The `trellis` binary to start.
    #[arg(long)]
    binary: PathBuf,
    /// The final number of objects.
    #[arg(long, default_value_t = 1_000_000, value_parser = clap::value_parser!(u64).range(PARTS..))]
    objects: u64,
    /// The size of each object.
    #[arg(long, default_value_t = 200)]
    bytes: usize,
    /// The directory for the node's data. The default is a temporary directory.
    #[arg(long)]
    folder: Option<PathBuf>,
}

impl Restart {
    /// Runs the benchmark, and prints a row after each batch.
    #[expect(clippy::print_stdout, reason = "this is the command's output")]
    pub async fn run(&self) -> Result<(), Box<dyn Error>> {
        let temporary = tempfile::tempdir()?;
        let launch = Launch {
            binary: self.binary.clone(),
            folder: std::path::absolute(self.folder.as_deref().unwrap_or(temporary.path()))?,
            nodes: 1,
            shape: Shape::Servers,
            trace: None,
            harness: Harness::default(),
        };
        fs::create_dir_all(&launch.folder)?;
        let mut cluster = Cluster::start(&launch).await?;
        println!("| objects | PUT per s | bytes written per PUT | index bytes per object | peak MiB | start, s |");
        println!("|---|---|---|---|---|---|");
        let (each, mut written) = (self.objects / PARTS, 0);
        for part in 1..=PARTS {
            let system = System::started("trellis", &cluster);
            system.create_bucket().await?;
            // Recovery rewrites the end of the log, which must not count as a cost of the PUTs.
            let (clock, at_start) = (Clock::start(), system.proc_counter("io", "write_bytes:")?);
            fill(&system, &part.to_string(), self.bytes, each).await?;
            let rate = each as f64 / clock.elapsed().as_secs_f64();
            written += system.proc_counter("io", "write_bytes:")? - at_start;
            let peak = system.proc_counter("status", "VmHWM:")? >> 10;
            cluster.kill(0).await?;
            let files = fs::read_dir(launch.folder.join("node-1/rows/index"))?;
            let index: u64 = files
                .flatten()
                .flat_map(|file| file.metadata())
                .map(|file| file.len())
                .sum();
            let clock = Clock::start();
            cluster.start_again(0)?;
            cluster.wait_until_ready(0).await?;
            if !is_readable(&system, &format!("{part}/{}", each - 1)).await {
                return Err("the last object cannot be read after the start".into());
            }
            let (objects, start) = (part * each, clock.elapsed().as_secs_f64());
            println!(
                "| {objects} | {rate:.0} | {} | {} | {peak} | {start:.1} |",
                written / objects,
                index / objects
            );
        }
        Ok(())
    }
}
