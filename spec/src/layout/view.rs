//! A node's knowledge of layouts, and the views on which epoch fencing is based.
//!
//! A view is the pair of the oldest active layout and the newest known layout. Every request carries its coordinator's
//! view. A replica that is ahead rejects the request and reports its own view. A replica that is behind persists the
//! newer view and then serves the request. This is *epoch fencing* (the wedge of elastic replication): no phase under
//! an older view is ever served again. Both components are compared, because a coordinator with a stale oldest layout
//! would count nodes that have dropped their rows.
//!
//! A node that re-enters a partition must not serve the rows that it held there earlier. Rows are therefore stored
//! under the layout at which their node entered ([`Knowledge::entered`]), which is derived from the known layouts.
//! Learning a new layout and discarding the old rows are thus a single durable change.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::sync::Arc;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::fencing::{FencingState, Tenure};
use super::force::{Decree, Epoch, Forced};
use super::retire::Certificate;
use super::table::{Layout, LayoutVersion, Partition};
use crate::flaw::{Flaw, Rules};
use crate::quorum::{NodeId, ReplicaSet, ReplicaSets, SurvivorLevel};

/// The range of layouts that a node considers active for one partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct View {
    /// The oldest layout that is still needed for quorums.
    pub lo: LayoutVersion,
    /// The newest known layout.
    pub hi: LayoutVersion,
}

/// The reason why a replica rejected a request without executing it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Refusal {
    /// The request's view is stale. This is the replica's view.
    Stale(View),
    /// The replica does not know this layout of the request's view. The sender must send the layout, and then retry.
    NeedLayout(LayoutVersion),
    /// The node is not a replica of the partition in any layout of this view.
    NotOwner(View),
    /// The replica has just entered the partition, and does not have its bucket gates, shard fences and [purge
    /// watermark](crate::tombstone) yet ([`is_open`](super::is_open)). The sender must retry.
    Entering,
}

/// Proof that a request has passed epoch fencing. Only [`Knowledge::admit`] and [`FencingState::admit`] create one.
///
/// Trace replay also obtains this proof, from a recorded [`FencingState`]. Such a proof is only as reliable as the
/// trace, and must never be used to serve a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Admitted {
    partition: Partition,
    view: View,
    entered: LayoutVersion,
    raises_view: bool,
}

/// A node's durable knowledge of layouts. It only grows.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Knowledge {
    /// The layouts are shared, so that cloning the knowledge for an update does not copy them.
    layouts: BTreeMap<LayoutVersion, Arc<Layout>>,
    /// The oldest active layout of each partition, unless it is the first layout.
    lo: BTreeMap<Partition, LayoutVersion>,
    /// All nodes that a forced layout has declared lost.
    lost: BTreeSet<NodeId>,
}

/// The result of learning a layout.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Learned {
    /// The layout is new. The knowledge must be made durable before it is used.
    New,
    /// The layout was already known.
    Known,
}

/// The reason why a layout was not learned. The knowledge is unchanged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum LearnError {
    /// The layout with this version must be learned first.
    Gap(LayoutVersion),
    /// The layout or its predecessor differs from the known layout with this version, so one of the two was not
    /// elected.
    Conflict(LayoutVersion),
}

impl View {
    /// The component-wise maximum of two views.
    pub fn join(self, other: View) -> View {
        View { lo: self.lo.max(other.lo), hi: self.hi.max(other.hi) }
    }

    /// Whether this view is older than `other` in either component.
    pub fn is_behind(self, other: View) -> bool {
        self.join(other) != self
    }
}

impl Admitted {
    /// Creates the proof. Only epoch fencing may call this.
    pub(super) fn new(partition: Partition, view: View, entered: LayoutVersion, raises_view: bool) -> Self {
        Admitted { partition, view, entered, raises_view }
    }

    /// The partition that the request can access.
    pub fn partition(&self) -> Partition {
        self.partition
    }

    /// The view under which the request is served.
    pub fn view(&self) -> View {
        self.view
    }

    /// The layout at which this node entered the partition. The request can access only the rows stored under it.
    pub fn entered(&self) -> LayoutVersion {
        self.entered
    }

    /// Whether the node must durably [adopt](Knowledge::adopt_view) the view before it replies.
    pub fn raises_view(&self) -> bool {
        self.raises_view
    }
}

