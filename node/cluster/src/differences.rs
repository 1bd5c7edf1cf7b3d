//! Compares the digests of this node's copy of a partition with those of other nodes: the other replicas for
//! anti-entropy repair, or the sources for a sync.
//!
//! All nodes are queried concurrently, so that writes in flight rarely appear as differences. Each node returns the
//! root of its digest tree, and leaves are requested only if the roots are inconclusive.
//! [`trellis_spec::digest::comparison`] evaluates the result for repairs, and [`Sources::compare`] for syncs.

use std::time::Duration;

use trellis_env::CollectTree;
use trellis_env::seeded::NodeRules;
use trellis_link::Lane;
use trellis_spec::digest::comparison::{Comparison, DigestScope, Roots, Summary};
use trellis_spec::digest::leaves::{Digest, LeafSet, Tree};
use trellis_spec::layout::{DigestComparison, Sources};
use trellis_spec::local::Fences;
use trellis_spec::peer::{Call, CallReply};
use trellis_spec::quorum::{NodeId, Verdict, Vote};
use trellis_spec::row::Row;
use trellis_spec::stamp::Stamp;
use trellis_spec::tombstone::Periods;

use crate::coordinator::Coordinator;
use crate::coordinator::quorum::poll::Replies;
use crate::coordinator::routing::place::Place;
use crate::replica::Replica;
use crate::replica::digest::REFERENCES_ONLY;

/// The timeout for a root. The replica may first have to read the whole partition, and check each of its blocks on
/// disk.
const ROOT_TIMEOUT: Duration = Duration::from_secs(900);
/// The timeout for the leaves of a root that the replica has already returned.
const LEAVES_TIMEOUT: Duration = Duration::from_secs(10);

/// The root of a digest tree, and the purge watermark if the partition holds rows.
type Root = (Digest, Stamp);

/// Schedules an immediate comparison of every partition on this node.
pub fn compare_now(replica: &Replica) {
    replica.repairs().workers.retry_events.retry_all();
    replica.repairs().disk_scans.invalidate(&replica.partitions_of_blocks());
    replica.repairs().compare_all(&replica.layouts().now());
}

/// Marks this node's block partitions as unverified and schedules their comparison. Called after a disk change.
pub fn recheck_blocks(replica: &Replica) {
    replica.repairs().workers.retry_events.retry_all();
    replica.report_block_loss(&replica.partitions_of_blocks());
}

/// The result of a comparison with the other replicas.
pub(crate) struct Difference {
    /// The leaves in which this node may be missing data.
    pub doubtful: LeafSet,
    /// Whether one quorum had the same rows as this node in all leaves.
    pub(crate) has_same_root: bool,
    /// What the digests of the last round covered. Those of earlier rounds covered all rows.
    pub scope: DigestScope,
}

impl Difference {
    /// Combines this round with a later one. A leaf is in sync if either round found it on a quorum.
    fn and(self, later: Difference) -> Difference {
        let doubtful = self.doubtful.intersection(&later.doubtful);
        Difference { doubtful, ..later }
    }
}

/// Compares a partition with its other replicas, in up to three rounds. Returns `None` if too few replicas respond.
pub(crate) async fn compare(coordinator: &Coordinator, place: &Place) -> Option<Difference> {
    let replica = &coordinator.replica;
    let missing = replica.repairs().copies.missing_leaves(place.partition);
    let first = compare_once(coordinator, place, DigestScope::ALL_ROWS).await?;
    // Data that was already missing in the previous comparison is not in flight, so waiting would not help.
    if first.doubtful.is_empty() || !first.doubtful.intersection(&missing).is_empty() {
        return Some(first);
    }
    // Writes that were in flight have usually reached every replica after this delay.
    let straggler_timeout = Duration::from_millis(coordinator.limits.straggler_timeout_ms);
    coordinator.env.clock.sleep(straggler_timeout).await;
    let second = first.and(compare_once(coordinator, place, DigestScope::ALL_ROWS).await?);
    if second.doubtful.is_empty() || replica.is_block_partition(place.partition) {
        return Some(second);
    }
    // Old tombstones can also make digests differ when nothing is missing.
    let scope = if replica.rows().has_purged_during_comparison(place.partition) {
        // Replicas purge one after another. A repair would restore the tombstones, and interrupt the purge.
        without_old_tombstones(coordinator)
    } else {
        // Another round of the same digests excludes writes that were still in flight.
        DigestScope::ALL_ROWS
    };
    Some(second.and(compare_once(coordinator, place, scope).await?))
}

