//! Traces that only a node without a guard of the protocol would write, and the version in the header of a trace.

use trellis_spec::flaw::{Flaw, Rules};
use trellis_spec::register::Read;
use trellis_spec::row::{Address, gate_and_fence_keys};

use super::*;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct ResendsWriteBacks;

impl Rules for ResendsWriteBacks {
    fn has_flaw(flaw: Flaw) -> bool {
        flaw == Flaw::WriteBackFollowsMove
    }
}

/// A read whose view changes while it writes the value back to the replicas.
fn interrupted_read<R: Rules>() -> Entry {
    let view = knowledge().view(Partition(5));
    let sets = knowledge().replica_sets::<Sound>(Partition(5), view);
    let read: Read<Row, R> = Read::new(sets.clone(), Fetch::Full);
    let mut values = Values::default();
    let run = AttemptRun {
        key: b"nphotos".to_vec(),
        gate_key: None,
        partition: Partition(5),
        view,
        sets: sets.clone(),
        kind: read.kind(&mut values),
        events: Vec::new(),
        values,
    };
    let reply = |node: usize, accepted| Input::Reply(1, NODES[node], Reply::Row { accepted });
    let inputs = [Input::Start(Stamp::ZERO), reply(0, Some(value(3))), reply(1, None), Input::View(sets)];
    recorded(read, run, |read| {
        for input in inputs {
            if let Step::Ask(outgoing) = read.on(input) {
                for node in NODES {
                    read.record_event(|run| run.record_sent(node, &outgoing.request));
                }
            }
        }
    })
}

fn replays_as(version: u8, entry: Entry) -> bool {
    let mut part = part(1, &[header(1, 0), layout_snapshot(), entry]);
    part.bytes[MAGIC.len() - 1] = version;
    replay([part]).is_good()
}

#[test]
fn resent_write_back_is_rejected() {
    assert!(!replays_as(9, interrupted_read::<ResendsWriteBacks>()));
    assert!(replays_as(9, interrupted_read::<Sound>()));
}

#[test]
fn trace_of_another_version_is_rejected() {
    assert!(!replays_as(8, interrupted_read::<Sound>()));
}

#[test]
fn sync_of_an_entering_node_must_store_its_gates() {
    let sources = Sources::of::<Sound>(&knowledge(), NODES[0], Partition(5), layout::Health::Whole);
    let sync: Sync<RowKey, Row, Sound> = Sync::entering(sources.clone(), gate_and_fence_keys());
    let run = SyncRun { sources, extent: Extent::Everything, events: Vec::new() };
    let gate = Cell {
        promised: stamp(3),
        accepted: Some(Accepted { content: Content::Value(Row::Gate(Gate::Enabled)), ..value(3) }),
    };
    let entry = recorded(sync, run, |sync| {
        sync.on(layout::SyncInput::Start);
        for node in &NODES[1..] {
            let rows = [(Address::gate(BucketId([1; 16]), 0).key, gate.clone())];
            sync.on(layout::SyncInput::Pulled(1, *node, pulled_rows(rows, stamp(1), 9)));
        }
        sync.on(layout::SyncInput::Copied(Vec::new()));
    });
    let text = forged_report_of(vec![header(1, 0), layout_snapshot(), entry], |entries| {
        let SyncEvent::Stepped(_, step) = &mut entries[2].sync().events[2] else {
            panic!("the second reply completes the page");
        };
        *step = SyncStep::Raise(stamp(1));
    });
    assert_contains(&text, &["expected  copy 1 rows", "recorded  raise the purge watermark"]);
}