impl Knowledge {
    /// Creates the knowledge of a single layout.
    pub fn of(layout: Layout) -> Self {
        Knowledge {
            lost: lost_in(&layout).collect(),
            layouts: BTreeMap::from([(layout.version, Arc::new(layout))]),
            lo: BTreeMap::new(),
        }
    }

    /// The epoch of the newest forced layout, or zero if there is none.
    pub fn epoch(&self) -> Epoch {
        let mut forced = self.newest_first().filter_map(|layout| layout.forced.as_ref());
        forced.next().map(|forced| forced.epoch).unwrap_or_default()
    }

    /// The epoch and hash of the newest forced layout, or the default value if there is none.
    pub fn decree(&self) -> Decree {
        let mut decrees = self.newest_first().filter_map(|layout| {
            let epoch = layout.forced.as_ref()?.epoch;
            Some(Decree { epoch, layout: layout.hash() })
        });
        decrees.next().unwrap_or_default()
    }

    /// All nodes that a forced layout has declared lost. They count towards no quorum.
    pub fn lost(&self) -> &BTreeSet<NodeId> {
        &self.lost
    }

    /// The newest layout.
    pub fn newest(&self) -> Option<&Layout> {
        self.layouts.values().next_back().map(Arc::as_ref)
    }

    /// All layouts, newest first.
    pub fn newest_first(&self) -> impl Iterator<Item = &Layout> {
        self.layouts.values().rev().map(Arc::as_ref)
    }

    /// The layout with this version.
    pub fn layout(&self, version: LayoutVersion) -> Option<&Layout> {
        self.layouts.get(&version).map(Arc::as_ref)
    }

    /// The view of a partition.
    pub fn view(&self, partition: Partition) -> View {
        let oldest = self.layouts.keys().next().copied().unwrap_or_default();
        let lo = self.lo.get(&partition).copied().unwrap_or(oldest);
        View { lo, hi: self.layouts.keys().next_back().copied().unwrap_or_default() }
    }

    /// The replicas of a partition in every layout of a view. A phase needs a quorum of each set.
    pub fn replica_sets<R: Rules>(&self, partition: Partition, view: View) -> ReplicaSets {
        let mut sets = self.sets::<R>(partition, view);
        if R::has_flaw(Flaw::QuorumOfNewest) {
            sets.drain(..sets.len().saturating_sub(1));
        }
        let sets: ReplicaSets = sets.into_iter().collect();
        if R::has_flaw(Flaw::QuorumOfUnion) { ReplicaSets::new(alloc::vec![sets.members()]) } else { sets }
    }

    /// The surviving replicas in every layout of a view, oldest first. Layouts without survivors are skipped.
    pub(super) fn sets<R: Rules>(&self, partition: Partition, view: View) -> Vec<ReplicaSet> {
        let active = self.active(view);
        active.filter_map(|layout| self.set::<R>(layout, partition)).collect()
    }

    /// The surviving replicas in one layout, or `None` if there are none.
    pub(super) fn set<R: Rules>(&self, layout: &Layout, partition: Partition) -> Option<ReplicaSet> {
        let replicas = layout.replicas(partition);
        let set = if self.lost.is_empty() {
            ReplicaSet::all(replicas)
        } else {
            ReplicaSet::survivors_of::<R>(replicas, |node| self.lost.contains(&node))?
        };
        let may_be_restored = self.forced_after(layout.version).any(Forced::is_adoption);
        Some(if may_be_restored && !R::has_flaw(Flaw::AdoptionTrustsMajority) { set.unanimous() } else { set })
    }

    fn forced_after(&self, version: LayoutVersion) -> impl Iterator<Item = &Forced> {
        self.since(version.next()).filter_map(|layout| layout.forced.as_ref())
    }

    /// Whether the partition is in transition to a forced layout that declares that it may lose data.
    pub fn accepts_loss_in(&self, partition: Partition) -> bool {
        let mut forced = self.forced_after(self.view(partition).lo);
        forced.any(|forced| forced.may_have_lost_data(partition))
    }

    /// The replicas of a partition in every layout of a view, including lost nodes.
    pub(super) fn replicas(&self, partition: Partition, view: View) -> Vec<Vec<NodeId>> {
        self.active(view).map(|layout| layout.replicas(partition)).collect()
    }

