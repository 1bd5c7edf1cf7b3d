//! Round trips of trace records.

use std::collections::BTreeSet;

use proptest::prelude::{any, prop_assert, prop_assert_eq, proptest};
use serde::de::DeserializeOwned;
use trellis_cluster::trace::Recorder;
use trellis_spec::quorum::NodeId;
use trellis_spec::row::{BucketId, VersionedKey};
use trellis_spec::stamp::Stamp;
use trellis_spec::trace::{Record, ReplicaRecord};
use trellis_spec::version::{RowId, VersionId};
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

#[test]
fn rows_of_one_key_are_sampled_together() {
    let recorder = Recorder::new(NodeId(1), 7, usize::MAX, 50);
    let stamped = VersionId::Stamped(Stamp::new(3, 1));
    let rows = [RowId::Current, RowId::Version(VersionId::Null), RowId::Version(stamped)];
    let traced_rows = |number: u8| {
        let key = VersionedKey { bucket: BucketId([1; 16]), shard: 0, key: vec![b'k', 0, number] };
        rows.iter().filter(|row| recorder.is_traced(&key.row(**row).key)).count()
    };
    assert_eq!((0..50).map(traced_rows).collect::<BTreeSet<_>>(), [0, 3].into());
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

    #[test]
    fn step_round_trips_after_its_tag(mut record in any_value::<ReplicaRecord>()) {
        let recorder = recorder();
        record.commit.durable = 0;
        drop(recorder.start_step(record.clone()));
        let frames = recorder.take();
        let (frame, remaining) = split(&frames).unwrap();
        prop_assert_eq!(read(frame), ((ReplicaRecord::TAG, record), &[][..]));
        prop_assert!(remaining.is_empty());
    }
}
