//! Floors and forgotten tombstones at a replica: what [`trellis_spec::tombstone`] decides is done here, on disk.
//!
//! A tombstone is forgotten under the partition's lock, as rows are changed, so that no request meets a row without its
//! tombstone and a floor from before. A reader without the lock reads the floor last.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use trellis_env::seeded::NodeRules;
use trellis_spec::layout::{LayoutVersion, Partition, is_open};
use trellis_spec::peer::Answer;
use trellis_spec::register::{Cell, Fetch, Request};
use trellis_spec::row::{Row, RowKey, is_forgettable};
use trellis_spec::stamp::Stamp;
use trellis_spec::tombstone::{Inward, forgotten, may_forget, report};
use trellis_spec::trace::{ForgottenRow, Grounds, Openness, RaisedFloor, Record, ReportStep};
use trellis_storage::{Position, Versioned};

use super::Replica;
use super::fencing::{Refused, RequestContext};
use crate::common::keyspace::{CellsError, PartitionEpoch};
use crate::layouts::Known;
use crate::peers::standing::Standing;

/// Rows that one message may ask about or order to forget.
pub(crate) const ROWS_AT_A_TIME: usize = 256;
/// Requests of clients do not wait for more.
const ROWS_UNDER_LOCK: usize = 16;

/// How many syncs pull rows of a partition into this node.
#[derive(Debug, Default)]
pub(crate) struct Inflows(Arc<Mutex<BTreeMap<Partition, usize>>>);

/// As long as it lives, rows that were pulled may be on their way into this node.
#[derive(Debug)]
pub(crate) struct Inflow {
    partition: Partition,
    all: Arc<Mutex<BTreeMap<Partition, usize>>>,
}

impl Inflows {
    /// A sync begins to pull.
    pub fn begin(&self, partition: Partition) -> Inflow {
        *locked(&self.0).entry(partition).or_default() += 1;
        Inflow {
            partition,
            all: self.0.clone(),
        }
    }

    fn of(&self, partition: Partition) -> Inward {
        match locked(&self.0).contains_key(&partition) {
            true => Inward::Pulling,
            false => Inward::Quiet,
        }
    }
}