    /// For each active layout, whether a majority, a minority or none of the replicas survive if `lost` are also lost.
    pub(super) fn survivors(&self, partition: Partition, lost: &BTreeSet<NodeId>) -> Vec<SurvivorLevel> {
        let survives = |node: &&NodeId| !lost.contains(node) && !self.lost.contains(node);
        let sets = self.replicas(partition, self.view(partition)).into_iter();
        sets.map(|set| SurvivorLevel::of(set.iter().filter(survives).count(), set.len())).collect()
    }

    fn active(&self, view: View) -> impl Iterator<Item = &Layout> {
        let active = self.layouts.range(view.lo..=view.hi.max(view.lo));
        active.map(|(_, layout)| layout.as_ref())
    }

    /// Adds a layout, which must be already known or the successor of the newest known layout.
    pub fn learn(&mut self, layout: Layout) -> Result<Learned, LearnError> {
        if let Some(existing) = self.layouts.get(&layout.version) {
            return if **existing == layout { Ok(Learned::Known) } else { Err(LearnError::Conflict(layout.version)) };
        }
        if let Some(newest) = self.newest() {
            let next = newest.version.next();
            if layout.version != next {
                return Err(LearnError::Gap(next));
            }
            if layout.previous != newest.hash() {
                return Err(LearnError::Conflict(newest.version));
            }
        }
        self.lost.extend(lost_in(&layout));
        self.layouts.insert(layout.version, Arc::new(layout));
        Ok(Learned::New)
    }

    /// Raises the oldest active layout of a partition as far as a certificate of completed syncs allows. This needs
    /// neither a quorum nor ordering.
    pub fn retire(&mut self, certificate: &Certificate) {
        self.raise(certificate.partition(), certificate.lo());
    }

    /// Raises the oldest active layout of a partition to that of `view`, which comes from an admitted request or from
    /// another node's rejection. Does nothing if that layout is not known.
    pub fn adopt_view(&mut self, partition: Partition, view: View) {
        if self.layouts.contains_key(&view.lo) {
            self.raise(partition, view.lo);
        }
    }

    /// The layouts with this or a later version, oldest first.
    pub fn since(&self, version: LayoutVersion) -> impl Iterator<Item = &Layout> {
        self.layouts.range(version..).map(|(_, layout)| layout.as_ref())
    }

    fn raise(&mut self, partition: Partition, lo: LayoutVersion) {
        if lo > self.view(partition).lo {
            self.lo.insert(partition, lo);
        }
    }

    /// The layout at which `me` most recently entered the partition, which starts its [`Tenure`].
    pub fn entered(&self, me: NodeId, partition: Partition) -> Option<LayoutVersion> {
        Some(self.latest_tenure(me, partition)?.entered)
    }

    fn latest_tenure(&self, me: NodeId, partition: Partition) -> Option<Tenure> {
        let newest_first = self.layouts.iter().rev();
        let mut layouts = newest_first
            .skip_while(|(_, layout)| !layout.holds(me, partition))
            .take_while(|(_, layout)| layout.holds(me, partition));
        let (&last, _) = layouts.next()?;
        let entered = layouts.last().map_or(last, |(&version, _)| version);
        Some(Tenure { entered, last })
    }

    /// The state against which the node `me` checks requests for a partition.
    pub fn fencing_state(&self, me: NodeId, partition: Partition) -> FencingState {
        let tenure = self.latest_tenure(me, partition).filter(|_| !self.lost.contains(&me));
        FencingState { view: self.view(partition), tenure }
    }

    /// Epoch fencing: decides whether the node `me` can serve a request for `partition` that carries the view
    /// `requested`.
    pub fn admit<R: Rules>(&self, me: NodeId, partition: Partition, requested: View) -> Result<Admitted, Refusal> {
        self.fencing_state(me, partition).admit::<R>(partition, requested)
    }
}

fn lost_in(layout: &Layout) -> impl Iterator<Item = NodeId> + '_ {
    layout.forced.iter().flat_map(|forced| forced.lost.iter().copied())
}

#[cfg(test)]
mod tests {
    use alloc::vec;

    use super::*;
    use crate::flaw::Sound;

    /// All partitions are on nodes 1, 2 and 3 in layout 1, on 1, 2 and 4 in layout 2, and on 1, 2 and 3 in layout 3.
    fn three_layouts() -> (Knowledge, [Layout; 3]) {
        let layout1 = Layout::test(4, 4, &[0, 1, 2]);
        let layout2 = layout1.followed_by(&[0, 1, 3]);
        let layout3 = layout2.followed_by(&[0, 1, 2]);
        (Knowledge::of(layout1.clone()), [layout1, layout2, layout3])
    }

