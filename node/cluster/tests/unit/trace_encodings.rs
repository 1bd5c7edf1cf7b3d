//! Round trips of trace records.

use proptest::prelude::{any, prop_assert, prop_assert_eq, proptest};
use serde::de::DeserializeOwned;
use trellis_cluster::trace::Recorder;
use trellis_spec::flaw::Sound;
use trellis_spec::gate::GateState;
use trellis_spec::layout::{Knowledge, LayoutMark, Member, Partition, initial};
use trellis_spec::peer::StoredRow;
use trellis_spec::quorum::NodeId;
use trellis_spec::register::{Cell, Reply, Request, Served, Value};
use trellis_spec::row::{Blob, Row};
use trellis_spec::stamp::Stamp;
use trellis_spec::trace::{self, FencingInput, Record, Replacement, RowCommit, RowContext, ValueRef};
use trellis_strategies::any_value;

fn recorder() -> std::sync::Arc<Recorder> {
    Recorder::new(NodeId(1), 7, usize::MAX, 100)
}

/// Splits off the first frame, and returns its contents and the remaining frames.
fn split(frames: &[u8]) -> Option<(&[u8], &[u8])> {
    let (length, rest) = frames.split_first_chunk()?;
    rest.split_at_checked(u32::from_le_bytes(*length) as usize)
}

fn read<T: DeserializeOwned>(bytes: &[u8]) -> (T, &[u8]) {
    postcard::take_from_bytes(bytes).unwrap()
}

/// The context of a request that passes epoch fencing.
fn row_context() -> RowContext<'static> {
    let member = Member::storage([1; 32], [1; 16], "zone".to_owned(), 1 << 40);
    let (me, partition) = (member.id, Partition(0));
    let knowledge = Knowledge::of(initial(vec![member], 1, 2).unwrap());
    let (fencing_state, view) = (knowledge.fencing_state(me, partition), knowledge.view(partition));
    RowContext {
        admitted: fencing_state.admit::<Sound>(partition, view).unwrap(),
        shown: FencingInput {
            known_at: 0,
            footing: fencing_state,
            asked: view,
            newest: LayoutMark(9),
            opened: None,
        },
        key: b"key",
        gate_key: None,
        now_us: 1,
        skew_us: 2,
    }
}

/// A trace omits inline bodies, but records whether they were present.
fn without_body(row: &Row) -> Option<Row> {
    let mut head = row.head();
    if row.is_whole() && !head.is_whole() {
        head.attach(Blob::from(&[][..]));
    }
    Some(head)
}

proptest! {
    #[test]
    fn records_round_trip(records in any_value::<Vec<Record>>(), cut in any::<usize>()) {
        let recorder = recorder();
        records.iter().for_each(|record| recorder.record(record));
        let frames = recorder.take();
        let mut rest = &frames[..];
        for record in &records {
            let (frame, remaining) = split(rest).unwrap();
            prop_assert_eq!(read::<Record>(frame), (record.clone(), &[][..]));
            let torn = postcard::take_from_bytes::<Record>(&frame[..cut % frame.len()]);
            prop_assert!(torn.is_err(), "a truncated record was decoded: {:?}", torn);
            rest = remaining;
        }
        prop_assert!(rest.is_empty());
    }

    /// A step is encoded from borrowed rows, with different types than those that decode it.
    #[test]
    fn step_round_trips_with_its_rows(
        (cell, request) in any_value::<(Cell<Row>, Request<Row>)>(),
        (reply, changed) in any_value::<(Reply<Row>, Option<Cell<Row>>)>(),
        floor in any_value::<Stamp>(),
    ) {
        let (recorder, context) = (recorder(), row_context());
        let stored = StoredRow { cell, floor, gate: GateState::default() };
        let served = Served { reply, changed };
        drop(recorder.start_step(context, &stored, &request, &served));
        let frames = recorder.take();
        let (frame, remaining) = split(&frames).unwrap();
        let (Record::Row(step), commit) = read::<Record>(frame) else {
            panic!("the record is not a step")
        };
        let replacement = served.changed.as_ref().map_or(Replacement::AsItWas, |_| Replacement::NotTaken);
        prop_assert_eq!(read(commit), (RowCommit { kept: replacement, durable: 0 }, &[][..]));
        prop_assert!(remaining.is_empty());
        prop_assert_eq!((&step.key[..], step.shown, step.floor), (context.key, context.shown, floor));
        let recorded = &mut |reference: &ValueRef| step.values.get(*reference);
        let original = &mut without_body;
        prop_assert_eq!(trace::cell(&step.cell, recorded), trace::cell(&stored.cell, original));
        prop_assert_eq!(trace::request(&step.request, recorded), trace::request(&request, original));
        prop_assert_eq!(trace::reply(&step.reply, recorded), trace::reply(&served.reply, original));
        let changed = served.changed.as_ref().map(|changed| trace::cell(changed, original));
        prop_assert_eq!(step.changed.as_ref().map(|changed| trace::cell(changed, recorded)), changed);
    }
}
