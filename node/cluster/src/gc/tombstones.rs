//! Tombstone GC of one node: removes the tombstones of what was deleted long ago.
//!
//! Round after round it walks over the rows that this node holds, and asks all replicas of those that are old tombstones
//! what they hold. What all of them hold, or have forgotten already, goes: the others are told first, and this node
//! forgets it last, so that it goes on asking until everybody has heard. Who may forget what is decided by
//! [`trellis_spec::tombstone`], at each replica for itself; all else here only chooses what to ask about.
//!
//! Some rows have to be made ready first. A tombstone that some replica does not have is brought to it, whether it missed
//! the deletion or has forgotten it already, for an order that others did not hear. A row that is nothing but an old promise,
//! or a tombstone under one, is settled, which makes it a young tombstone.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use trellis_env::boxed;
use trellis_env::seeded::NodeRules;
use trellis_link::Lane;
use trellis_spec::layout::Partition;
use trellis_spec::peer::{Answer, Call};
use trellis_spec::quorum::NodeId;
use trellis_spec::register::{Cell, SettleOutcome};
use trellis_spec::row::{FORGETTABLE, Row, RowKey, successor};
use trellis_spec::shard::{Fence, position};
use trellis_spec::stamp::Stamp;
use trellis_spec::tombstone::{deleted, is_unsettled};
use trellis_spec::trace::JudgedRow;

use super::items;
use crate::common::amount::Amount;
use crate::common::keyspace::{CellsError, PartitionEpoch};
use crate::coordinator::quorum::poll::Told;
use crate::coordinator::quorum::watched;
use crate::coordinator::routing::place::{Place, Spread};
use crate::coordinator::{Contention, Coordinator};
use crate::inventory::workers::Worker;
use crate::replica::floors::ROWS_AT_A_TIME;

/// A tombstone is asked about by one replica when its time has come, and by each of the others this part of its age
/// later, if it is still there then.
const TURN_PART: u64 = 8;
/// Rounds within the age at which tombstones are forgotten.
const ROUNDS: u64 = 16;
/// The shortest pause between two rounds, however short that age is.
const ROUND_LEAST: Duration = Duration::from_secs(1);
/// The longest.
const ROUND_MOST: Duration = Duration::from_secs(3600);

/// What a round did.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub struct Forgot {
    /// Tombstones that are gone at every replica.
    pub tombstones: u64,
    /// Tombstones that were brought to a replica that did not have them.
    pub brought: u64,
    /// Rows that were settled.
    pub settled: u64,
}

/// Is there more to be done in a partition that cannot be done now?
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Left {
    Nothing,
    /// Some replica does not answer, or the partition moves.
    Something,
}

/// What is old in a stretch of rows.
#[derive(Debug, Default)]
struct Old {
    tombstones: Vec<(RowKey, Stamp)>,
    /// To be settled above these stamps.
    unsettled: Vec<(RowKey, Stamp)>,
}

/// See the module.
pub struct TombstoneGc {
    coordinator: Arc<Coordinator>,
    forgot: Forgot,
}

impl TombstoneGc {
    /// That of the coordinator's node.
    pub fn new(coordinator: Arc<Coordinator>) -> Self {
        TombstoneGc {
            coordinator,
            forgot: Forgot::default(),
        }
    }

    /// Goes round after round forever.
    pub async fn run(self) {
        self.run_reporting(|_| {}).await;
    }

    /// Like [`TombstoneGc::run`], and passes the result of each round to `report`.
    pub async fn run_reporting(mut self, report: impl Fn(Forgot)) {
        loop {
            let pause = self.pause();
            self.coordinator.env.clock.sleep(pause).await;
            self.coordinator.pause_until_reconciled(Worker::TombstoneGc).await;
            let forgot = self.round().await;
            report(forgot);
            if forgot != Forgot::default() {
                tracing::info!(?forgot, "purged old tombstones");
            }
        }
    }

    /// How long it rests between two rounds.
    pub fn pause(&self) -> Duration {
        let age = Duration::from_secs(self.coordinator.limits.tombstone_age_s);
        Duration::from_secs(age.as_secs() / ROUNDS).clamp(ROUND_LEAST, ROUND_MOST)
    }

