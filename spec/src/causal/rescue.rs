//! The values that the sources of a new owner's [sync](super::sync) reported as lost (claim `lost-values`).
//!
//! The sync copies all other values. The owner then reads each affected item from every replica. If none of the
//! *remaining* replicas, which are those that are connected or members of the newest layout, has the content, the owner stores
//! the value without it. That is the state of a replica whose copy became corrupt: reads fail instead of omitting the
//! value, a write can replace it, and an intact copy still repairs it.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;

use super::item::{Entry, ItemRows, Value};
use super::merge::Merge;
use super::replica::{Batch, Replica};
use super::vector::{Dot, VersionVector};
use crate::flaw::{Flaw, Rules};
use crate::quorum::{NodeId, ReplicaSets};

/// The lost values of one item, each with a source that reported it.
pub type LostValues = BTreeMap<Dot, NodeId>;

/// The replicas of a partition, as a new owner has found them under the view of its sync.
#[derive(Clone, Debug)]
pub struct Rescue {
    /// The sets from which the sync pulls.
    pub sources: ReplicaSets,
    /// The vectors of the sources that have replied.
    pub vectors: BTreeMap<NodeId, VersionVector>,
    /// The remaining replicas, other than the owner.
    pub remaining: Vec<NodeId>,
}

impl Rescue {
    /// Returns the values to [adopt](Replica::adopt), given the replies to a read of the item with its content. Fails
    /// with the nodes whose replies are still needed.
    pub fn decide<B: Clone, R: Rules>(
        &self,
        lost: &LostValues,
        replies: &BTreeMap<NodeId, Vec<Value<B>>>,
    ) -> Result<Vec<Value<B>>, BTreeSet<NodeId>> {
        let reported = || replies.values().flatten();
        // These include the values that have replaced a lost one since the sync.
        let intact = reported().filter(|value| value.is_complete());
        let mut values: BTreeMap<Dot, &Value<B>> = intact.map(|value| (value.dot, value)).collect();
        for (dot, reporter) in lost {
            if values.contains_key(dot) || self.is_unacknowledged(*dot) {
                continue;
            }
            // The reporter may be the only node that has the value's entry.
            let needed = self.remaining.iter().chain([reporter]).copied();
            let silent: BTreeSet<NodeId> = needed.filter(|node| !replies.contains_key(node)).collect();
            if !silent.is_empty() && !R::has_flaw(Flaw::IntactValueNotAwaited) {
                return Err(silent);
            }
            if !R::has_flaw(Flaw::LostValueLeftOut) {
                values.extend(reported().find(|value| value.dot == *dot).map(|value| (*dot, value)));
            }
        }
        Ok(values.into_values().cloned().collect())
    }

    /// Whether a quorum of the sources has not received this write. A sync from that quorum would not copy it either.
    fn is_unacknowledged(&self, dot: Dot) -> bool {
        let lacks_write = |node| self.vectors.get(&node).is_some_and(|vector| !vector.contains(dot));
        self.sources.has_quorum(lacks_write)
    }
}

/// The values with which `me` rebuilds a corrupt item row, if the rows of the values `lost` are corrupt too. `replies`
/// are from the other replicas. Returns `None` until each value is found intact, or all of `remaining` have replied.
///
/// A value whose entry no replica has gets one without content, so that reads fail until a write replaces it.
pub fn rebuilt_values<B: Clone, R: Rules>(
    me: NodeId,
    lost: impl IntoIterator<Item = Dot>,
    remaining: Vec<NodeId>,
    mut replies: BTreeMap<NodeId, Vec<Value<B>>>,
) -> Option<Vec<Value<B>>> {
    let lost: LostValues = lost.into_iter().map(|dot| (dot, me)).collect();
    let needs_entry = |dot: &Dot| {
        replies.values().flatten().all(|value| value.dot != *dot) && !R::has_flaw(Flaw::UnknownValueLeftOut)
    };
    let placeholder =
        |dot| Value { dot, entry: Entry { replaces: Vec::new(), length: Some(0), time_ms: 0 }, bytes: None };
    let placeholders = lost.keys().copied().filter(needs_entry).map(placeholder).collect();
    replies.insert(me, placeholders);
    // Without sources, no value counts as unacknowledged.
    let rescue = Rescue { sources: ReplicaSets::default(), vectors: BTreeMap::new(), remaining };
    rescue.decide::<B, R>(&lost, &replies).ok()
}

impl<K: Ord + Clone> Replica<K> {
    /// Applies values of other replicas like delayed writes, even if their content is lost.
    pub fn adopt<B: Clone, R: Rules>(&self, key: &K, rows: &ItemRows<B>, values: &[Value<B>]) -> Batch<K, B> {
        let mut batch = Batch::default();
        let mut merge = Merge::<B, R>::new(rows, &self.vector, self.sync.imported::<R>(key), &mut batch.received);
        values.iter().for_each(|value| merge.apply(value));
        let change = merge.finish();
        batch.items.extend(change.map(|change| (key.clone(), change)));
        batch
    }
}