/// The leaves of a partition of blocks in which no quorum has this node's references, after a single round.
pub(crate) async fn leaves_with_other_references(coordinator: &Coordinator, place: &Place) -> Option<LeafSet> {
    Some(compare_once(coordinator, place, REFERENCES_ONLY).await?.doubtful)
}

fn without_old_tombstones(coordinator: &Coordinator) -> DigestScope {
    let periods = Periods::of_age(coordinator.limits.tombstone_age_us());
    DigestScope::Values { tombstones_since_us: periods.compared_since(coordinator.env.clock.wall_us()) }
}

/// Runs one round of the comparison.
async fn compare_once(coordinator: &Coordinator, place: &Place, scope: DigestScope) -> Option<Difference> {
    let comparison = Comparison { me: coordinator.me(), sets: &place.sets };
    // An unnecessary repair costs more than waiting for the replicas whose roots could rule it out.
    let replies = summaries(coordinator, place, comparison, scope, ROOT_TIMEOUT).await?;
    let roots = replies.iter().map(|(node, summary)| (*node, summary.tree.root()));
    let doubtful = comparison.suspect_leaves(&replies)?;
    Some(Difference {
        doubtful,
        has_same_root: comparison.evaluate_roots(&roots.collect_tree(), |_| true) == Roots::Alike,
        scope,
    })
}

/// The newest fence of each shard on a quorum of the partition; `None` if too few replicas respond.
pub(crate) async fn newest_fences(coordinator: &Coordinator, place: &Place) -> Option<Fences> {
    let scan = Call::Scan { from: b"f".to_vec(), to: b"g".to_vec(), limit: u32::MAX, gate: None };
    let rows_in = |call_reply| {
        let CallReply::Scanned(page) = call_reply else {
            return None;
        };
        page.bound.is_none().then_some(page.rows)
    };
    let is_quorum = |replies: &Replies<_>| {
        let vote = |node| {
            if replies.contains_key(&node) { Vote::Yes } else { Vote::No }
        };
        place.sets.verdict(vote) == Verdict::Reached
    };
    let requests = place.sets.members().into_iter().map(|node| (node, scan.clone()));
    let replies = coordinator.poll(place, Lane::Control, requests, LEAVES_TIMEOUT, rows_in, is_quorum).await;
    let mut newest = Fences::new();
    for (_, row) in replies.values().flatten() {
        if let Some(Row::Fence(fence)) = row.content.live() {
            let version = newest.entry(fence.shard).or_default();
            *version = fence.version.max(*version);
        }
    }
    is_quorum(&replies).then_some(newest)
}

/// Determines what a sync must pull from these sources. Returns `None` if too few respond.
///
/// Clients depend on the old replicas until the sync has finished, so it does not wait long for a slow source.
pub(crate) async fn compare_to_sync(
    coordinator: &Coordinator,
    place: &Place,
    sources: &Sources,
) -> Option<DigestComparison> {
    let comparison = Comparison { me: coordinator.me(), sets: sources.pulled_sets() };
    let straggler_timeout = Duration::from_millis(coordinator.limits.straggler_timeout_ms);
    let replies = summaries(coordinator, place, comparison, DigestScope::Everything, straggler_timeout).await?;
    let own_tree = &replies.get(&comparison.me)?.tree;
    if coordinator.replica.is_block_partition(place.partition) {
        sources.compare_references::<NodeRules>(own_tree, &replies)
    } else {
        sources.compare::<NodeRules>(own_tree, &replies)
    }
}