    fn view(lo: u64, hi: u64) -> View {
        View { lo: LayoutVersion(lo), hi: LayoutVersion(hi) }
    }

    const P: Partition = Partition(3);

    #[test]
    fn owner_admits_a_request_with_the_same_view() {
        let (knowledge, _) = three_layouts();
        let admitted = knowledge.admit::<Sound>(NodeId(2), P, view(1, 1)).unwrap();
        assert_eq!((admitted.partition(), admitted.view(), admitted.raises_view()), (P, view(1, 1), false));
        assert_eq!(admitted.entered(), LayoutVersion(1));
    }

    #[test]
    fn request_is_rejected_for_a_stale_view_an_unknown_layout_or_a_non_owner() {
        let (mut knowledge, [_, layout2, _]) = three_layouts();
        let admit = |knowledge: &Knowledge, node, view| knowledge.admit::<Sound>(NodeId(node), P, view);
        assert_eq!(admit(&knowledge, 2, view(1, 2)), Err(Refusal::NeedLayout(LayoutVersion(2))));
        assert_eq!(admit(&knowledge, 9, view(1, 1)), Err(Refusal::NotOwner(view(1, 1))));
        assert_eq!(knowledge.learn(layout2), Ok(Learned::New));
        assert_eq!(admit(&knowledge, 2, view(1, 1)), Err(Refusal::Stale(view(1, 2))));
        let admitted_newer = admit(&knowledge, 2, view(2, 2)).unwrap();
        assert!(admitted_newer.raises_view());
        knowledge.adopt_view(P, admitted_newer.view());
        assert_eq!(admit(&knowledge, 2, view(1, 2)), Err(Refusal::Stale(view(2, 2))));
        assert_eq!(admit(&knowledge, 3, view(2, 2)), Err(Refusal::NotOwner(view(2, 2))));
    }

    #[test]
    fn layouts_are_learned_in_order_and_never_replaced() {
        let (mut knowledge, [layout1, layout2, layout3]) = three_layouts();
        assert_eq!(knowledge.learn(layout3.clone()), Err(LearnError::Gap(LayoutVersion(2))));
        assert_eq!(knowledge.learn(layout2.clone()), Ok(Learned::New));
        assert_eq!(knowledge.learn(layout2.clone()), Ok(Learned::Known));
        let forged = layout1.followed_by(&[1, 2, 3]);
        assert_eq!(knowledge.learn(forged.clone()), Err(LearnError::Conflict(LayoutVersion(2))));
        let after_forged = forged.followed_by(&[0, 1, 2]);
        assert_eq!(knowledge.learn(after_forged), Err(LearnError::Conflict(LayoutVersion(2))));
        assert_eq!(knowledge.learn(layout3), Ok(Learned::New));
    }

    #[test]
    fn node_that_reenters_starts_a_new_tenure() {
        let (mut knowledge, [_, layout2, layout3]) = three_layouts();
        let entered = |knowledge: &Knowledge, node| knowledge.entered(NodeId(node), P).map(|version| version.0);
        assert_eq!([1, 3, 4].map(|node| entered(&knowledge, node)), [Some(1), Some(1), None]);
        knowledge.learn(layout2).unwrap();
        assert_eq!([1, 3, 4].map(|node| entered(&knowledge, node)), [Some(1), Some(1), Some(2)]);
        knowledge.learn(layout3).unwrap();
        assert_eq!([1, 3, 4].map(|node| entered(&knowledge, node)), [Some(1), Some(3), Some(2)]);
    }

    #[test]
    fn replica_sets_cover_the_layouts_of_the_view() {
        let (mut knowledge, [_, layout2, _]) = three_layouts();
        knowledge.learn(layout2).unwrap();
        let sets = knowledge.replica_sets::<Sound>(P, view(1, 2));
        assert_eq!(sets.members(), [1, 2, 3, 4].map(NodeId).to_vec());
        let newest = ReplicaSet::all([1, 2, 4].map(NodeId).to_vec());
        assert_eq!(knowledge.sets::<Sound>(P, view(2, 2)), vec![newest]);
    }
}
