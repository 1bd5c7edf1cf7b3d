//! `trellis-bench`: benchmarks a cluster on this machine, and compares it with other S3 stores.

use std::error::Error;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, Parser};
use tokio::runtime::Builder;
use trellis_verification::bench::{Cell, Compare, CompareItems, Join, Operation, Restart, Spread, System};
use trellis_verification::clock::Clock;
use trellis_verification::cluster::{Cluster, Harness, Launch, Shape, Traces};
use trellis_verification::interruption::until_interrupted;

/// Benchmark `trellis` clusters on this machine.
#[derive(Parser)]
#[command(
    term_width = 0,
    after_help = "Examples:\n  trellis-bench compare --binary target/release/trellis\n  trellis-bench requests --binary target/release/trellis --nodes 3 --beside \
                  garage=garage.env\n  trellis-bench join --binary target/release/trellis"
)]
enum Command {
    /// Compare PUT, GET, range, listing and mixed workloads with Garage, MinIO and SeaweedFS.
    ///
    /// Starts `trellis` and every other store whose binary is on PATH or specified, with default settings, and runs
    /// each workload on them in turn. × is the throughput of trellis relative to the other store. Objects are read from
    /// the page cache, and clients run on the same cores as the stores.
    Compare(Compare),
    /// Compare K2V inserts, reads, ranges and poll latency with Garage.
    ///
    /// Both stores sync every write. The last rows measure latencies while the links between three nodes are delayed.
    /// Clients run in one thread, on the same cores as the stores.
    K2v(CompareItems),
    /// Measure PUT and GET with several object sizes and numbers of clients.
    ///
    /// Starts `trellis` and runs each combination on it and on every store given with --beside, in turn. The latency of
    /// an append with fdatasync, measured in the same directory and run, is printed above the table. Bodies are unique
    /// and unsigned, and clients run on the same cores as the stores.
    Requests(Requests),
    /// Measure the effect on clients while a node joins three nodes that hold data, and the migration speed without
    /// clients.
    ///
    /// Every object is read back afterwards. With the defaults, this takes a few minutes and about 12 GB of disk space.
    Join(Join),
    /// Measure the resource use of one node with many small objects, and its recovery time after `kill -9`.
    Restart(Restart),
    /// Check that one bucket of small objects spreads over six nodes, and measure how long that takes.
    ///
    /// Fails if any request fails, if a response is wrong, or if the rows on a node differ from its share by more than
    /// 15 %. Clients never retry, and run in one thread on the same cores as the nodes.
    Spread(Spread),
}

#[derive(Args)]
struct Requests {
    /// The `trellis` binary to start.
    #[arg(long)]
    binary: PathBuf,
    /// The number of nodes, each in a separate process.
    #[arg(long, default_value_t = 1)]
    nodes: u16,
    /// Another store that is already running: a name, and a file with the SDK variables (AWS_ACCESS_KEY_ID,
    /// AWS_SECRET_ACCESS_KEY, AWS_REGION, and AWS_ENDPOINT_URL with one or more comma-separated URLs) and SERVER_PIDS.
    #[arg(long = "beside", value_name = "NAME=FILE")]
    other_stores: Vec<String>,
    /// Object sizes in KiB.
    #[arg(long, value_delimiter = ',', default_values_t = [1, 64, 1024, 65536])]
    sizes_kib: Vec<usize>,
    /// Numbers of clients.
    #[arg(long, value_delimiter = ',', default_values_t = [1, 32])]
    clients: Vec<u32>,
    /// The duration of each measurement, in seconds.
    #[arg(long, default_value_t = 4)]
    seconds: u64,
    /// Also measure a second, identical cluster whose nodes trace this percentage of rows.
    #[arg(long, value_name = "PERCENT")]
    traced: Option<u8>,
    /// The directory for the nodes' data. The default is a temporary directory.
    #[arg(long = "folder")]
    directory: Option<PathBuf>,
}

