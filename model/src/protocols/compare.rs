//! Tables that compare the checked guarantees and the measured costs of all protocols.
//!
//! A *trial* checks one guarantee of a protocol under some faults, and a *sheet* holds the protocol's measured costs.
//!
//! `elastic-pair` and `elastic-ring` use another shard instead of a configuration service, and the cost of its
//! decisions is not measured. Their shards have two replicas, which is why they write less and respond sooner than
//! `elastic`. In these two protocols and in `primary-backup`, nodes are removed but never added.
//!
//! Some protocols give the three measured nodes other roles:
//!
//! - `fawn-kv`: one chain. Node 0 is also the front end, through which every request passes.
//! - `hibari`: one chain, with no migration in progress.
//! - `hyperdex`: node 0 is the point leader, and nodes 1 and 2 are the regions of one subspace. The measured write
//!   moves the object from node 1 to node 2. The measured read is by key.
//! - `chainreaction`: one chain, whose second node acknowledges a write. The client is new, so its write has no
//!   dependencies.
//! - `chainreaction-geo`: nodes 0 and 1 are one data centre, and node 2 is the other. The local head acknowledges a
//!   write.

use std::io::{self, Write};

use super::claims;
use crate::parts::{Claim, Size, WorldConfig};
use crate::workbench::guarantee::Guarantee;
use crate::workbench::measure::sheet::{Availability, Costs, HEADER_BYTES, Sheet, VALUE_BYTES};
use crate::workbench::measure::zones::Zones;
use crate::workbench::trial::{Trial, Verdict};
use crate::workbench::world::Suspicion;
use crate::workbench::{Links, Membership};

/// Prints the tables as Markdown, with the latencies in these zones.
pub fn compare(out: &mut impl Write, zones: &Zones) -> io::Result<()> {
    let rows: Vec<Row> = claims().into_iter().map(|claim| Row::of(claim, zones)).collect();
    assumptions(out, &rows)?;
    guarantees(out, &rows)?;
    costs(out, &rows)?;
    latencies(out, &rows, zones)?;
    availability(out, &rows)
}

struct Row {
    claim: Claim,
    trials: Vec<Trial>,
    sheet: Sheet,
}

impl Row {
    fn of(claim: Claim, zones: &Zones) -> Self {
        let trials: Vec<Trial> = claim.sizes.iter().filter_map(trial).collect();
        let subject = trials.first().expect("every protocol has a size").subject;
        Row { claim, sheet: subject.sheet(zones), trials }
    }

    /// The names of the guarantees that have this verdict in the selected trials.
    fn guarantee_names(&self, verdict: Verdict, is_selected: impl Fn(&Trial) -> bool) -> Vec<&'static str> {
        let trials = self.trials.iter();
        let trials = trials.filter(|trial| trial.verdict == verdict && is_selected(trial));
        let mut guarantees: Vec<Guarantee> = trials.map(|trial| trial.guarantee).collect();
        guarantees.sort();
        guarantees.dedup();
        guarantees.into_iter().map(Guarantee::name).collect()
    }
}

fn trial(size: &Size) -> Option<Trial> {
    match size.particulars {
        WorldConfig::Bench(trial) => Some(trial),
        WorldConfig::Rows(_)
        | WorldConfig::Blocks(_)
        | WorldConfig::Events
        | WorldConfig::Usage(_)
        | WorldConfig::Date
        | WorldConfig::Keys
        | WorldConfig::Revocation
        | WorldConfig::Shares
        | WorldConfig::Lifecycle
        | WorldConfig::Holds
        | WorldConfig::Reservations
        | WorldConfig::VersionSkips
        | WorldConfig::Decision(_)
        | WorldConfig::SoleReplica
        | WorldConfig::StaleCopy
        | WorldConfig::Annotations
        | WorldConfig::Attributes
        | WorldConfig::DerivedRow
        | WorldConfig::ReplicaStep
        | WorldConfig::Attempts
        | WorldConfig::ItemIndex
        | WorldConfig::Shards(_)
        | WorldConfig::Recovery(_)
        | WorldConfig::Versions(_)
        | WorldConfig::Causal(_) => None,
    }
}

/// Whether a node joins during the trial.
fn joins(trial: &Trial) -> bool {
    trial.harm.newcomers > 0
}

fn assumptions(out: &mut impl Write, rows: &[Row]) -> io::Result<()> {
    write_header(out, "", &["protocol", "source", "message order", "members"])?;
    for row in rows {
        let links = match row.sheet.links {
            Links::Unordered => "any",
            Links::Ordered => "FIFO",
        };
        let members = match row.sheet.membership {
            Membership::Fixed => "fixed",
            Membership::Service if row.trials.iter().any(joins) => "removed and added by a service",
            Membership::Service => "removed by a service",
            Membership::Shards => "removed by another shard",
        };
        let cells = [row.claim.source, links, members].map(str::to_owned);
        write_row(out, row.claim.name, &cells)?;
    }
    Ok(())
}

fn guarantees(out: &mut impl Write, rows: &[Row]) -> io::Result<()> {
    let titles = [
        "protocol",
        "messages are late or lost",
        "crashed nodes are removed",
        "live nodes are removed",
        "a new node joins",
    ];
    write_header(out, "Guarantees", &titles)?;
    for row in rows {
        let no_removals = |trial: &Trial| trial.harm.removals == 0 && !joins(trial);
        let removes = |trial: &Trial, suspicion| trial.harm.removals > 0 && trial.harm.suspicion == suspicion;
        let accurate = |trial: &Trial| removes(trial, Suspicion::Right) && !joins(trial);
        let inaccurate = |trial: &Trial| removes(trial, Suspicion::Wrong) && !joins(trial);
        // A trial that allows removals also covers the executions without any.
        let anywhere = row.guarantee_names(Verdict::Kept, |_| true);
        let cells = [
            (anywhere, row.guarantee_names(Verdict::Broken, no_removals)),
            (row.guarantee_names(Verdict::Kept, accurate), row.guarantee_names(Verdict::Broken, accurate)),
            (row.guarantee_names(Verdict::Kept, inaccurate), row.guarantee_names(Verdict::Broken, inaccurate)),
            (row.guarantee_names(Verdict::Kept, joins), row.guarantee_names(Verdict::Broken, joins)),
        ];
        write_row(out, row.claim.name, &cells.map(|(satisfied, violated)| guarantee_cell(&satisfied, &violated)))?;
    }
    Ok(())
}

