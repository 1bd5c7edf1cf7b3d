//! Replays the rules of a K2V replica, and tracks its items.
//!
//! A step must receive the item row and the *vector*, the set of writes that a partition has received, as the previous
//! commit left them. The store must receive exactly the batches that the rules request. After a crash, the vector must
//! still have every write that was durable.
//!
//! A *dot* is the unique name of a write. The *generation* is a counter that is stored with the vector and never
//! decreases. The *driver* is the node's code that performs the I/O for the rules.

use std::collections::BTreeMap;

use trellis_spec::causal::{self, Item, Replica};
use trellis_spec::flaw::Sound;
use trellis_spec::gate::contents_are_dead;
use trellis_spec::layout::{LayoutVersion, Partition};
use trellis_spec::quorum::NodeId;
use trellis_spec::row::RowKey;
use trellis_spec::trace::items::{ContentDigest, ReplicaEvent, ReplicaStep, Rule};

use super::{ItemCounts, describe};
use crate::trace::history::{Certainty, History};
use crate::trace::{Mismatch, describe as names};

type Batch = causal::Batch<RowKey, ContentDigest>;

/// The K2V items of one node.
#[derive(Default)]
pub(crate) struct Items {
    /// Keyed by the partition, and by the layout in which the node became its replica.
    partitions: BTreeMap<(Partition, LayoutVersion), Tracked>,
    /// Every change up to this position was durable.
    durable: u64,
}

/// The known state of one partition.
#[derive(Default)]
struct Tracked {
    /// The vector and the generation.
    shared: Option<History<Replica<RowKey>>>,
    items: BTreeMap<RowKey, Item>,
    /// The commit that must be the next step.
    pending: Option<Pending>,
}

enum Pending {
    Batch(Batch),
    Removal(RowKey),
}

/// A mismatch that does not yet name its state machine: the input, the expected result and the recorded one.
struct Difference(String, String, String);

impl Items {
    pub(super) fn step(&mut self, node: NodeId, step: ReplicaStep, counts: &mut ItemCounts) -> Result<(), Mismatch> {
        let epoch = (step.partition, step.entered);
        self.durable = self.durable.max(step.durable);
        let result = match step.event {
            ReplicaEvent::Read(key, item) => self.partitions.entry(epoch).or_default().read(key, item, counts),
            ReplicaEvent::Applied { replica, written_at, rule, batch } => {
                let tracked = self.partitions.entry(epoch).or_default();
                let linked = tracked.check_shared(&replica, written_at, self.durable);
                linked.and_then(|()| tracked.apply(replica, rule, batch, counts))
            }
            ReplicaEvent::Discarded(key, state) if contents_are_dead::<Sound>(&state) => {
                self.partitions.entry(epoch).or_default().discard(key)
            }
            ReplicaEvent::Discarded(key, state) => Err(Difference(
                format!("the removal of {}", names::key(&key)),
                "a deleted bucket".to_owned(),
                describe(&state),
            )),
            ReplicaEvent::Repaired => {
                self.partitions.remove(&epoch);
                Ok(())
            }
            // If the partition is not tracked, the preceding step was a repair, or is missing from the trace.
            ReplicaEvent::Committed(batch, position) => {
                (self.partitions.get_mut(&epoch)).map_or(Ok(()), |tracked| tracked.commit(batch, position, counts))
            }
        };
        result.map_err(|Difference(input, expected, recorded)| Mismatch {
            machine: format!("the K2V replica of partition {} at {}", epoch.0.0, names::node(node)),
            input,
            expected,
            recorded,
        })
    }

    /// Stops tracking a partition whose rows the node is deleting.
    pub(crate) fn on_cleared(&mut self, partition: Partition) {
        self.partitions.retain(|(tracked, _), _| *tracked != partition);
    }

    /// Handles a restart after a clean shutdown.
    pub(crate) fn on_clean_restart(&mut self) {
        self.partitions.retain(|_, tracked| tracked.pending.is_none());
        let histories = self.partitions.values_mut().flat_map(|tracked| &mut tracked.shared);
        histories.for_each(History::on_clean_restart);
        self.durable = 0;
    }

    /// Handles a restart after a crash, which may have undone the latest commits, or lost their records.
    pub(crate) fn on_crash(&mut self) {
        let durable = std::mem::take(&mut self.durable);
        self.partitions.retain(|_, tracked| {
            (tracked.items, tracked.pending) = (BTreeMap::new(), None);
            tracked.shared.as_mut().is_some_and(|history| history.on_crash(durable))
        });
    }
}

impl Tracked {
    fn read(&mut self, key: RowKey, item: Item, counts: &mut ItemCounts) -> Result<(), Difference> {
        self.check_idle()?;
        counts.linked += u64::from(self.check_item(key, item)?);
        counts.steps += 1;
        Ok(())
    }

    fn discard(&mut self, key: RowKey) -> Result<(), Difference> {
        self.check_idle()?;
        self.pending = Some(Pending::Removal(key));
        Ok(())
    }

