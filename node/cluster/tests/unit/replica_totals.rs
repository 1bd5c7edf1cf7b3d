//! Tests of `replica::cells::totals`.

use std::sync::Arc;

use trellis_cluster::common::keyspace::PartitionEpoch;
use trellis_cluster::common::running_total::ScanProgress;
use trellis_cluster::replica::cells::Cells;
use trellis_cluster::replica::cells::totals::RowSum;
use trellis_env::Env;
use trellis_env::seeded::NodeRules;
use trellis_env::simulation::Simulation;
use trellis_spec::digest::comparison::DigestScope;
use trellis_spec::digest::leaves::Tree;
use trellis_spec::layout::{LayoutVersion, Partition};
use trellis_spec::quorum::NodeId;
use trellis_spec::register::{Accepted, Cell, Content, Copied, Fetch, OpId};
use trellis_spec::row::{BucketId, BucketName, Row, RowKey};
use trellis_spec::stamp::Stamp;
use trellis_spec::tombstone::Periods;
use trellis_storage::{Change, Flush, MemoryDisk, MemoryRows, Rows, SpaceClass};

const EPOCH: PartitionEpoch = PartitionEpoch { partition: Partition(7), entered: LayoutVersion(3) };
const ME: NodeId = NodeId(5);
const AGE_US: u64 = 4_000;

/// One node's rows, and random operations on them.
struct Fixture {
    env: Env,
    disk: MemoryDisk,
    rows: Arc<MemoryRows>,
    cells: Cells,
    now_us: u64,
    seed: u64,
}

fn open(env: &Env, disk: &MemoryDisk) -> (Arc<MemoryRows>, Cells) {
    let (rows, _) = MemoryRows::open(disk, env.clone(), Flush::ByHand).unwrap();
    let rows = Arc::new(rows);
    (rows.clone(), Cells::new(rows, Periods::of_age(AGE_US)))
}

impl Fixture {
    fn new(env: Env, seed: u64) -> Self {
        let disk = MemoryDisk::new();
        let (rows, cells) = open(&env, &disk);
        let now_us = 1_000_000;
        Fixture { env, disk, rows, cells, now_us, seed }
    }

    fn random_below(&self, below: u64) -> u64 {
        self.env.random_u64() % below
    }

    fn key(&self) -> RowKey {
        format!("row {:03}", self.random_below(350)).into_bytes()
    }

    fn cell(&self, key: &[u8]) -> Cell<Row> {
        self.cells.load(EPOCH, key, Fetch::Metadata).unwrap().value
    }

    fn value(&self) -> Accepted<Row> {
        let bucket = BucketId([7; 16]);
        let content = match self.random_below(3) {
            0 => Content::Tombstone,
            _ => Content::Value(Row::Name(BucketName { bucket })),
        };
        Accepted {
            ballot: Stamp::new(self.now_us - self.random_below(2 * AGE_US), 1),
            op: OpId(self.env.random_id()),
            base: None,
            content,
        }
    }

    fn replace(&self, key: &[u8], before: &Cell<Row>, after: Cell<Row>) {
        let mut rows = self.cells.lock(EPOCH.partition);
        rows.replace(EPOCH, key, before, after, SpaceClass::New).unwrap();
    }

    /// Performs a random operation, or injects a crash.
    fn step(&mut self) {
        let key = self.key();
        let before = self.cell(&key);
        match self.random_below(100) {
            0..50 => {
                let mut after = before.clone();
                after.accepted = Some(self.value());
                self.replace(&key, &before, after);
            }
            50..60 => {
                let mut after = before.clone();
                after.promised = Stamp::new(self.now_us, 2);
                self.replace(&key, &before, after);
            }
            60..70 => {
                if let Copied::Taken(changed) = before.copy::<NodeRules>(&self.value()) {
                    self.replace(&key, &before, changed);
                }
            }
            70..78 => {
                let mut rows = self.cells.lock(EPOCH.partition);
                rows.purge(EPOCH, &[&key, &self.key(), &key], Stamp::ZERO).unwrap();
            }
            78..96 => {
                let progress = self.cells.lock(EPOCH.partition).advance_scan(EPOCH, self.now_us).unwrap();
                assert_ne!(progress, ScanProgress::Mismatch, "seed {}", self.seed);
            }
            96..98 => self.now_us += AGE_US / 7,
            98 => self.rows.flush(),
            _ if self.random_below(4) > 0 => {
                self.disk.cut_power(self.env.random_u64());
                (self.rows, self.cells) = open(&self.env, &self.disk);
            }
            _ => self.clear(),
        }
    }

