//! Compares `trellis` with every other store whose binary is available. The table has one row per workload, with
//! ratios.

use std::error::Error;
use std::path::{Path, PathBuf};

use super::cell::{Cell, Measurement, Operation};
use super::disk::durable_mib_per_s;
use super::peers::{Peer, Store};
use super::rounds::{Rounds, Workload};
use super::system::System;
use crate::cluster::{Cluster, Launch, Shape};

const KIB: usize = 1 << 10;
const MIB: usize = 1 << 20;

/// The workloads: name, operation, object size and number of clients.
const ROWS: [(&str, Operation, usize, u32); 15] = [
    ("PUT 1 KiB", Operation::Put, KIB, 1),
    ("GET 1 KiB", Operation::Get, KIB, 1),
    ("PUT 1 KiB", Operation::Put, KIB, 32),
    ("GET 1 KiB", Operation::Get, KIB, 32),
    ("PUT 64 KiB", Operation::Put, 64 * KIB, 32),
    ("GET 64 KiB", Operation::Get, 64 * KIB, 32),
    ("70% GET, 30% PUT, 64 KiB", Operation::Mixed, 64 * KIB, 32),
    ("PUT 1 MiB", Operation::Put, MIB, 1),
    ("GET 1 MiB", Operation::Get, MIB, 1),
    ("PUT 64 MiB", Operation::Put, 64 * MIB, 4),
    ("GET 64 MiB", Operation::Get, 64 * MIB, 4),
    ("GET 64 MiB", Operation::Get, 64 * MIB, 32),
    ("GET 4 KiB of 64 MiB", Operation::GetRange, 64 * MIB, 16),
    ("GET 1 KiB beside 32 × 8 MiB", Operation::GetUnderLoad, KIB, 1),
    ("LIST 1000 keys", Operation::List, 200, 1),
];

/// The options of the comparison.
#[derive(Clone, Debug, clap::Args)]
pub struct Compare {
    /// The `trellis` binary to start.
    #[arg(long)]
    binary: PathBuf,
    /// The number of nodes, each in a separate process. With more than one, only Garage is compared.
    #[arg(long, value_delimiter = ',', default_values_t = [1, 3])]
    nodes: Vec<u16>,
    /// The Garage binary, if it is not `garage` on PATH.
    #[arg(long, value_name = "FILE")]
    garage: Option<PathBuf>,
    /// The MinIO binary, if it is not `minio` on PATH.
    #[arg(long, value_name = "FILE")]
    minio: Option<PathBuf>,
    /// The SeaweedFS binary, if it is not `weed` on PATH.
    #[arg(long, value_name = "FILE")]
    seaweedfs: Option<PathBuf>,
    /// Only rows whose name and number of clients contain this, such as `GET` or `64 MiB, 4 clients`. Can be repeated.
    #[arg(long)]
    only: Vec<String>,
    #[command(flatten)]
    rounds: Rounds,
    /// The directory for the stores' data. The default is a temporary directory.
    #[arg(long = "folder")]
    directory: Option<PathBuf>,
}

impl Compare {
    /// Measures all stores, and prints each row as soon as it is complete.
    #[expect(clippy::print_stdout, reason = "this is the command's output")]
    pub async fn run(&self) -> Result<(), Box<dyn Error>> {
        let temporary = tempfile::tempdir()?;
        let directory = std::path::absolute(self.directory.as_deref().unwrap_or(temporary.path()))?;
        let stores: Vec<(Store, PathBuf)> =
            Store::ALL.into_iter().filter_map(|store| Some((store, self.binary(store)?))).collect();
        println!("Each cell shows operations per second (p99 latency in ms, CPU ms per operation).\n");
        let names: String = stores.iter().map(|(store, _)| format!(" {} | × |", store.name())).collect();
        println!("| nodes | operation | clients | trellis |{names}");
        println!("|---|---|---|---|{}", "---|---|".repeat(stores.len()));
        for nodes in &self.nodes {
            self.print_rows(&stores, &directory.join(format!("nodes-{nodes}")), *nodes).await?;
        }
        let disk = |file_mib| durable_mib_per_s(&directory, file_mib, self.rounds.duration);
        let small = disk(1)?;
        let large = disk(64)?;
        println!(
            "\nThe raw disk sustains {small:.0} MiB/s of synced writes in 1 MiB files, and {large:.0} in 64 MiB files."
        );
        Ok(())
    }