/// Collects the summaries of this node and the other replicas. Returns `None` if too few respond.
///
/// Collection ends as soon as a quorum has the same root as this node. Once a quorum has returned different roots, the
/// remaining nodes get `straggler_timeout` to respond.
async fn summaries(
    coordinator: &Coordinator,
    place: &Place,
    comparison: Comparison<'_>,
    scope: DigestScope,
    straggler_timeout: Duration,
) -> Option<Replies<Summary>> {
    // Do not wait for nodes that cannot compute a root now, or whose latest request of any kind went unanswered.
    let evaluate = |replies: &Replies<Option<Root>>| {
        let unreachable = coordinator.replica.unreachable(|node| node != comparison.me);
        comparison.evaluate_roots(&roots(replies), |node| replies.contains_key(&node) || unreachable.contains(&node))
    };
    if evaluate(&Replies::new()) == Roots::TooFew {
        return None;
    }
    let mut members = comparison.sets.members();
    if !members.contains(&comparison.me) {
        members.push(comparison.me);
    }
    let requests = members.into_iter().map(|node| (node, Call::Digest(scope)));
    let mut quorum_since = None;
    let is_enough = |replies: &Replies<Option<Root>>| {
        let now = coordinator.env.clock.monotonic();
        if comparison.evaluate_roots(&roots(replies), |_| true) == Roots::Differing {
            quorum_since.get_or_insert(now);
        }
        let has_timed_out = quorum_since.is_some_and(|since| now.saturating_sub(since) >= straggler_timeout);
        has_timed_out || evaluate(replies) != Roots::Open
    };
    let replies = coordinator
        .poll(place, Lane::Bulk, requests, ROOT_TIMEOUT, |call_reply| Some(root(call_reply)), is_enough)
        .await;
    let selection = match evaluate(&replies) {
        Roots::TooFew => return None,
        Roots::Alike => TreeSelection::MatchingOwn,
        Roots::Differing | Roots::Open => TreeSelection::All,
    };
    trees(coordinator, place, comparison.me, &replies, selection).await
}

/// Fetches the trees for these roots. Nodes with the same root as this node are not queried, because they have its
/// tree.
async fn trees(
    coordinator: &Coordinator,
    place: &Place,
    me: NodeId,
    replies: &Replies<Option<Root>>,
    selection: TreeSelection,
) -> Option<Replies<Summary>> {
    let roots = roots(replies);
    let own_root = *roots.get(&me)?;
    let is_queried = |node: NodeId, root: Digest| node == me || selection == TreeSelection::All && root != own_root;
    let queried = roots.iter().filter(|(node, root)| is_queried(**node, **root));
    let requests = queried.map(|(node, root)| (*node, Call::Leaves(*root)));
    let never_enough = |_: &Replies<Tree>| false;
    let trees = coordinator.poll(place, Lane::Bulk, requests, LEAVES_TIMEOUT, leaves, never_enough).await;
    let tree_of = |node: NodeId, root: Digest| {
        let from = if root == own_root { me } else { node };
        trees.get(&from).filter(|tree| tree.root() == root).cloned()
    };
    let summaries = replies.iter().filter_map(|(node, reply)| {
        let (root, watermark) = (*reply)?;
        let tree = tree_of(*node, root)?;
        Some((*node, Summary { tree, watermark }))
    });
    Some(summaries.collect_tree())
}

/// The trees that are needed in addition to this node's.
#[derive(Clone, Copy, PartialEq, Eq)]
enum TreeSelection {
    /// The trees of all nodes that returned a root.
    All,
    /// Only the trees that equal this node's.
    MatchingOwn,
}

fn roots(replies: &Replies<Option<Root>>) -> Replies<Digest> {
    let roots_by_node = replies.iter().filter_map(|(node, root)| Some((*node, (*root)?.0)));
    roots_by_node.collect_tree()
}

fn root(call_reply: CallReply) -> Option<Root> {
    if let CallReply::Digest { root, watermark } = call_reply { Some((root, watermark)) } else { None }
}

fn leaves(call_reply: CallReply) -> Option<Tree> {
    if let CallReply::Leaves(leaves) = call_reply { leaves } else { None }
}
