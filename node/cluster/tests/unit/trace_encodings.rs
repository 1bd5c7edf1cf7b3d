//! What is recorded is read again as it was told.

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
use trellis_spec::trace::{self, Aftermath, Circumstances, Mention, Record, Replacement, Shown};
use trellis_strategies::any_value;

fn recorder() -> std::sync::Arc<Recorder> {
    Recorder::new(NodeId(1), 7, usize::MAX, 100)
}

/// What is in the next frame, and the frames behind it.
fn split(frames: &[u8]) -> Option<(&[u8], &[u8])> {
    let (length, rest) = frames.split_first_chunk()?;
    rest.split_at_checked(u32::from_le_bytes(*length) as usize)
}

fn read<T: DeserializeOwned>(bytes: &[u8]) -> (T, &[u8]) {
    postcard::take_from_bytes(bytes).unwrap()
}

/// Epoch fencing that lets a request pass, and what it was shown.
fn circumstances() -> Circumstances<'static> {
    let member = Member::storage([1; 32], [1; 16], "zone".to_owned(), 1 << 40);
    let (me, partition) = (member.id, Partition(0));
    let knowledge = Knowledge::of(initial(vec![member], 1, 2).unwrap());
    let (footing, asked) = (knowledge.footing(me, partition), knowledge.view(partition));
    Circumstances {
        admitted: footing.admit::<Sound>(partition, asked).unwrap(),
        shown: Shown {
            known_at: 0,
            footing,
            asked,
            newest: LayoutMark(9),
            opened: None,
        },
        key: b"key",
        gate_key: None,
        now_us: 1,
        skew_us: 2,
    }
}

/// A trace keeps no inline bodies, and knows whether they were there.
fn without_body(row: &Row) -> Option<Row> {
    let mut kept = row.head();
    if row.is_whole() && !kept.is_whole() {
        kept.attach(Blob::from(&[][..]));
    }
    Some(kept)
}

proptest! {
    #[test]
    fn records_come_back(records in any_value::<Vec<Record>>(), cut in any::<usize>()) {
        let recorder = recorder();
        records.iter().for_each(|record| recorder.record(record));
        let frames = recorder.take();
        let mut rest = &frames[..];
        for record in &records {
            let (frame, behind) = split(rest).unwrap();
            prop_assert_eq!(read::<Record>(frame), (record.clone(), &[][..]));
            let torn = postcard::take_from_bytes::<Record>(&frame[..cut % frame.len()]);
            prop_assert!(torn.is_err(), "read from the beginning alone: {:?}", torn);
            rest = behind;
        }
        prop_assert!(rest.is_empty());
    }

    /// It is written while rows are borrowed, in other types than it is read.
    #[test]
    fn a_step_comes_back_with_the_rows_that_it_was_about(
        (cell, request) in any_value::<(Cell<Row>, Request<Row>)>(),
        (reply, changed) in any_value::<(Reply<Row>, Option<Cell<Row>>)>(),
        floor in any_value::<Stamp>(),
    ) {
        let (recorder, at) = (recorder(), circumstances());
        let stored = StoredRow { cell, floor, gate: GateState::default() };
        let served = Served { reply, changed };
        drop(recorder.stepped(at, &stored, &request, &served));
        let frames = recorder.take();
        let (frame, behind) = split(&frames).unwrap();
        let (Record::Row(step), aftermath) = read::<Record>(frame) else {
            panic!("a step is recorded as such")
        };
        let kept = served.changed.as_ref().map_or(Replacement::AsItWas, |_| Replacement::NotTaken);
        prop_assert_eq!(read(aftermath), (Aftermath { kept, durable: 0 }, &[][..]));
        prop_assert!(behind.is_empty());
        prop_assert_eq!((&step.key[..], step.shown, step.floor), (at.key, at.shown, floor));
        let told = &mut |mention: &Mention| step.values.get(*mention);
        let was = &mut without_body;
        prop_assert_eq!(trace::cell(&step.cell, told), trace::cell(&stored.cell, was));
        prop_assert_eq!(trace::request(&step.request, told), trace::request(&request, was));
        prop_assert_eq!(trace::reply(&step.reply, told), trace::reply(&served.reply, was));
        let changed = served.changed.as_ref().map(|changed| trace::cell(changed, was));
        prop_assert_eq!(step.changed.as_ref().map(|changed| trace::cell(changed, told)), changed);
    }
}