    /// Removes the epoch as a handover does.
    fn clear(&self) {
        self.cells.lock(EPOCH.partition).discard_cached_state(EPOCH);
        for keys in self.cells.remaining_keys(EPOCH, 100_000) {
            let batch = keys.unwrap().into_iter().map(|key| (key, Change::Remove)).collect();
            self.rows.apply(batch).unwrap();
        }
    }

    fn since_us(&self) -> u64 {
        self.cells.periods.compared_since(self.now_us)
    }

    /// The digest scopes of anti-entropy repair and of syncs.
    fn scopes(&self) -> [DigestScope; 2] {
        let tombstones_since_us = self.since_us();
        [DigestScope::Values { tombstones_since_us }, DigestScope::Everything]
    }

    fn running_sums(&self) -> Option<[RowSum; 2]> {
        let mut rows = self.cells.lock(EPOCH.partition);
        let [values, everything] = self.scopes().map(|scope| rows.sum(EPOCH, scope, ME, self.now_us));
        Some([values?.value, everything?.value])
    }

    /// Recomputes both digests from a full scan.
    fn scanned_sums(&self) -> [RowSum; 2] {
        let range = self.cells.scan(EPOCH, b"", None, 1_000, usize::MAX).unwrap().value;
        let mut sums = <[RowSum; 2]>::default();
        let mut unsettled = Tree::default();
        for (key, cell) in range.cells {
            let is_compared =
                |accepted: &Accepted<Row>| accepted.content.live().is_some() || accepted.ballot.time >= self.since_us();
            if cell.has_open_promise() {
                unsettled.add(&key, &[]);
            }
            let Some(accepted) = cell.accepted else { continue };
            sums[1].add(&key, &accepted);
            if is_compared(&accepted) {
                sums[0].add(&key, &accepted);
            }
        }
        sums[1].tree.salt_leaves(&unsettled, ME);
        sums
    }
}

#[test]
fn incremental_digests_match_a_full_scan_after_any_operations() {
    let mut compared = 0;
    for seed in 0..8 {
        compared += Simulation::run(seed, |simulation| async move {
            let mut fixture = Fixture::new(simulation.node("node").env(), seed);
            let mut compared = 0;
            for step in 0..1_000 {
                fixture.step();
                if let Some(running_sums) = fixture.running_sums() {
                    assert_eq!(running_sums, fixture.scanned_sums(), "seed {seed}, step {step}");
                    compared += 1;
                }
            }
            compared
        });
    }
    assert!(compared > 4_000, "{compared}");
}

#[test]
fn rescan_detects_a_lost_row() {
    Simulation::run(1, |simulation| async move {
        let fixture = Fixture::new(simulation.node("node").env(), 1);
        for number in 0..250 {
            let after = Cell { promised: Stamp::ZERO, accepted: Some(fixture.value()) };
            fixture.replace(format!("row {number:03}").as_bytes(), &Cell::default(), after);
        }
        let scan_all = |cells: &Cells| {
            let step = || cells.lock(EPOCH.partition).advance_scan(EPOCH, fixture.now_us).unwrap();
            std::iter::repeat_with(step).find(|progress| *progress != ScanProgress::More)
        };
        assert_eq!([scan_all(&fixture.cells), scan_all(&fixture.cells)], [Some(ScanProgress::Finished); 2]);
        // A second `Cells` changes the rows, bypassing the lock and the cached digests.
        let other = Cells::new(fixture.rows.clone(), fixture.cells.periods);
        let mut keys = (0..250).map(|number| format!("row {number:03}").into_bytes());
        let is_live =
            |key: &RowKey| fixture.cell(key).accepted.is_some_and(|accepted| accepted.content.live().is_some());
        let removed_key = keys.find(is_live).unwrap();
        other.lock(EPOCH.partition).purge(EPOCH, &[&removed_key], Stamp::ZERO).unwrap();
        assert_eq!(scan_all(&fixture.cells), Some(ScanProgress::Mismatch));
        assert_eq!(fixture.running_sums().unwrap(), fixture.scanned_sums());
        assert_eq!(scan_all(&fixture.cells), Some(ScanProgress::Finished));
    });
}
