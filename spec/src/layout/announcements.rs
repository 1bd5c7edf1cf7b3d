//! The sync announcements that a node knows of, including its own, and their consequences.

use alloc::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::retire::{Announcement, Certificate, Droppable};
use super::table::{LayoutVersion, Partition};
use super::view::Knowledge;
use crate::flaw::Rules;
use crate::quorum::NodeId;

/// For each partition and node, the newest layout for which the node has announced that it is synced. Entries only
/// increase, and the first layout is not recorded.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct AnnouncementSet(BTreeMap<(Partition, NodeId), LayoutVersion>);

impl AnnouncementSet {
    /// The newest layout for which a node is known to be synced. Every node is synced for the first layout, because no
    /// data precedes it.
    pub fn synced(&self, partition: Partition, node: NodeId) -> LayoutVersion {
        let announced = self.0.get(&(partition, node)).copied();
        announced.unwrap_or(LayoutVersion(1))
    }

    /// All recorded announcements.
    pub fn announcements(&self) -> impl Iterator<Item = Announcement> {
        self.0.iter().map(|(&(partition, node), &version)| Announcement {
            node,
            partition,
            version,
        })
    }

    /// Whether [`record`](Self::record) would add this announcement.
    pub fn is_new(&self, knowledge: &Knowledge, announcement: &Announcement) -> bool {
        // An announcement that no known layout supports is either false, or will be gossiped again later.
        let layout = knowledge.layout(announcement.version);
        let is_owner = layout.is_some_and(|layout| layout.holds(announcement.node, announcement.partition));
        announcement.version > self.synced(announcement.partition, announcement.node) && is_owner
    }

    /// Records an announcement, and returns whether it was new.
    pub fn record(&mut self, knowledge: &Knowledge, announcement: &Announcement) -> bool {
        let is_new = self.is_new(knowledge, announcement);
        if is_new {
            self.0
                .insert((announcement.partition, announcement.node), announcement.version);
        }
        is_new
    }

    /// The released name of [`record`](Self::record).
    #[doc(hidden)]
    pub fn hear(&mut self, knowledge: &Knowledge, announcement: &Announcement) -> bool {
        self.record(knowledge, announcement)
    }

    /// Returns the certificate that raises the partition's oldest active layout the most, if there is one.
    pub fn certificate<R: Rules>(
        &self,
        knowledge: &Knowledge,
        me: NodeId,
        partition: Partition,
    ) -> Option<Certificate> {
        let newest_first = knowledge.newest_first().map(|layout| layout.version);
        let mut above = newest_first.take_while(|version| *version > knowledge.view(partition).lo);
        above.find_map(|lo| Certificate::of::<R>(knowledge, me, partition, lo, |node| self.synced(partition, node)))
    }

    /// Returns a proof if `me` has left the partition and can delete all its data there.
    pub fn droppable<R: Rules>(&self, knowledge: &Knowledge, me: NodeId, partition: Partition) -> Option<Droppable> {
        let droppable = self.drop_proof::<R>(knowledge, me, partition);
        // Block references do not record when they were stored, so any of them may date from the node's first tenure.
        droppable.filter(|_| !retains_permanently(knowledge, me, partition))
    }

    /// Whether `me` can delete the rows of the tenure that started at the layout `entered`.
    ///
    /// That is the case if the node has left and all current owners are synced. It is also the case if the node has
    /// re-entered, which is allowed only after all layouts of its earlier tenure are retired. Rows that a forced layout
    /// [retains](retains_permanently) are never deleted.
    pub fn is_obsolete<R: Rules>(
        &self,
        knowledge: &Knowledge,
        me: NodeId,
        partition: Partition,
        entered: LayoutVersion,
    ) -> bool {
        if is_retained(knowledge, me, partition, entered) {
            return false;
        }
        let has_reentered = knowledge.entered(me, partition).is_some_and(|now| entered < now);
        let left = self.drop_proof::<R>(knowledge, me, partition);
        has_reentered || left.is_some_and(|left| left.entered() >= entered)
    }