#[expect(clippy::print_stderr, reason = "this is the command's output")]
fn main() -> ExitCode {
    let command = Command::parse();
    let mut runtime = match command {
        // Small requests cost the client less without hand-offs between threads.
        Command::K2v(_) | Command::Spread(_) => Builder::new_current_thread(),
        Command::Compare(_) | Command::Requests(_) | Command::Join(_) | Command::Restart(_) => {
            Builder::new_multi_thread()
        }
    };
    let result = async {
        match command {
            Command::K2v(compare) => compare.run().await,
            Command::Compare(compare) => compare.run().await,
            Command::Requests(options) => measure_requests(&options).await,
            Command::Restart(restart) => restart.run().await,
            Command::Spread(spread) => spread.run().await,
            Command::Join(join) => Ok(join.run().await?),
        }
    };
    let runtime = runtime.enable_all().build().map_err(Into::into);
    match runtime.and_then(|runtime| runtime.block_on(until_interrupted(result))) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("the measurement failed: {error}");
            ExitCode::FAILURE
        }
    }
}

#[expect(clippy::print_stdout, reason = "this is the command's output")]
async fn measure_requests(options: &Requests) -> Result<(), Box<dyn Error>> {
    let temporary = tempfile::tempdir()?;
    let directory = std::path::absolute(options.directory.as_deref().unwrap_or(temporary.path()))?;
    std::fs::create_dir_all(&directory)?;
    println!("append of 1 KiB + fdatasync: {:.2} ms (median of 100)\n", sync_ms(&directory)?);
    let cluster = start(options, directory.join("cluster"), None).await?;
    let mut systems = vec![System::started("trellis", &cluster)];
    let trace = |percent| Traces { directory: directory.join("trace"), percent };
    let traced = match options.traced {
        Some(percent) => Some(start(options, directory.join("traced"), Some(trace(percent))).await?),
        None => None,
    };
    systems.extend(traced.iter().map(|cluster| System::started("trellis, traced", cluster)));
    for argument in &options.other_stores {
        systems.push(System::described(argument)?);
    }
    let cell = |operation, kib: usize, clients| Cell {
        operation,
        size: kib << 10,
        clients,
        duration: Duration::from_secs(options.seconds),
    };
    let read_cells: Vec<Cell> = options.sizes_kib.iter().map(|kib| cell(Operation::Get, *kib, 1)).collect();
    for system in &systems {
        system.create_bucket().await?;
        Cell::prepare(&read_cells, system).await?;
    }
    println!("| nodes | operation | KiB | clients | store | per s | MB/s | median ms | p99 ms | CPU ms | failed |");
    println!("|---|---|---|---|---|---|---|---|---|---|---|");
    for kib in &options.sizes_kib {
        for clients in &options.clients {
            for (name, operation) in [("PUT", Operation::Put), ("GET", Operation::Get)] {
                for system in &systems {
                    let measurement = cell(operation, *kib, *clients).measure(system).await?;
                    let nodes = options.nodes;
                    let store = &system.name;
                    println!("| {nodes} | {name} | {kib} | {clients} | {store} | {measurement} |");
                }
            }
        }
    }
    Ok(())
}

async fn start(options: &Requests, directory: PathBuf, trace: Option<Traces>) -> Result<Cluster, Box<dyn Error>> {
    std::fs::create_dir_all(&directory)?;
    let launch = Launch {
        binary: options.binary.clone(),
        directory,
        nodes: options.nodes,
        shape: if options.nodes == 1 { Shape::Dev } else { Shape::Servers },
        trace,
        harness: Harness::default(),
    };
    Ok(Cluster::start(&launch).await?)
}

/// The median latency of a 1 KiB append with fdatasync, in milliseconds.
fn sync_ms(directory: &Path) -> std::io::Result<f64> {
    let mut file = std::fs::File::create(directory.join("sync"))?;
    let mut latencies = Vec::new();
    for _ in 0..100 {
        let clock = Clock::start();
        file.write_all(&[7; 1024])?;
        file.sync_data()?;
        latencies.push(clock.elapsed());
    }
    latencies.sort_unstable();
    Ok(latencies[50].as_secs_f64() * 1e3)
}
