//! The workbench: the histories that each guarantee accepts, the formatting of states, and the costs of protocols.

use std::collections::{BTreeMap, BTreeSet};

use trellis_model::claim::{self, Size, WorldConfig};
use trellis_model::operations::coordinator::Outcome;
use trellis_model::operations::script::Script;
use trellis_model::operations::value::{Key, OpIndex};
use trellis_model::protocols::chain::CHAIN;
use trellis_model::protocols::elastic::ELASTIC;
use trellis_model::protocols::quorum::{ABD, Quorum};
use trellis_model::protocols::register::TRELLIS;
use trellis_model::workbench::guarantee::Guarantee;
use trellis_model::workbench::measure::sheet::{self, Sheet};
use trellis_model::workbench::measure::zones::{ZONES, Zones};
use trellis_model::workbench::show::{fields, words};
use trellis_model::workbench::state::Progress;
use trellis_model::workbench::trial::{Case, Reductions, Trial};
use trellis_model::workbench::{Protocol, State};
use trellis_model::worlds::rows::Table;

/// Whether a history satisfies a guarantee. `history` has, for each operation of `script`, a bit mask of the operations
/// that completed before it started, and its outcome.
fn satisfies(guarantee: Guarantee, script: &str, history: &[(u16, Outcome)]) -> bool {
    let script = Script::parse(script).expect("the script is valid");
    let mut state = State::<Quorum>::new(1, 1, history.len());
    for (progress, (after, outcome)) in state.ops.iter_mut().zip(history) {
        let outcome = outcome.clone();
        *progress = Progress::Responded { outcome, after: *after };
    }
    guarantee.holds(&ABD, &script, &state)
}

fn found(op: impl Into<Option<u8>>) -> Outcome {
    Outcome::Found(op.into().map(OpIndex))
}

#[test]
fn guarantees_differ_in_the_orderings_that_they_respect() {
    let missed = [(0, Outcome::Wrote), (0b1, found(None))];
    let regressed = [(0, Outcome::Wrote), (0, found(0)), (0b10, found(None))];
    let verdicts = |script, history: &[_]| {
        use Guarantee::{Linearizable, MonotonicReads, ReadAfterWrite, Sequential};
        [Linearizable, ReadAfterWrite, MonotonicReads, Sequential]
            .map(|guarantee| satisfies(guarantee, script, history))
    };
    assert_eq!(verdicts("W|R", &missed), [false, false, true, true]);
    assert_eq!(verdicts("W;R", &missed), [false, false, true, false]);
    assert_eq!(verdicts("W|R|R", &regressed), [false, true, false, true]);
    assert_eq!(verdicts("W|RR", &regressed), [false, true, false, false]);
}

#[test]
fn read_of_an_unwritten_value_violates_every_guarantee() {
    let forged = [(0, found(3))];
    for guarantee in [Guarantee::Sequential, Guarantee::MonotonicReads, Guarantee::ReadAfterWrite] {
        assert!(!satisfies(guarantee, "R", &forged));
    }
}

/// Samples the states of a size. The reductions are disabled, so that responses to clients appear as messages in
/// flight.
fn tables(size: &Size) -> Vec<Table> {
    let WorldConfig::Bench(trial) = size.particulars else { panic!("{} is not a workbench size", size.title()) };
    let reductions = Reductions::None;
    trial.subject.tables(&Case { trial: Trial { reductions, ..trial }, script: size.script, nodes: size.replicas })
}

#[test]
fn states_of_every_protocol_are_shown_without_rust_syntax() {
    let is_bench = |size: &Size| matches!(size.particulars, WorldConfig::Bench(_));
    for claim in claim::all().into_iter().filter(|claim| claim.sizes.iter().all(is_bench)) {
        let tables = claim.sizes.iter().flat_map(tables);
        let text = Vec::from_iter(tables.map(|table| table.to_string())).join("\n");
        for expected in [" to #0: ", "#0: in progress", "#0: done"] {
            assert!(text.contains(expected), "{}: no table contains {expected}", claim.name);
        }
        for line in text.lines() {
            let code = ["{", "}", "::", "Some(", "None"].into_iter().find(|code| line.contains(code));
            assert_eq!(code, None, "{}: {line}", claim.name);
        }
    }
}

#[derive(Debug, Default, PartialEq)]
struct Version {
    number: u8,
    by: Option<u8>,
}

#[derive(Debug, Default, PartialEq)]
struct Node {
    version: Version,
    is_new: bool,
    backed_up: BTreeMap<u8, bool>,
    waits: Vec<(u8, Message)>,
}

#[derive(Debug, PartialEq)]
enum Message {
    TakeOver,
    Store(Version),
    Promise(u8, Option<Version>),
    Members(BTreeSet<u8>),
    Ends { at: u8 },
}

const FIRST: Version = Version { number: 1, by: Some(7) };

#[test]
fn debug_output_is_converted_to_readable_text() {
    for (message, expected) in [
        (Message::TakeOver, "take over"),
        (Message::Store(FIRST), "store number 1, by 7"),
        (Message::Promise(3, None), "promise 3, nothing"),
        (Message::Promise(3, Some(FIRST)), "promise 3, (number 1, by 7)"),
        (Message::Members(BTreeSet::new()), "members nothing"),
        (Message::Members(BTreeSet::from([0, 2])), "members 0, 2"),
        (Message::Ends { at: 4 }, "ends at 4"),
    ] {
        assert_eq!(words(&message), expected);
    }
    assert_eq!([words(&()), words(&FIRST)], ["", "number 1, by 7"]);
    let by_key = BTreeMap::from([(Key(0), FIRST), (Key(1), FIRST)]);
    assert_eq!(words(&by_key), "key 0 (number 1, by 7), key 1 (number 1, by 7)");
}