impl Drop for Inflow {
    fn drop(&mut self) {
        let mut all = locked(&self.all);
        if let Some(count) = all.get_mut(&self.partition) {
            *count -= 1;
        }
        all.retain(|_, count| *count > 0);
    }
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    // What a panicking holder left is whole: a number was changed or not.
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Replica {
    /// The floor, where a row holds nothing and somebody looks at it; else it says nothing. No read does. A trace does:
    /// where a row is gone, the floor tells whether it was forgotten or lost.
    pub(super) fn floor_under(
        &self,
        epoch: PartitionEpoch,
        key: &[u8],
        cell: &Cell<Row>,
        request: &Request<Row>,
    ) -> Result<Versioned<Stamp>, CellsError> {
        let is_read = matches!(request, Request::Read(_));
        let is_looked_at = !is_read || self.recorder().is_some_and(|recorder| recorder.wants(key));
        let (mut value, mut written_at) = (Stamp::ZERO, Position::default());
        if cell.accepted.is_none() && is_looked_at {
            match self.cells().floor(epoch) {
                // The answer to a read does not tell of it, nor does it fail for a trace.
                Ok(floor) if is_read => value = floor.value.unwrap_or_default(),
                Err(_) if is_read => {}
                floor => {
                    let floor = floor?;
                    (value, written_at) = (floor.value.unwrap_or_default(), floor.written_at);
                }
            }
        }
        Ok(Versioned { value, written_at })
    }

    /// Does this node serve from the rows of a partition's epoch?
    pub(super) fn is_open(&self, known: &Known, epoch: PartitionEpoch) -> Result<bool, CellsError> {
        let Openness { synced, raised } = self.openness(known, epoch)?;
        Ok(is_open::<NodeRules>(epoch.entered, synced, raised))
    }

    /// What tells that.
    pub(super) fn openness(&self, known: &Known, epoch: PartitionEpoch) -> Result<Openness, CellsError> {
        let PartitionEpoch { partition, entered } = epoch;
        let synced = known.synced(partition, known.peer.me);
        // A floor on the epoch, be it zero, was put there by a sync since the node entered.
        let is_raised = synced < entered && self.cells().floor(epoch)?.value.is_some();
        let raised = if is_raised { entered } else { LayoutVersion::default() };
        Ok(Openness { synced, raised })
    }

    /// Has this node entered a partition, and does not know its floor yet?
    pub fn is_entering(&self, partition: Partition) -> bool {
        let known = self.layouts().now();
        let entered = known.peer.knowledge.entered(known.peer.me, partition);
        let is_closed = |entered| {
            let epoch = PartitionEpoch { partition, entered };
            // Who cannot read its floor cannot serve either, and says so.
            self.is_open(&known, epoch).is_ok_and(|is_open| !is_open)
        };
        entered.is_some_and(is_closed)
    }

    /// Whether this node serves the partition of a sync that runs under this view.
    pub(crate) fn has_opened(&self, at: RequestContext) -> Result<bool, Refused> {
        let epoch = PartitionEpoch::of(&self.enter(at)?);
        Ok(self.is_open(&self.layouts().now(), epoch)?)
    }

    /// Raises the floor to what a sync of this node under this view was told. This opens the node, so its gates and fences
    /// must be durable.
    pub(crate) async fn raise_floor(&self, at: RequestContext, floor: Stamp) -> Result<(), Refused> {
        self.cells().ready().await?;
        let position = self.raise_now(at, floor)?;
        self.durable(position).await
    }

    fn raise_now(&self, at: RequestContext, floor: Stamp) -> Result<Position, Refused> {
        let mut rows = self.cells().lock(at.partition);
        let epoch = PartitionEpoch::of(&self.enter(at)?);
        let own = self.cells().floor(epoch)?;
        let is_higher = own.value.is_none_or(|own| own < floor) && floor > Stamp::ZERO;
        if is_higher || !self.is_open(&self.layouts().now(), epoch)? {
            let position = rows.raise(epoch, floor)?;
            self.record_raised(epoch, floor, position);
            return Ok(position);
        }
        Ok(own.written_at)
    }

    /// Says what this node holds of each of these rows. Where it holds nothing its floor may be as high, raised by others of
    /// its rows, and that is no report: a sync that began to pull before the tombstone was there may yet copy what was
    /// deleted, below the floor.
    pub async fn report(&self, at: RequestContext, keys: &[RowKey]) -> Result<Answer, Refused> {
        if keys.len() > ROWS_AT_A_TIME {
            return Ok(Answer::Failed);
        }
        let (mut held, mut position) = (Vec::with_capacity(keys.len()), Position::default());
        for some in keys.chunks(ROWS_UNDER_LOCK) {
            let Some(reported) = self.report_now(at, some)? else {
                return Ok(Answer::Failed);
            };
            held.extend(reported.value);
            position = position.max(reported.written_at);
        }
        // It is a report under this view, and no other.
        self.enter(at)?;
        self.durable(position).await?;
        Ok(Answer::Reported(held))
    }

    /// Nothing where this node may not forget: what it keeps others do not forget either, for it would have to be brought to
    /// them again.
    fn report_now(&self, at: RequestContext, keys: &[RowKey]) -> Result<Option<Versioned<Vec<Stamp>>>, Refused> {
        let _partition = self.cells().lock(at.partition);
        let epoch = PartitionEpoch::of(&self.enter(at)?);
        let Some(grounds) = self.grounds(at) else {
            return Ok(None);
        };
        let (mut value, mut written_at) = (Vec::with_capacity(keys.len()), Position::default());
        for key in keys {
            let cell = self.cells().load(epoch, key, Fetch::Head)?;
            let is_allowed = self.allows_purge(at, epoch, key)?;
            value.push(if is_allowed { report(&cell.value) } else { Stamp::ZERO });
            written_at = written_at.max(cell.written_at);
        }
        self.record_reported(epoch, grounds, keys, &value);
        Ok(Some(Versioned { value, written_at }))
    }

    /// Forgets these tombstones, as far as it may: everybody reported under the view of the request that they can go.
    pub async fn forget(&self, at: RequestContext, tombstones: &[(RowKey, Stamp)]) -> Result<Answer, Refused> {
        self.cells().ready().await?;
        if tombstones.len() > ROWS_AT_A_TIME {
            return Ok(Answer::Failed);
        }
        let (mut count, mut position) = (0, Position::default());
        for some in tombstones.chunks(ROWS_UNDER_LOCK) {
            let (gone, written_at) = self.forget_now(at, some)?;
            (count, position) = (count + gone, position.max(written_at));
        }
        self.durable(position).await?;
        Ok(Answer::Forgotten(count))
    }

    fn forget_now(&self, at: RequestContext, tombstones: &[(RowKey, Stamp)]) -> Result<(u32, Position), Refused> {
        let mut rows = self.cells().lock(at.partition);
        let epoch = PartitionEpoch::of(&self.enter(at)?);
        let Some(grounds) = self.grounds(at) else {
            return Ok((0, Position::default()));
        };
        let mut floor = self.cells().floor(epoch)?.value.unwrap_or_default();
        let mut gone = Vec::new();
        for (key, tombstone) in tombstones {
            let may_go = is_forgettable(key) && self.is_old(*tombstone) && self.allows_purge(at, epoch, key)?;
            let cell = self.cells().load(epoch, key, Fetch::Head)?;
            let raised = forgotten::<Row, NodeRules>(&cell.value, floor, *tombstone);
            if let Some(raised) = raised.filter(|_| may_go) {
                floor = raised;
                gone.push((key, *tombstone));
            }
        }
        if gone.is_empty() {
            return Ok((0, Position::default()));
        }
        let keys: Vec<&RowKey> = gone.iter().map(|(key, _)| *key).collect();
        let position = rows.forget(epoch, &keys, floor)?;
        self.record_forgotten(epoch, grounds, &gone, floor, position);
        Ok((u32::try_from(gone.len()).unwrap_or(u32::MAX), position))
    }

    /// By what right this node may forget what was reported under this view; nothing: it may not.
    fn grounds(&self, at: RequestContext) -> Option<Grounds> {
        // Its idea of what is past would be wrong.
        if self.standing().and_then(Standing::clock_differs_us).is_some() {
            return None;
        }
        let known = self.layouts().now();
        let (me, knowledge) = (known.peer.me, &known.peer.knowledge);
        let grounds = Grounds {
            view: at.view,
            known_at: known.written_at.0,
            syncs: self.inflows.of(at.partition),
        };
        let inward = Inward::of(grounds.syncs, known.synced(at.partition, me), known.newest());
        may_forget::<NodeRules>(knowledge, me, at.partition, at.view, inward).then_some(grounds)
    }

    /// The clock of the node that gave the order may be ahead. A floor near the present or in the future would refuse
    /// what clients write.
    fn is_old(&self, tombstone: Stamp) -> bool {
        let age_us = self.limits.tombstone_age_us();
        tombstone.time.saturating_add(age_us / 2) <= self.dates().due_us
    }

    /// Under the partition's lock, as what follows: so that the trace has them in the order in which rows and floor changed.
    fn record_reported(&self, epoch: PartitionEpoch, grounds: Grounds, keys: &[RowKey], held: &[Stamp]) {
        let Some(recorder) = self.recorder() else { return };
        let all = keys.iter().zip(held);
        let wanted = all.filter(|(key, _)| recorder.wants(key));
        let held: Vec<(RowKey, Stamp)> = wanted.map(|(key, held)| (key.clone(), *held)).collect();
        if !held.is_empty() {
            recorder.record(&Record::Reported(ReportStep {
                partition: epoch.partition,
                entered: epoch.entered,
                grounds,
                held,
            }));
        }
    }

    fn record_forgotten(
        &self,
        epoch: PartitionEpoch,
        grounds: Grounds,
        gone: &[(&RowKey, Stamp)],
        floor: Stamp,
        position: Position,
    ) {
        let Some(recorder) = self.recorder() else { return };
        for (key, tombstone) in gone.iter().filter(|(key, _)| recorder.wants(key)) {
            recorder.record(&Record::Forgotten(ForgottenRow {
                partition: epoch.partition,
                entered: epoch.entered,
                grounds,
                key: (*key).clone(),
                tombstone: *tombstone,
                floor,
                position: position.0,
            }));
        }
    }

    fn record_raised(&self, epoch: PartitionEpoch, floor: Stamp, position: Position) {
        if let Some(recorder) = self.recorder() {
            recorder.record(&Record::Raised(RaisedFloor {
                partition: epoch.partition,
                entered: epoch.entered,
                floor,
                position: position.0,
            }));
        }
    }
}