    /// One round; what it did, also when it ended early.
    #[boxed]
    pub async fn round(&mut self) -> Forgot {
        self.forgot = Forgot::default();
        let coordinator = self.coordinator.clone();
        let (workers, env) = (&coordinator.replica.repairs().workers, &coordinator.env);
        if !coordinator.may_expire(Worker::TombstoneGc).await {
            return self.forgot;
        }
        let mine = self.coordinator.replica.partitions_of_rows();
        workers.begin(env, Worker::TombstoneGc, mine.len() as u64);
        let mut waiting = 0_u64;
        for partition in mine.into_iter().take_while(|_| coordinator.allows_deletion()) {
            let before_ms = self.until_us(partition) / 1000;
            if let Err(error) = items::collect(&coordinator, partition, before_ms, &mut self.forgot.tombstones).await {
                tracing::debug!(?partition, %error, "cannot purge deleted K2V items; this will be retried");
            }
            match self.walk(partition).await {
                Ok(Left::Nothing) => {}
                Ok(Left::Something) => waiting += 1,
                Err(error) => {
                    tracing::warn!(?partition, %error, "cannot scan a partition for old tombstones");
                    workers.failed(env, Worker::TombstoneGc, &error);
                    waiting += 1;
                }
            }
            workers.step(Worker::TombstoneGc);
        }
        let rows = self.forgot.tombstones;
        workers.did(
            Worker::TombstoneGc,
            Amount {
                rows,
                ..Amount::default()
            },
        );
        match waiting {
            0 => workers.end(env, Worker::TombstoneGc),
            _ => {
                let why = format!(
                    "cannot purge tombstones in {waiting} partitions: a replica does not respond, or a layout change \
                     is in progress"
                );
                workers.pause(env, Worker::TombstoneGc, why);
            }
        }
        self.forgot
    }

    async fn walk(&mut self, partition: Partition) -> Result<Left, CellsError> {
        let place = self.coordinator.place_of(partition, Spread::Majorities);
        let members = place.sets.members();
        let away = self
            .coordinator
            .replica
            .repairs()
            .contact
            .away(|node| members.contains(&node));
        let is_moving = place.view.lo < place.view.hi;
        if is_moving || !away.is_empty() {
            return Ok(Left::Something);
        }
        let Some(epoch) = self.coordinator.replica.epoch(partition) else {
            return Ok(Left::Nothing);
        };
        for table in FORGETTABLE {
            if self.walk_table(&place, epoch, table).await? == Left::Something {
                return Ok(Left::Something);
            }
        }
        Ok(Left::Nothing)
    }

    #[boxed]
    async fn walk_table(&mut self, place: &Place, epoch: PartitionEpoch, table: &[u8]) -> Result<Left, CellsError> {
        let coordinator = self.coordinator.clone();
        let max_bytes = coordinator.limits.scan_max_bytes;
        let end = successor(table).expect("a table's letter is below 0xff");
        let mut from = table.to_vec();
        loop {
            coordinator.rest(1).await;
            let cells = coordinator.replica.cells();
            let range = cells.scan_intact(epoch, &from, &end, ROWS_AT_A_TIME, max_bytes)?;
            let old = Old::of(range.cells, self.until_us(place.partition));
            if self.forget(place, old).await == Left::Something {
                return Ok(Left::Something);
            }
            match range.bound {
                Some(bound) => from = bound,
                None => return Ok(Left::Nothing),
            }
        }
    }

    /// What is older than this is old enough for this node to ask about. Replicas take turns, so that as a rule one of them
    /// asks.
    fn until_us(&self, partition: Partition) -> u64 {
        let known = self.coordinator.layouts().now();
        let newest = known.peer.knowledge.newest();
        let replicas = newest.map_or_else(Vec::new, |newest| newest.replicas(partition));
        let place = replicas.iter().position(|node| *node == known.peer.me).unwrap_or(0);
        let turn = (place + usize::from(partition.0)) % replicas.len().max(1);
        let age_us = self.coordinator.limits.tombstone_age_us();
        let wait_us = age_us.saturating_add(age_us / TURN_PART * turn as u64);
        self.coordinator.due_us().saturating_sub(wait_us)
    }

    async fn forget(&mut self, place: &Place, old: Old) -> Left {
        let Old { tombstones, unsettled } = old;
        for (fence, tombstones) in self.by_fence(place.partition, tombstones) {
            let fenced = fence.map(|fence| place.clone().with_header(fence.into()));
            if self.purge(fenced.as_ref().unwrap_or(place), tombstones).await == Left::Something {
                return Left::Something;
            }
        }
        for (key, above) in unsettled {
            self.coordinator.rest(1).await;
            self.settle(place, &key, above).await;
        }
        Left::Nothing
    }

    /// Groups tombstones by the fence that their requests must carry, and omits those of ranges that are moving or have left.
    fn by_fence(
        &self,
        partition: Partition,
        tombstones: Vec<(RowKey, Stamp)>,
    ) -> BTreeMap<Option<Fence>, Vec<(RowKey, Stamp)>> {
        let mut groups: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for (key, tombstone) in tombstones {
            let fence = self.coordinator.local_fence(partition, &key);
            let allows_purge = |fence: &Fence| fence.allows_purge::<NodeRules>(fence.version, &position(&key));
            if fence.as_ref().is_none_or(allows_purge) {
                groups.entry(fence).or_default().push((key, tombstone));
            }
        }
        groups
    }