    /// The released name of [`is_obsolete`](Self::is_obsolete).
    #[doc(hidden)]
    pub fn is_over<R: Rules>(
        &self,
        knowledge: &Knowledge,
        me: NodeId,
        partition: Partition,
        entered: LayoutVersion,
    ) -> bool {
        self.is_obsolete::<R>(knowledge, me, partition, entered)
    }

    fn drop_proof<R: Rules>(&self, knowledge: &Knowledge, me: NodeId, partition: Partition) -> Option<Droppable> {
        Droppable::of::<R>(knowledge, me, partition, |node| self.synced(partition, node))
    }
}

impl FromIterator<Announcement> for AnnouncementSet {
    /// Restores persisted announcements without validating them.
    fn from_iter<T: IntoIterator<Item = Announcement>>(stored: T) -> Self {
        let stored = stored.into_iter();
        AnnouncementSet(
            stored
                .map(|announcement| ((announcement.partition, announcement.node), announcement.version))
                .collect(),
        )
    }
}

/// Whether `node` permanently retains some of its former data of the partition. It does if it left at or before a
/// forced layout that may have lost data there.
pub fn retains_permanently(knowledge: &Knowledge, node: NodeId, partition: Partition) -> bool {
    let mut oldest_first = knowledge.since(LayoutVersion::default());
    let first = oldest_first.find(|layout| layout.holds(node, partition));
    first.is_some_and(|first| is_retained(knowledge, node, partition, first.version))
}

/// Whether the rows of the tenure that started at `entered` stay on disk for manual recovery.
///
/// They may be the only remaining copy if a forced layout may have lost data in the partition. A node that had left
/// before that layout was not a source of its sync. A node that left with that layout may not have been one either: if
/// a majority of its set survived, the sync needed only a majority, and this node may be the only one that had copied a
/// row from the lost nodes. A node that stayed continues to serve its rows, so it needs no such exception.
fn is_retained(knowledge: &Knowledge, me: NodeId, partition: Partition, entered: LayoutVersion) -> bool {
    let run = knowledge.since(entered);
    let after_tenure = run.skip_while(|layout| layout.holds(me, partition));
    let mut forced = after_tenure.filter_map(|layout| layout.forced.as_ref());
    forced.any(|forced| forced.may_have_lost_data(partition))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::flaw::Sound;
    use crate::layout::{Forced, Layout};
    use alloc::collections::BTreeSet;

    const P: Partition = Partition(0);

    #[test]
    fn former_owner_outside_a_doubtful_forced_layout_retains_its_rows() {
        // Node 1 leaves at layout 2, node 2 at layout 3, which is forced, and node 3 at layout 4.
        let one = Layout::test(6, 1, &[0, 1, 2]);
        let two = one.then(&[1, 2, 3]);
        let over = |doubtful: BTreeSet<Partition>| {
            let forced = Forced {
                doubtful,
                ..Forced::default()
            };
            let three = Layout {
                forced: Some(forced),
                ..two.then(&[2, 3, 4])
            };
            let four = Layout {
                forced: None,
                ..three.then(&[3, 4, 5])
            };
            let mut knowledge = Knowledge::of(one.clone());
            for layout in [two.clone(), three, four] {
                knowledge.learn(layout).unwrap();
            }
            let synced = [4, 5, 6].map(|node| Announcement {
                node: NodeId(node),
                partition: P,
                version: LayoutVersion(4),
            });
            let announcements = AnnouncementSet::from_iter(synced);
            let certificate = announcements.certificate::<Sound>(&knowledge, NodeId(1), P).unwrap();
            knowledge.retire(&certificate);
            [1, 2, 3].map(|node| {
                let droppable = announcements.droppable::<Sound>(&knowledge, NodeId(node), P).is_some();
                let is_obsolete = announcements.is_obsolete::<Sound>(&knowledge, NodeId(node), P, LayoutVersion(1));
                assert_eq!(droppable, is_obsolete, "{node}");
                assert_eq!(retains_permanently(&knowledge, NodeId(node), P), !is_obsolete, "{node}");
                is_obsolete
            })
        };
        assert_eq!(over(BTreeSet::new()), [true; 3]);
        assert_eq!(over(BTreeSet::from([P])), [false, false, true]);
    }
}