    #[expect(clippy::print_stdout, reason = "this is the command's output")]
    async fn print_rows(
        &self,
        stores: &[(Store, PathBuf)],
        directory: &Path,
        nodes: u16,
    ) -> Result<(), Box<dyn Error>> {
        let cells: Vec<(&str, Cell)> = ROWS
            .into_iter()
            .filter(|(name, .., clients)| self.selects(&format!("{name}, {clients} clients")))
            .map(|(name, operation, size, clients)| {
                let duration = self.rounds.duration;
                (name, Cell { operation, size, clients, duration })
            })
            .collect();
        let cluster = Cluster::start(&self.launch(directory.join("trellis"), nodes)?).await?;
        let trellis = System::started("trellis", &cluster);
        trellis.create_bucket().await?;
        // In column order. `None` for a store that is not measured with this number of nodes.
        let mut peers: Vec<Option<Peer>> = Vec::new();
        for (store, binary) in stores {
            peers.push(if store.runs_with(nodes) {
                Some(store.start(binary, &directory.join(store.name()), nodes).await?)
            } else {
                None
            });
        }
        let unnamed_cells: Vec<Cell> = cells.iter().map(|(_, cell)| *cell).collect();
        let others = peers.iter().flatten().map(|peer| &peer.system);
        let systems: Vec<&System> = std::iter::once(&trellis).chain(others).collect();
        for system in &systems {
            Cell::prepare(&unnamed_cells, system).await?;
        }
        for (name, cell) in cells {
            let workload = Workload { operation: name, nodes, clients: cell.clients, round_trip_ms: 0 };
            let measure = async |system: &System| cell.measure(system).await;
            let medians = self.rounds.medians(workload, &systems, measure).await?;
            let trellis_median = &medians[0];
            let mut others = medians[1..].iter();
            let mut row = format!("| {nodes} | {name} | {} | {} |", cell.clients, format_cell(trellis_median));
            for peer in &peers {
                row += &match peer.as_ref().and_then(|_| others.next()) {
                    None => " | |".to_owned(),
                    Some(other) => format!(" {} | {:.2} |", format_cell(other), trellis_median.rate() / other.rate()),
                };
            }
            println!("{row}");
        }
        Ok(())
    }

    fn selects(&self, row: &str) -> bool {
        self.only.is_empty() || self.only.iter().any(|part| row.contains(part))
    }

    fn binary(&self, store: Store) -> Option<PathBuf> {
        let explicit = match store {
            Store::Garage => &self.garage,
            Store::Minio => &self.minio,
            Store::SeaweedFs => &self.seaweedfs,
        };
        explicit.clone().or_else(|| store.binary())
    }

    fn launch(&self, directory: PathBuf, nodes: u16) -> std::io::Result<Launch> {
        std::fs::create_dir_all(&directory)?;
        let shape = if nodes == 1 { Shape::Dev } else { Shape::Servers };
        Ok(Launch::new(self.binary.clone(), directory, nodes, shape))
    }
}

fn format_cell(measurement: &Measurement) -> String {
    let rate = measurement.rate();
    let digits = if rate < 100.0 { 1 } else { 0 };
    let failed = match measurement.failed() {
        0 => String::new(),
        failed => format!(", {failed} failed"),
    };
    let p99 = measurement.p99_ms();
    let cpu = measurement.cpu_ms();
    format!("{rate:.digits$} ({p99:.1}, {cpu:.2}{failed})")
}
