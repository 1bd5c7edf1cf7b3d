//! Measures one workload on several stores, in alternating rounds.

use std::error::Error;
use std::fs::File;
use std::io::Write;
use std::path::PathBuf;
use std::time::Duration;

use serde_json::json;

use super::cell::Measurement;
use super::system::System;

/// The options that all comparisons share.
#[derive(Clone, Debug, clap::Args)]
pub(super) struct Rounds {
    /// Seconds for each store in each round.
    #[arg(long = "seconds", value_name = "SECONDS", default_value = "5", value_parser = parse_seconds)]
    pub(super) duration: Duration,
    /// The number of rounds for each row. The round with a store's median rate is reported.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..))]
    rounds: u16,
    /// Append every round to this file as a line of JSON, for verification/benchmarks/report.py.
    #[arg(long, value_name = "FILE")]
    record: Option<PathBuf>,
}

/// The description of a row of a comparison.
pub(super) struct Workload<'a> {
    pub(super) operation: &'a str,
    pub(super) nodes: u16,
    pub(super) clients: u32,
    pub(super) round_trip_ms: u64,
}

impl Rounds {
    /// The median round of each system. The systems take turns, so that a slow period of the machine affects all of
    /// them, and a different one starts each round.
    pub(super) async fn medians<E: Into<Box<dyn Error>>>(
        &self,
        workload: Workload<'_>,
        systems: &[&System],
        measure: impl AsyncFn(&System) -> Result<Measurement, E>,
    ) -> Result<Vec<Measurement>, Box<dyn Error>> {
        let mut results = vec![Vec::new(); systems.len()];
        for round in 0..usize::from(self.rounds) {
            for index in (0..systems.len()).map(|turn| (round + turn) % systems.len()) {
                let measurement = measure(systems[index]).await.map_err(Into::<Box<dyn Error>>::into)?;
                self.append_record(&workload, systems[index], &measurement)?;
                results[index].push(measurement);
            }
        }
        Ok(results.into_iter().map(Measurement::median).collect())
    }

    fn append_record(&self, workload: &Workload<'_>, system: &System, round: &Measurement) -> Result<(), String> {
        let Some(path) = &self.record else { return Ok(()) };
        let rounded = |figure: f64| (figure * 1e3).round() / 1e3;
        let record = json!({
            "operation": workload.operation,
            "nodes": workload.nodes,
            "clients": workload.clients,
            "round_trip_ms": workload.round_trip_ms,
            "store": system.name,
            "seconds": self.duration.as_secs_f64(),
            "rate": rounded(round.rate()),
            "median_ms": rounded(round.median_ms()),
            "p99_ms": rounded(round.p99_ms()),
            "cpu_ms": rounded(round.cpu_ms()),
            "client_cpu_ms": rounded(round.client_cpu_ms()),
            "failed": round.failed(),
        });
        let file = File::options().create(true).append(true).open(path);
        file.and_then(|mut file| writeln!(file, "{record}"))
            .map_err(|error| format!("cannot write {}: {error}", path.display()))
    }
}

fn parse_seconds(text: &str) -> Result<Duration, &'static str> {
    let seconds = text.parse::<f64>().ok().filter(|seconds| (0.01..=86_400.0).contains(seconds));
    seconds.map(Duration::from_secs_f64).ok_or("expected a number from 0.01 to 86400")
}