#[test]
fn fields_are_shown_only_if_they_differ_from_the_default() {
    let cells = |node: &Node| fields(node).into_iter().map(|(_, cell)| cell).collect::<Vec<_>>();
    let mut node = Node::default();
    assert_eq!(cells(&node), [""; 4]);
    node.version = FIRST;
    node.is_new = true;
    node.backed_up = BTreeMap::from([(1, true), (2, false)]);
    node.waits = vec![(5, Message::Store(FIRST)), (6, Message::TakeOver)];
    let names: Vec<String> = fields(&node).into_iter().map(|(name, _)| name).collect();
    assert_eq!(names, ["version", "is new", "backed up", "waits"]);
    assert_eq!(cells(&node), ["number 1, by 7", "yes", "1: yes, 2: no", "(5, store (number 1, by 7)), (6, take over)"]);
}

fn sheet<P: Protocol>(protocol: &P) -> Sheet {
    sheet::sheet(protocol, &Zones::default())
}

#[test]
fn chain_latency_is_the_sum_of_its_link_delays() {
    let sheet = sheet(&CHAIN);
    // Client, head, middle, tail, client; and two acknowledgements back.
    assert_eq!((sheet.write.round_trips(), sheet.write.alike.messages), (2.0, 6));
    assert_eq!((sheet.write.alike.durable, sheet.write.alike.most_from_one), (3, 1));
    let [ab, bc, ca] = [ZONES[0][1], ZONES[1][2], ZONES[2][0]];
    assert_eq!(sheet.write.zones_us, [ZONES[0][0] + ab + bc + ca, 2 * ab + 2 * bc, ca + ab + bc + ZONES[2][2]]);
    assert_eq!(sheet.read.zones_us[2], 2 * ZONES[2][2]);
}

#[test]
fn majority_quorum_waits_for_the_nearer_of_two_remote_nodes() {
    let sheet = sheet(&ABD);
    assert_eq!((sheet.write.round_trips(), sheet.read.round_trips()), (2.0, 2.0));
    let [ab, ac] = [ZONES[0][1], ZONES[0][2]];
    assert_eq!(sheet.read.zones_us, [4 * ab, 4 * ab, 4 * ac]);
    assert_eq!(sheet.conditional, None);
}

#[test]
fn trellis_write_leaves_its_zone_once_between_its_reservation_and_its_completion() {
    let sheet = sheet(&TRELLIS);
    let [aa, ab, ac] = ZONES[0];
    assert_eq!(sheet.write.zones_us, [ab, ab, ac].map(|remote| 2 * (aa + remote + aa)));
    assert_eq!(sheet.read.zones_us, [2 * ab, 2 * ab, 2 * ac]);
}

#[test]
fn protocol_that_needs_all_replicas_blocks_until_failed_nodes_are_removed() {
    let [one_failed, two_failed] = sheet(&ELASTIC).survives;
    assert_eq!((one_failed.writes, one_failed.reads, one_failed.removed), (0, 0, Some(3)));
    assert_eq!((two_failed.writes, two_failed.reads, two_failed.removed), (0, 0, Some(3)));
    let [one_failed, two_failed] = sheet(&ABD).survives;
    assert_eq!((one_failed.writes, one_failed.reads, one_failed.removed), (3, 3, None));
    assert_eq!((two_failed.writes, two_failed.reads), (0, 0));
}

fn parsed(zones: &str, delays: &str, nodes: &str) -> Result<Zones, String> {
    let text = format!("{{\"zones\": {zones}, \"delays_ms\": {delays}, \"nodes\": {nodes}}}");
    Zones::parse(text.as_bytes()).map_err(|error| error.to_string())
}

#[test]
fn clients_contact_the_nearest_node() {
    let delays = "[[9, 1, 2], [1, 0.25, 5], [2, 5, 0]]";
    let zones = parsed(r#"["X", "Y", "Z"]"#, delays, r#"["Z", "Y", "Y"]"#).unwrap();
    assert_eq!([0, 1, 2].map(|zone| zones.nearest(zone)), [1, 1, 0]);
    assert_eq!((zones.delay_us(1, 1), zones.round_trip_us(0, 2)), (250, 4000));
    assert!(zones.node_zones().eq(["Z", "Y", "Y"]));
}

#[test]
fn invalid_zones_file_is_rejected_with_the_reason() {
    let two_zones = r#"["X", "Y"]"#;
    let square = "[[0, 1], [1, 0]]";
    let nodes = r#"["X", "Y", "Y"]"#;
    assert!(parsed(two_zones, square, nodes).is_ok());
    for (zones, delays, nodes, expected) in [
        (r#"["X", "X"]"#, square, nodes, "two zones are called X"),
        (two_zones, "[[0, 1]]", nodes, "1 rows for 2 zones"),
        (two_zones, "[[0, 1], [1]]", nodes, "1 delays from Y to 2 zones"),
        (two_zones, "[[0, -1], [1, 0]]", nodes, "-1 ms from X to Y"),
        (two_zones, "[[0, 1], [1e9, 0]]", nodes, "from Y to X is not between"),
        (two_zones, square, r#"["X", "Y"]"#, "there are 3 nodes"),
        (two_zones, square, r#"["X", "Y", "V"]"#, "a node is in V, but"),
        (two_zones, square, r#"["X", "Y", "Y"], "more": 1"#, "unknown field `more`"),
    ] {
        let error = parsed(zones, delays, nodes).unwrap_err();
        assert!(error.contains(expected), "{error}");
    }
}
