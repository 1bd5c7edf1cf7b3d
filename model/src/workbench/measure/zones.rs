//! The locations of nodes and clients, and the message delays between zones.

use std::path::Path;
use std::{fs, io};

use serde::Deserialize;

/// The number of nodes that replicate the measured register.
pub const NODES: u8 = 3;
/// One-way delays in microseconds, between zones that have one node each.
pub type Delays = [[u64; NODES as usize]; NODES as usize];

/// The default delays: those of a local network within a zone, and those between Paris, Warsaw and Montreal across
/// zones.
pub const ZONES: Delays = [[250, 13_000, 42_000], [13_000, 250, 53_000], [42_000, 53_000, 250]];

/// A delay of more than one minute is rejected as a likely mistake.
const DELAY_MAX_MS: f64 = 60_000.0;

/// The zones, the delays between them, and the zone of each node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Zones {
    names: Vec<String>,
    /// One-way delays, indexed by the sender's zone and then by the recipient's.
    delays_us: Vec<Vec<u64>>,
    /// The zone of each node, in the order of the first configuration.
    node_zones: Vec<usize>,
}

/// The contents of a JSON file of zones, before validation.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ZonesFile {
    zones: Vec<String>,
    delays_ms: Vec<Vec<f64>>,
    nodes: Vec<String>,
}

impl Zones {
    /// Zones A, B and C with a node in each.
    pub(super) fn with_one_node_each(delays_us: Delays) -> Self {
        Zones {
            names: ["A", "B", "C"].map(str::to_owned).to_vec(),
            delays_us: delays_us.map(|row| row.to_vec()).to_vec(),
            node_zones: (0..delays_us.len()).collect(),
        }
    }

    /// Reads and validates a JSON file that describes custom zones.
    pub fn read(file: &Path) -> io::Result<Self> {
        let read = fs::read(file).and_then(|bytes| {
            let text = trellis_text::decode(&bytes).map_err(io::Error::other)?;
            Zones::parse(text.as_bytes())
        });
        read.map_err(|error| io::Error::other(format!("{}: {error}", file.display())))
    }

    /// Parses and validates the contents of a JSON file of zones.
    pub fn parse(text: &[u8]) -> io::Result<Self> {
        let file: ZonesFile = serde_json::from_slice(text)?;
        file.validate().map_err(io::Error::other)
    }

    /// The names of the zones.
    pub(crate) fn names(&self) -> &[String] {
        &self.names
    }

    /// The name of each node's zone.
    pub fn node_zones(&self) -> impl Iterator<Item = &str> {
        self.node_zones.iter().map(|zone| self.names[*zone].as_str())
    }

    /// The zone of a node.
    pub(super) fn zone_of(&self, node: u8) -> usize {
        self.node_zones[usize::from(node)]
    }

    /// The one-way delay between two zones, in microseconds.
    pub fn delay_us(&self, from: usize, to: usize) -> u64 {
        self.delays_us[from][to]
    }

    /// The round-trip time between two zones, in microseconds.
    pub fn round_trip_us(&self, from: usize, to: usize) -> u64 {
        self.delay_us(from, to) + self.delay_us(to, from)
    }

    /// The node that a client in `zone` contacts: one in the same zone, or else the one with the shortest round trip.
    pub fn nearest(&self, zone: usize) -> u8 {
        let distance = |node: &u8| (self.zone_of(*node) != zone, self.round_trip_us(zone, self.zone_of(*node)));
        (0..NODES).min_by_key(distance).expect("there is at least one node")
    }
}

impl Default for Zones {
    fn default() -> Self {
        Zones::with_one_node_each(ZONES)
    }
}

impl ZonesFile {
    fn validate(self) -> Result<Zones, String> {
        let count = self.zones.len();
        let is_delay = |ms: &f64| (0.0..=DELAY_MAX_MS).contains(ms);
        if let Some(duplicate) = (1..count).find(|zone| self.zones[..*zone].contains(&self.zones[*zone])) {
            return Err(format!("two zones are called {}", self.zones[duplicate]));
        }
        if self.delays_ms.len() != count {
            let rows = self.delays_ms.len();
            return Err(format!("delays_ms has {rows} rows for {count} zones"));
        }
        let mut delays_us: Vec<Vec<u64>> = Vec::new();
        for (from, row) in self.zones.iter().zip(&self.delays_ms) {
            let delays = row.len();
            if delays != count {
                return Err(format!("delays_ms has {delays} delays from {from} to {count} zones"));
            }
            if let Some((to, ms)) = self.zones.iter().zip(row).find(|(_, ms)| !is_delay(ms)) {
                return Err(format!("{ms} ms from {from} to {to} is not between 0 and {DELAY_MAX_MS}"));
            }
            delays_us.push(row.iter().map(|ms| (ms * 1000.0).round() as u64).collect());
        }
        if self.nodes.len() != usize::from(NODES) {
            return Err(format!("there are {NODES} nodes, and zones for {}", self.nodes.len()));
        }
        let zone_of = |name: &String| {
            let zone = self.zones.iter().position(|zone| zone == name);
            zone.ok_or_else(|| format!("a node is in {name}, but the zones are {}", self.zones.join(", ")))
        };
        let node_zones = self.nodes.iter().map(zone_of).collect::<Result<Vec<usize>, String>>()?;
        Ok(Zones { names: self.zones, delays_us, node_zones })
    }
}
