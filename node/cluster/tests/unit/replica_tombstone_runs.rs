//! Tests of `replica::rows::tombstone_runs`.

use std::sync::Arc;

use trellis_cluster::common::keyspace::PartitionEpoch;
use trellis_cluster::replica::cells::Cells;
use trellis_cluster::replica::rows::tombstone_runs::CachedRun;
use trellis_env::simulation::Simulation;
use trellis_spec::layout::Partition;
use trellis_spec::listing::Tombstones;
use trellis_spec::register::{Accepted, Cell, Content, Fetch, OpId};
use trellis_spec::row::{BucketId, BucketName, Row};
use trellis_spec::stamp::Stamp;
use trellis_spec::tombstone::Periods;
use trellis_storage::{Flush, MemoryDisk, MemoryRows, SpaceClass};

const ROWS: u64 = 3000;

#[test]
fn cached_tombstone_ranges_match_the_rows_and_save_scans() {
    Simulation::run(1, |simulation| async move {
        let env = simulation.node("node").env();
        let (rows, _) = MemoryRows::open(&MemoryDisk::new(), env.clone(), Flush::ByHand).unwrap();
        let cells = Cells::new(Arc::new(rows), Periods::of_age(0));
        let epoch = PartitionEpoch::of_blocks(Partition(7));
        let random_below = |below| env.random_u64() % below;
        let lock = || cells.lock(epoch.partition);
        let key = |number: u64| format!("{number:05}").into_bytes();
        let write = |number, content| {
            let before = cells.load(epoch, &key(number), Fetch::Metadata).unwrap().value;
            let ballot = Stamp::new(random_below(1 << 40), 1);
            let op = OpId::default();
            let base = None;
            let accepted = Some(Accepted { ballot, op, base, content });
            let after = Cell { promised: ballot, accepted };
            lock().replace(epoch, &key(number), &before, after, SpaceClass::New).unwrap();
        };
        let steps = |from, to, limit| {
            let mut skipped = CachedRun::default();
            let mut expected = Tombstones::default();
            skipped.end = key(from);
            let mut step = || lock().skip_tombstones(epoch, &mut skipped, &key(to), limit).unwrap();
            let (steps, until) = (1..ROWS).find_map(|steps| Some((steps, step().break_value()?))).unwrap();
            let range = cells.scan(epoch, &key(from), Some(&key(to)), 1 << 20, usize::MAX);
            let mut range = range.unwrap().value.cells.into_iter();
            let end = range.find(|(key, cell)| !expected.try_add(key, cell.accepted.as_ref().unwrap(), limit));
            assert_eq!((skipped.tombstones, until), (expected, end.map(|(key, _)| key)));
            steps
        };
        (0..ROWS).for_each(|number| write(number, Content::Tombstone));
        assert_eq!([steps(0, ROWS, ROWS), steps(0, ROWS, ROWS)], [7, 1]);
        for _ in 0..200 {
            let live = random_below(ROWS);
            let bucket = BucketId([1; 16]);
            write(live, Content::Value(Row::Name(BucketName { bucket })));
            steps(random_below(ROWS / 2), random_below(2 * ROWS), random_below(ROWS));
            write(live, Content::Tombstone);
            lock().purge(epoch, &[&key(random_below(ROWS))], Stamp::ZERO).unwrap();
            steps(random_below(ROWS / 2), random_below(2 * ROWS), random_below(ROWS));
        }
    });
}
