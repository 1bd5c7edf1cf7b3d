//! Compares the K2V key-value API of `trellis` (docs/use/k2v.md) with that of Garage.

use std::error::Error;
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::item_load::{self, Operation};
use super::peers::{Peer, start_garage_for_k2v};
use super::rounds::{Rounds, Workload};
use super::system::System;
use crate::cluster::{Cluster, Flow, Harness, Launch, Shape, Wiring};

/// The number of nodes when the links between them are delayed.
const DISTANT_NODES: u16 = 3;

/// The options of the K2V benchmark.
#[derive(Clone, Debug, clap::Args)]
pub struct CompareItems {
    /// The `trellis` binary to start.
    #[arg(long)]
    binary: PathBuf,
    /// The Garage binary. It must have been built with K2V.
    #[arg(long, value_name = "FILE")]
    garage: PathBuf,
    /// The number of nodes, each in a separate process.
    #[arg(long, value_delimiter = ',', default_values_t = [1, 3], value_parser = clap::value_parser!(u16).range(1..))]
    nodes: Vec<u16>,
    /// The number of clients.
    #[arg(long, default_value_t = 32, value_parser = clap::value_parser!(u32).range(1..))]
    clients: u32,
    /// The round-trip time between three nodes in the last rows, in milliseconds. 0 omits these rows.
    #[arg(long, default_value_t = 100)]
    round_trip_ms: u64,
    #[command(flatten)]
    rounds: Rounds,
    /// The directory for the stores' data. The default is a temporary directory.
    #[arg(long = "folder")]
    directory: Option<PathBuf>,
}

/// Both stores. Dropping them kills their processes.
struct Stores {
    cluster: Cluster,
    garage: Peer,
    /// The K2V APIs of `trellis` and Garage.
    systems: [System; 2],
}

impl CompareItems {
    /// Measures both stores, and prints each row as soon as it is complete.
    #[expect(clippy::print_stdout, reason = "the table is the command's output")]
    pub async fn run(&self) -> Result<(), Box<dyn Error>> {
        let parent = std::path::absolute(self.directory.clone().unwrap_or_else(std::env::temp_dir))?;
        std::fs::create_dir_all(&parent)?;
        let directory = tempfile::tempdir_in(parent)?;
        println!(
            "| nodes | operation | clients | store | per s | median ms | p99 ms | server CPU ms | client CPU ms |"
        );
        println!("|---|---|---|---|---|---|---|---|---|");
        for (number, nodes) in self.nodes.iter().enumerate() {
            let stores = self.start(&directory.path().join(number.to_string()), *nodes, Wiring::Direct).await?;
            for operation in [Operation::Read, Operation::Range, Operation::Poll, Operation::Insert] {
                self.compare(&stores, *nodes, 0, operation, self.clients).await?;
            }
        }
        if self.round_trip_ms > 0 {
            let stores = self.start(&directory.path().join("distant"), DISTANT_NODES, Wiring::Proxied).await?;
            stores.delay_links(Duration::from_millis(self.round_trip_ms) / 2);
            for operation in [Operation::Read, Operation::Poll, Operation::Insert] {
                self.compare(&stores, DISTANT_NODES, self.round_trip_ms, operation, DISTANT_NODES.into()).await?;
            }
        }
        Ok(())
    }

    async fn start(&self, directory: &Path, nodes: u16, links: Wiring) -> Result<Stores, Box<dyn Error>> {
        let launch = Launch {
            binary: self.binary.clone(),
            directory: directory.join("trellis"),
            nodes,
            shape: if nodes == 1 { Shape::Dev } else { Shape::Servers },
            trace: None,
            harness: Harness { links, ..Harness::default() },
        };
        std::fs::create_dir_all(&launch.directory)?;
        let cluster = Cluster::start_with_k2v(&launch).await?;
        let trellis = System::started("trellis", &cluster);
        trellis.create_bucket().await?;
        let (garage, endpoints) = start_garage_for_k2v(&self.garage, &directory.join("garage"), nodes, links).await?;
        let systems =
            [trellis.with_endpoints(cluster.k2v_endpoints().to_vec()), garage.system.clone().with_endpoints(endpoints)];
        for system in &systems {
            item_load::prepare(system).await?;
        }
        Ok(Stores { cluster, garage, systems })
    }

    /// Measures one operation on both stores, and prints a row for each.
    #[expect(clippy::print_stdout, reason = "the table is the command's output")]
    async fn compare(
        &self,
        stores: &Stores,
        nodes: u16,
        round_trip_ms: u64,
        operation: Operation,
        clients: u32,
    ) -> Result<(), Box<dyn Error>> {
        let name = format!("K2V {operation}");
        let workload = Workload { operation: &name, nodes, clients, round_trip_ms };
        let measure =
            async |system: &System| item_load::measure(system, operation, clients, self.rounds.duration).await;
        let medians = self.rounds.medians(workload, &stores.systems.each_ref(), measure).await?;
        let nodes = match round_trip_ms {
            0 => nodes.to_string(),
            _ => format!("{nodes}, {round_trip_ms} ms apart"),
        };
        for (system, median) in stores.systems.iter().zip(medians) {
            let store = &system.name;
            let cells = operation.cells(&median);
            println!("| {nodes} | {operation} | {clients} | {store} | {cells} |");
        }
        Ok(())
    }
}

impl Stores {
    fn delay_links(&self, delay: Duration) {
        let nodes = 0..self.cluster.len();
        for from in nodes.clone() {
            for to in nodes.clone().filter(|to| *to != from) {
                self.cluster.set_flow(from, to, Flow::Delayed(delay));
                self.garage.set_flow(from, to, Flow::Delayed(delay));
            }
        }
    }
}