    /// Asks everybody about tombstones, and has those forgotten that may be.
    async fn purge(&mut self, place: &Place, tombstones: Vec<(RowKey, Stamp)>) -> Left {
        self.coordinator.rest(1).await;
        let members = place.sets.members();
        let keys = tombstones.iter().map(|(key, _)| key.clone()).collect();
        let mut reported = BTreeMap::new();
        for (node, answer) in self.ask(place, &members, &Call::Report(keys)).await {
            if let Answer::Reported(held) = answer
                && held.len() == tombstones.len()
            {
                reported.insert(node, held);
            }
        }
        let all_told = reported.len() == members.len();
        let judged = tombstones.into_iter().enumerate().map(|(index, (key, tombstone))| {
            let reports = reported.iter().map(|(node, held)| (*node, held[index]));
            JudgedRow::judge::<NodeRules>(&place.sets, key, tombstone, reports.collect())
        });
        let judged: Vec<JudgedRow> = judged.collect();
        watched::judged(self.coordinator.replica.recorder(), place, &judged);
        let (going, lacking): (Vec<JudgedRow>, Vec<JudgedRow>) = judged.into_iter().partition(|row| row.goes);
        let going = going.into_iter().map(|row| (row.key, row.tombstone)).collect();
        let left = self.order(place, going).await;
        if !all_told || left == Left::Something {
            return Left::Something;
        }
        for row in lacking {
            self.bring(place, &row.key).await;
        }
        Left::Nothing
    }

    /// Has tombstones forgotten that everybody holds: by all others of the newest layout, then here.
    async fn order(&mut self, place: &Place, going: Vec<(RowKey, Stamp)>) -> Left {
        if going.is_empty() {
            return Left::Nothing;
        }
        let me = self.coordinator.me();
        let known = self.coordinator.layouts().now();
        let newest = known.peer.knowledge.newest();
        let mut others = newest.map_or_else(Vec::new, |newest| newest.replicas(place.partition));
        others.retain(|node| *node != me);
        let order = Call::Forget(going);
        let heard = self.ask(place, &others, &order).await;
        let has_heard = |node: &NodeId| matches!(heard.get(node), Some(Answer::Forgotten(_)));
        if !others.iter().all(has_heard) {
            return Left::Something;
        }
        match self.ask(place, &[me], &order).await.remove(&me) {
            Some(Answer::Forgotten(count)) => {
                self.forgot.tombstones += u64::from(count);
                Left::Nothing
            }
            Some(_) | None => Left::Something,
        }
    }

    /// What those of the nodes said who answered in time.
    async fn ask(&self, place: &Place, nodes: &[NodeId], call: &Call) -> Told<Answer> {
        let asked = nodes.iter().map(|node| (*node, call.clone()));
        let limit = Duration::from_millis(self.coordinator.limits.request_deadline_ms);
        let coordinator = &self.coordinator;
        coordinator.poll(place, Lane::Bulk, asked, limit, Some, |_| false).await
    }

    /// Some replica does not have a tombstone: it is brought there, if nothing is newer.
    async fn bring(&mut self, place: &Place, key: &RowKey) {
        self.coordinator.rest(1).await;
        let brought = self.coordinator.bring_to_all(place.partition, key).await;
        self.forgot.brought += u64::from(brought.is_ok());
    }

    async fn settle(&mut self, place: &Place, key: &RowKey, above: Stamp) {
        let (place, key) = self.coordinator.place_stored(place.partition, key, Spread::Majorities);
        let settling = self.coordinator.settle(place, &key, above, Contention::GivesWay);
        let is_settled = matches!(settling.await, SettleOutcome::Settled(_));
        self.forgot.settled += u64::from(is_settled);
    }
}

impl Old {
    /// What is not younger than this, of some rows.
    fn of(cells: Vec<(RowKey, Cell<Row>)>, until_us: u64) -> Self {
        let mut old = Old::default();
        let is_old = |(_, stamp): &(RowKey, Stamp)| stamp.time <= until_us;
        for (key, cell) in cells {
            if is_unsettled(&cell) {
                old.unsettled.extend(Some((key, cell.promised)).filter(is_old));
            } else if let Some(tombstone) = deleted(&cell) {
                old.tombstones.extend(Some((key, tombstone)).filter(is_old));
            }
        }
        old
    }
}