fn guarantee_cell(satisfied: &[&str], violated: &[&str]) -> String {
    let satisfied = satisfied.iter().map(|name| (*name).to_owned());
    let all: Vec<String> = satisfied.chain(violated.iter().map(|name| format!("**not** {name}"))).collect();
    if all.is_empty() { "–".to_owned() } else { all.join(", ") }
}

fn costs(out: &mut impl Write, rows: &[Row]) -> io::Result<()> {
    let per_operation = ["round trips", "durable writes", "messages", "bytes", "values from one sender"];
    let titles = [&["protocol"], &per_operation[..], &per_operation[..], &["conditional write: round trips"]].concat();
    write_header(out, "Cost of a write (left) and of a read (right)", &titles)?;
    for row in rows {
        let cells = |costs: &Costs| {
            [
                costs.round_trips().to_string(),
                costs.alike.durable.to_string(),
                costs.alike.messages.to_string(),
                group_thousands(costs.bytes() as usize),
                costs.alike.most_from_one.to_string(),
            ]
        };
        let conditional = row.sheet.conditional.as_ref().map(Costs::round_trips);
        let mut all = [cells(&row.sheet.write), cells(&row.sheet.read)].concat();
        all.push(conditional.map_or("not offered".to_owned(), |trips| trips.to_string()));
        write_row(out, row.claim.name, &all)?;
    }
    writeln!(out, "\nA value has {VALUE_BYTES} bytes, the rest of a message {HEADER_BYTES}.")
}

fn latencies(out: &mut impl Write, rows: &[Row], zones: &Zones) -> io::Result<()> {
    let mut titles = vec!["protocol".to_owned()];
    for mut label in ["write from", "read from"] {
        for name in zones.names() {
            titles.push(format!("{label} {name}"));
            label = "from";
        }
    }
    let titles: Vec<&str> = titles.iter().map(String::as_str).collect();
    write_header(out, "Latency in milliseconds", &titles)?;
    for row in rows {
        let latencies_us = row.sheet.write.zones_us.iter().chain(&row.sheet.read.zones_us);
        let cells: Vec<String> = latencies_us.copied().map(milliseconds).collect();
        write_row(out, row.claim.name, &cells)?;
    }
    writeln!(out, "\nRound trips: {}.", round_trips(zones).join(", "))?;
    if *zones != Zones::default() {
        let node_zones = zones.node_zones().enumerate();
        let node_zones: Vec<String> = node_zones.map(|(node, zone)| format!("{node} in {zone}")).collect();
        writeln!(out, "Nodes: {}.", node_zones.join(", "))?;
    }
    Ok(())
}

fn round_trips(zones: &Zones) -> Vec<String> {
    let names = zones.names();
    let round_trip_ms = |from: usize, to: usize| milliseconds(zones.round_trip_us(from, to));
    let between = (0..names.len()).flat_map(|from| (from + 1..names.len()).map(move |to| (from, to)));
    let mut all: Vec<String> = between
        .map(|(from, to)| format!("{} from {} to {}", round_trip_ms(from, to), names[from], names[to]))
        .collect();
    let mut within: Vec<String> = (0..names.len()).map(|zone| round_trip_ms(zone, zone)).collect();
    within.dedup();
    match within.as_slice() {
        [common] => all.push(format!("{common} within a zone")),
        _ => all.extend((0..names.len()).map(|zone| format!("{} within {}", round_trip_ms(zone, zone), names[zone]))),
    }
    all
}

fn milliseconds(us: u64) -> String {
    format!("{:.1}", us as f64 / 1000.0)
}

fn availability(out: &mut impl Write, rows: &[Row]) -> io::Result<()> {
    let titles = ["protocol", "1 failed: writes", "reads", "once removed", "2 failed: writes", "reads", "once removed"];
    write_header(out, "Failure combinations of three nodes in which operations still finish", &titles)?;
    for row in rows {
        let cells = |availability: &Availability| {
            let fraction = |count: usize| format!("{count} of {}", availability.choices);
            let removed = availability.removed.map_or("–".to_owned(), fraction);
            [fraction(availability.writes), fraction(availability.reads), removed]
        };
        let all_cells: Vec<String> = row.sheet.survives.iter().flat_map(cells).collect();
        write_row(out, row.claim.name, &all_cells)?;
    }
    Ok(())
}

/// Formats a number with commas as thousands separators.
fn group_thousands(number: usize) -> String {
    match number {
        0..1000 => number.to_string(),
        _ => format!("{},{:03}", group_thousands(number / 1000), number % 1000),
    }
}

fn write_header(out: &mut impl Write, caption: &str, titles: &[&str]) -> io::Result<()> {
    if !caption.is_empty() {
        writeln!(out, "\n### {caption}\n")?;
    }
    writeln!(out, "| {} |", titles.join(" | "))?;
    writeln!(out, "|{}", "---|".repeat(titles.len()))
}

fn write_row(out: &mut impl Write, name: &str, cells: &[String]) -> io::Result<()> {
    writeln!(out, "| {name} | {} |", cells.join(" | "))
}
