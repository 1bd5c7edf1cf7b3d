//! The sync announcements that a node knows of, including its own, and their consequences.
//!
//! An [announcement](Announcement) states that a node has synced a partition for a layout. An *owner* is a node to
//! which a layout assigns the partition, and its [tenure](super::Tenure) is the sequence of layouts in which it is one.

use alloc::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::retire::{Announcement, Certificate, Droppable};
use super::table::{LayoutVersion, Partition};
use super::view::Knowledge;
use crate::block::retains_blocks;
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
        self.0.iter().map(|(&(partition, node), &version)| Announcement { node, partition, version })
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
            self.0.insert((announcement.partition, announcement.node), announcement.version);
        }
        is_new
    }

    /// Returns the certificate that raises the partition's oldest active layout the most, if there is one.
    pub fn certificate<R: Rules>(
        &self,
        knowledge: &Knowledge,
        me: NodeId,
        partition: Partition,
    ) -> Option<Certificate> {
        let newest_first = knowledge.newest_first().map(|layout| layout.version);
        let mut newer = newest_first.take_while(|version| *version > knowledge.view(partition).lo);
        newer.find_map(|lo| Certificate::of::<R>(knowledge, me, partition, lo, |node| self.synced(partition, node)))
    }

    /// Returns a proof if `me` has left a partition of blocks, and can hand over all its data there. `cleared` is as in
    /// [`retains_blocks`].
    pub fn droppable<R: Rules>(
        &self,
        knowledge: &Knowledge,
        me: NodeId,
        partition: Partition,
        cleared: LayoutVersion,
    ) -> Option<Droppable> {
        let droppable = self.drop_proof::<R>(knowledge, me, partition);
        // Blocks do not record when they were stored, so the node must keep them all if it retains those of any earlier
        // tenure.
        droppable.filter(|_| !retains_blocks::<R>(knowledge, me, partition, cleared))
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
        let has_reentered = knowledge.entered(me, partition).is_some_and(|latest_entry| entered < latest_entry);
        let proof = self.drop_proof::<R>(knowledge, me, partition);
        has_reentered || proof.is_some_and(|proof| proof.entered() >= entered)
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
            stored.map(|announcement| ((announcement.partition, announcement.node), announcement.version)).collect(),
        )
    }
}

/// Whether `node` permanently retains some of its former data of the partition. It does if it left at or before a
/// forced layout that may have lost data there.
pub fn retains_permanently(knowledge: &Knowledge, node: NodeId, partition: Partition) -> bool {
    retains_since(knowledge, node, partition, LayoutVersion::default())
}

/// Like [`retains_permanently`], but ignores the tenures that ended by the layout `cleared`.
pub(crate) fn retains_since(knowledge: &Knowledge, node: NodeId, partition: Partition, cleared: LayoutVersion) -> bool {
    // A force that follows a later tenure also follows the first one.
    let mut oldest_first = knowledge.since(cleared);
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
    let layouts = knowledge.since(entered);
    let after_tenure = layouts.skip_while(|layout| layout.holds(me, partition));
    let mut forced = after_tenure.filter_map(|layout| layout.forced.as_ref());
    forced.any(|forced| forced.may_have_lost_data(partition))
}

#[cfg(test)]
mod tests {
    use alloc::collections::BTreeSet;

    use super::*;
    use crate::flaw::Sound;
    use crate::layout::{Forced, Layout};

    const P: Partition = Partition(0);

    #[test]
    fn former_owner_retains_its_rows_if_a_forced_layout_may_have_lost_data() {
        // Node 1 leaves at layout 2, node 2 at layout 3, which is forced, and node 3 at layout 4.
        let layout1 = Layout::test(6, 1, &[0, 1, 2]);
        let layout2 = layout1.followed_by(&[1, 2, 3]);
        let obsolete_by_node = |doubtful: BTreeSet<Partition>| {
            let forced = Forced { doubtful, ..Forced::default() };
            let layout3 = Layout { forced: Some(forced), ..layout2.followed_by(&[2, 3, 4]) };
            let layout4 = Layout { forced: None, ..layout3.followed_by(&[3, 4, 5]) };
            let mut knowledge = Knowledge::of(layout1.clone());
            for layout in [layout2.clone(), layout3, layout4] {
                knowledge.learn(layout).unwrap();
            }
            let synced =
                [4, 5, 6].map(|node| Announcement { node: NodeId(node), partition: P, version: LayoutVersion(4) });
            let announcements = AnnouncementSet::from_iter(synced);
            let certificate = announcements.certificate::<Sound>(&knowledge, NodeId(1), P).unwrap();
            knowledge.retire(&certificate);
            [1, 2, 3].map(|node| {
                let is_droppable = |cleared| {
                    let proof = announcements.droppable::<Sound>(&knowledge, NodeId(node), P, LayoutVersion(cleared));
                    proof.is_some()
                };
                // The tenure of each node ends with the layout that follows its number.
                let droppable = is_droppable(0);
                assert_eq!(is_droppable(node), droppable, "{node}");
                assert!(is_droppable(node + 1), "{node}");
                let is_obsolete = announcements.is_obsolete::<Sound>(&knowledge, NodeId(node), P, LayoutVersion(1));
                assert_eq!(droppable, is_obsolete, "{node}");
                assert_eq!(retains_permanently(&knowledge, NodeId(node), P), !is_obsolete, "{node}");
                is_obsolete
            })
        };
        assert_eq!(obsolete_by_node(BTreeSet::new()), [true; 3]);
        assert_eq!(obsolete_by_node(BTreeSet::from([P])), [false, false, true]);
    }
}