    /// Replays a rule on the recorded state.
    fn apply(
        &mut self,
        mut replica: Replica<RowKey>,
        rule: Rule,
        batch: Batch,
        counts: &mut ItemCounts,
    ) -> Result<(), Difference> {
        let input = || describe(&rule);
        let expected = match &rule {
            Rule::Serve { key, rows, gate, request, digests, response } => {
                self.read(key.clone(), rows.item.clone(), counts)?;
                let (expected, changes) = replica.serve::<_, Sound>(key, rows, *gate, request, digests);
                compare(input, &expected, response)?;
                changes
            }
            Rule::Join { id, from, page, rows, step } => {
                // A corrupt item row is passed to the rule as an empty one.
                for (key, rows) in rows.iter().filter(|(_, rows)| !rows.item.is_empty()) {
                    self.check_item(key.clone(), rows.item.clone())?;
                }
                let (expected, changes) = replica.on_page::<_, Sound>(*id, *from, page, rows);
                compare(input, &expected, step)?;
                counts.sync_pages += 1;
                changes
            }
            Rule::Prune(key, item) => {
                self.read(key.clone(), item.clone(), counts)?;
                replica.prune(key, item)
            }
        };
        compare(input, &expected, &batch)?;
        let batch = self.without_known_dots(batch);
        self.pending = (!batch.is_empty()).then_some(Pending::Batch(batch));
        Ok(())
    }

    fn commit(&mut self, batch: Batch, position: Option<u64>, counts: &mut ItemCounts) -> Result<(), Difference> {
        let batch = self.without_known_dots(batch);
        let input = || "a commit".to_owned();
        match self.pending.take() {
            Some(Pending::Batch(expected)) => compare(input, &expected, &batch)?,
            Some(Pending::Removal(key)) if is_removal(&batch, &key) => {}
            Some(Pending::Removal(key)) => {
                let expected = format!("only the removal of {}", names::key(&key));
                return Err(Difference(input(), expected, describe(&batch)));
            }
            None => compare(input, &Batch::default(), &batch)?,
        }
        counts.commits += 1;
        let Some(position) = position else { return Ok(()) };
        if let Some(history) = self.shared.as_mut().filter(|history| history.certainty() == Certainty::Exact) {
            let mut next = history.last().clone();
            next.commit::<_, Sound>(&batch);
            history.push(position, next);
        }
        (self.items).extend(batch.items.into_iter().map(|(key, change)| (key, change.item)));
        Ok(())
    }

    /// Checks that the batch of the previous step has reached the store.
    fn check_idle(&self) -> Result<(), Difference> {
        let expected = match &self.pending {
            None => return Ok(()),
            Some(Pending::Batch(batch)) => format!("the commit of {}", describe(batch)),
            Some(Pending::Removal(key)) => format!("the commit that removes {}", names::key(key)),
        };
        Err(Difference("the next step".to_owned(), expected, "no commit".to_owned()))
    }

    /// Checks that an item row is as it was left, and returns whether it was known.
    fn check_item(&mut self, key: RowKey, item: Item) -> Result<bool, Difference> {
        let Some(previous) = self.items.get(&key) else {
            self.items.insert(key, item);
            return Ok(false);
        };
        compare(|| format!("the item {} as it was left", names::key(&key)), previous, &item).map(|()| true)
    }

    /// Checks that the vector and the generation are as the previous step left them. After a crash, they must be no
    /// older than their last durable state.
    fn check_shared(&mut self, replica: &Replica<RowKey>, written_at: u64, durable: u64) -> Result<(), Difference> {
        self.check_idle()?;
        // Compare only the vector and the generation. The replica's progress in copying the partition also changes in
        // steps that are not recorded.
        let found = Replica::new(replica.vector().clone(), replica.generation());
        match &mut self.shared {
            Some(history) if history.certainty() == Certainty::Exact => {
                history.discard_before(durable);
                return compare(|| "the vector as it was left".to_owned(), history.last(), &found);
            }
            Some(history) => {
                let oldest = history.first();
                // Only a repair removes writes from the vector, and it raises the generation.
                let is_complete = found.vector().contains_all(oldest.vector());
                if (found.generation(), is_complete) < (oldest.generation(), true) {
                    let input = "the vector as it was durable before the crash, or newer".to_owned();
                    return Err(Difference(input, describe(oldest), describe(&found)));
                }
            }
            None => {}
        }
        self.shared = Some(History::new(written_at, found));
        Ok(())
    }

    /// Removes a batch's received dots if the vector already has them all, because the driver need not write them then.
    fn without_known_dots(&self, mut batch: Batch) -> Batch {
        let shared = self.shared.as_ref().map(History::last);
        if shared.is_some_and(|shared| shared.vector().contains_all(&batch.received)) {
            batch.received = Default::default();
        }
        batch
    }
}

fn is_removal(batch: &Batch, key: &RowKey) -> bool {
    let removes_item = matches!(&batch.items[..], [(changed, change)] if changed == key && change.item.is_empty());
    removes_item && batch.received.is_empty() && batch.generation.is_none()
}

fn compare<T: PartialEq + std::fmt::Debug>(
    input: impl FnOnce() -> String,
    expected: &T,
    recorded: &T,
) -> Result<(), Difference> {
    if expected == recorded { Ok(()) } else { Err(Difference(input(), describe(expected), describe(recorded))) }
}
