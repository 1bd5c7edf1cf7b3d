//! Tests of `replica::cells`.

use std::sync::Arc;

use proptest::prelude::{any, prop_assert_eq, proptest};
use trellis_cluster::common::keyspace::{PREFIX_BYTES, PartitionEpoch, epoch_of, physical};
use trellis_cluster::replica::cells::Cells;
use trellis_env::simulation::Simulation;
use trellis_env::tags::table::HEADS;
use trellis_spec::layout::{LayoutVersion, Partition};
use trellis_spec::register::{Accepted, Cell, Content, Fetch};
use trellis_spec::row::RowKey;
use trellis_spec::stamp::Stamp;
use trellis_spec::tombstone::Periods;
use trellis_storage::{Change, Flush, MemoryDisk, MemoryRows, Rows, SpaceClass};

proptest! {
    #[test]
    fn physical_keys_encode_their_epoch_and_sort_by_it(rows in any::<[(u16, u64, Vec<u8>); 2]>()) {
        let rows = rows.map(|(partition, entered, key)| {
            let partition = Partition(partition);
            let entered = LayoutVersion(entered);
            (PartitionEpoch { partition, entered }, key)
        });
        let [first, second] = rows.each_ref().map(|(epoch, key)| physical(HEADS, *epoch, key));
        prop_assert_eq!((epoch_of(&first), &first[PREFIX_BYTES..]), (Some(rows[0].0), &rows[0].1[..]));
        prop_assert_eq!(first.cmp(&second), rows[0].cmp(&rows[1]));
    }
}

#[test]
fn crash_leaves_either_the_tombstone_or_its_purge_watermark() {
    Simulation::run(1, |simulation| async move {
        let env = simulation.node("node").env();
        let epoch = |entered| PartitionEpoch { partition: Partition(7), entered: LayoutVersion(entered) };
        let tombstone = |time| Cell {
            promised: Stamp::new(time, 1),
            accepted: Some(Accepted::anonymous(Stamp::new(time, 1), Content::Tombstone)),
        };
        let keys: Vec<RowKey> = (0..4_u8).map(|number| vec![b'o', number]).collect();
        for purged in 0..=keys.len() {
            let disk = MemoryDisk::new();
            let open = || Arc::new(MemoryRows::open(&disk, env.clone(), Flush::ByHand).unwrap().0);
            let rows = open();
            let cells = Cells::new(rows.clone(), Periods::of_age(0));
            for (time, key) in (1..).zip(&keys) {
                let empty = Cell::default();
                let mut rows = cells.lock(epoch(3).partition);
                rows.replace(epoch(3), key, &empty, tombstone(time), SpaceClass::New).unwrap();
            }
            rows.flush();
            for (time, key) in (1..).zip(&keys) {
                let mut locked = cells.lock(epoch(3).partition);
                locked.purge(epoch(3), &[key], Stamp::new(time, 1)).unwrap();
                if time == purged as u64 {
                    rows.flush();
                }
            }
            disk.crash();
            let rows = open();
            let cells = Cells::new(rows.clone(), Periods::of_age(0));
            let watermark = cells.watermark(epoch(3)).unwrap().value.unwrap_or_default();
            assert_eq!(watermark.time, purged as u64);
            for (number, key) in keys.iter().enumerate() {
                let cell = cells.load(epoch(3), key, Fetch::Full).unwrap().value;
                assert_eq!(cell.accepted.is_none(), number < purged, "{purged}");
            }
            assert_eq!(cells.watermark(epoch(4)).unwrap().value, None, "a new epoch has no purge watermark");
            // An epoch that contains only a purge watermark is also found, and its keys are listed for clearing.
            assert_eq!(cells.next_epoch(epoch(0)).unwrap(), Some(epoch(3)));
            for keys in cells.remaining_keys(epoch(3), 100) {
                let batch = keys.unwrap().into_iter().map(|key| (key, Change::Remove)).collect();
                rows.apply(batch).unwrap();
            }
            assert_eq!(cells.next_epoch(epoch(0)).unwrap(), None);
        }
    });
}
