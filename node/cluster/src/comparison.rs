//! Compares what this node holds of a partition with what others hold: for repairs with the other replicas, for a sync with
//! its sources.
//!
//! All of them are asked at once, so that what is written meanwhile shows as a difference as seldom as may be. They tell the
//! roots of their trees; only where these say too little, leaves are asked for. What follows from it is decided by
//! [`trellis_spec::digest::comparison`], and for syncs by [`Sources::compare`].

use std::time::Duration;

use trellis_env::seeded::NodeRules;
use trellis_link::Lane;
use trellis_spec::digest::comparison::{Comparison, Roots, Summary, Summed};
use trellis_spec::digest::leaves::{Digest, LeafSet, Tree};
use trellis_spec::layout::{Compared, Sources};
use trellis_spec::local::Fences;
use trellis_spec::peer::{Answer, Call};
use trellis_spec::quorum::{NodeId, Verdict, Vote};
use trellis_spec::row::Row;
use trellis_spec::stamp::Stamp;
use trellis_spec::tombstone::Periods;

use crate::coordinator::Coordinator;
use crate::coordinator::quorum::poll::Told;
use crate::coordinator::routing::place::Place;
use crate::replica::Replica;

/// How long a root may take: a partition may have to be read for it, and the disk be asked for each of its blocks.
const ROOT_WITHIN: Duration = Duration::from_secs(900);
/// How long leaves may take whose root was told before.
const LEAVES_WITHIN: Duration = Duration::from_secs(10);

/// A root, and the floor of a partition of rows.
type Root = (Digest, Stamp);

/// Schedules an immediate comparison of every partition on this node.
pub fn compare_now(replica: &Replica) {
    replica.repairs().looks.doubt(&replica.partitions_of_blocks());
    replica.repairs().compare_all(&replica.layouts().now());
}

/// Marks this node's block partitions as unverified and schedules their comparison. Called after a disk change.
pub fn recheck_blocks(replica: &Replica) {
    replica.repairs().doubt(&replica.partitions_of_blocks());
}

/// The result of a comparison with the other replicas.
pub(crate) struct Difference {
    /// The leaves in which this node may lack something.
    pub doubtful: LeafSet,
    /// Whether one quorum had the same rows as this node in all leaves.
    pub(crate) has_same_root: bool,
    /// What the digests of the last round covered. Those of earlier rounds covered all rows.
    pub summed: Summed,
}

impl Difference {
    /// Combines this round with a later one. A leaf is in sync if either round found it on a quorum.
    fn and(self, later: Difference) -> Difference {
        let doubtful = self.doubtful.both(&later.doubtful);
        Difference { doubtful, ..later }
    }
}

/// Returns `None` if too few replicas respond.
pub(crate) async fn compare(coordinator: &Coordinator, place: &Place) -> Option<Difference> {
    let replica = &coordinator.replica;
    let lacking = replica.repairs().copies.lacking(place.partition);
    let first = compare_once(coordinator, place, Summed::ALL_ROWS).await?;
    // What was missing here before is not on its way.
    if first.doubtful.is_empty() || !first.doubtful.both(&lacking).is_empty() {
        return Some(first);
    }
    // Writes that were in flight have usually reached every replica after this delay.
    let patience = Duration::from_millis(coordinator.limits.patience_ms);
    coordinator.env.clock.sleep(patience).await;
    let second = first.and(compare_once(coordinator, place, Summed::ALL_ROWS).await?);
    if second.doubtful.is_empty() || replica.is_of_blocks(place.partition) {
        return Some(second);
    }
    // Old tombstones can also make digests differ when nothing is missing.
    let summed = match replica.has_purged_during_comparison(place.partition) {
        // Replicas purge one after another. A repair would restore the tombstones, and interrupt the purge.
        true => without_old_tombstones(coordinator),
        // Older releases include old tombstones only in the digests for a sync.
        false => Summed::Everything,
    };
    Some(second.and(compare_once(coordinator, place, summed).await?))
}

fn without_old_tombstones(coordinator: &Coordinator) -> Summed {
    let periods = Periods::of_age(coordinator.limits.tombstone_age_us());
    Summed::Values {
        tombstones_since_us: periods.compared_since(coordinator.env.clock.wall_us()),
    }
}

async fn compare_once(coordinator: &Coordinator, place: &Place, summed: Summed) -> Option<Difference> {
    let comparison = Comparison {
        me: coordinator.me(),
        sets: &place.sets,
    };
    // A repair that is not needed costs more than waiting for those who may show that.
    let told = summaries(coordinator, place, comparison, summed, ROOT_WITHIN).await?;
    let roots = told.iter().map(|(node, summary)| (*node, summary.tree.root()));
    Some(Difference {
        doubtful: comparison.doubtful(&told)?,
        has_same_root: comparison.judge(&roots.collect(), |_| true) == Roots::Alike,
        summed,
    })
}

/// The newest fence of each shard on a quorum of the partition; `None` if too few replicas respond.
pub(crate) async fn newest_fences(coordinator: &Coordinator, place: &Place) -> Option<Fences> {
    let scan = Call::Scan {
        from: b"f".to_vec(),
        to: b"g".to_vec(),
        limit: u32::MAX,
        gate: None,
    };
    let read = |answer| {
        let Answer::Scanned(page) = answer else { return None };
        page.bound.is_none().then_some(page.rows)
    };
    let is_quorum = |told: &Told<_>| {
        let vote = |node| if told.contains_key(&node) { Vote::Yes } else { Vote::No };
        place.sets.verdict(vote) == Verdict::Reached
    };
    let asked = place.sets.members().into_iter().map(|node| (node, scan.clone()));
    let told = coordinator
        .poll(place, Lane::Control, asked, LEAVES_WITHIN, read, is_quorum)
        .await;
    let mut newest = Fences::new();
    for (_, row) in told.values().flatten() {
        if let Some(Row::Fence(fence)) = row.content.live() {
            let version = newest.entry(fence.shard).or_default();
            *version = fence.version.max(*version);
        }
    }
    is_quorum(&told).then_some(newest)
}

/// What a sync from these sources has to pull; nothing if too few answered. Clients need the older replicas until it is
/// over: one that is slow holds nobody up.
pub(crate) async fn compare_to_sync(coordinator: &Coordinator, place: &Place, sources: &Sources) -> Option<Compared> {
    let comparison = Comparison {
        me: coordinator.me(),
        sets: sources.pulled_sets(),
    };
    let patience = Duration::from_millis(coordinator.limits.patience_ms);
    let told = summaries(coordinator, place, comparison, Summed::Everything, patience).await?;
    let own = &told.get(&comparison.me)?.tree;
    match coordinator.replica.is_of_blocks(place.partition) {
        true => sources.compare_references::<NodeRules>(own, &told),
        false => sources.compare::<NodeRules>(own, &told),
    }
}

/// What this node and the others tell of their copies; nothing if that is too little. Once a quorum has the root of this
/// node, nobody else is waited for; once it has told other roots, others are for as long as `patience`.
async fn summaries(
    coordinator: &Coordinator,
    place: &Place,
    comparison: Comparison<'_>,
    summed: Summed,
    patience: Duration,
) -> Option<Told<Summary>> {
    // Nobody waits for those who cannot tell now, or gave no answer when they were last asked anything, as it is now.
    let judge = |told: &Told<Option<Root>>| {
        let away = coordinator.replica.repairs().contact.away(|node| node != comparison.me);
        comparison.judge(&roots(told), |node| told.contains_key(&node) || away.contains(&node))
    };
    if judge(&Told::new()) == Roots::TooFew {
        return None;
    }
    let mut members = comparison.sets.members();
    if !members.contains(&comparison.me) {
        members.push(comparison.me);
    }
    let ask = members.into_iter().map(|node| (node, Call::Digest(summed)));
    let mut quorum_since = None;
    let is_enough = |told: &Told<Option<Root>>| {
        let now = coordinator.env.clock.monotonic();
        if comparison.judge(&roots(told), |_| true) == Roots::Differing {
            quorum_since.get_or_insert(now);
        }
        let is_over = quorum_since.is_some_and(|since| now.saturating_sub(since) >= patience);
        is_over || judge(told) != Roots::Open
    };
    let told = coordinator
        .poll(
            place,
            Lane::Bulk,
            ask,
            ROOT_WITHIN,
            |answer| Some(root(answer)),
            is_enough,
        )
        .await;
    let others = match judge(&told) {
        Roots::TooFew => return None,
        Roots::Alike => Others::Alike,
        Roots::Differing | Roots::Open => Others::All,
    };
    trees(coordinator, place, comparison.me, &told, others).await
}

/// The trees below these roots. Of those that are alike one is asked for.
async fn trees(
    coordinator: &Coordinator,
    place: &Place,
    me: NodeId,
    told: &Told<Option<Root>>,
    others: Others,
) -> Option<Told<Summary>> {
    let roots = roots(told);
    let own = *roots.get(&me)?;
    let is_asked = |node: NodeId, root: Digest| node == me || others == Others::All && root != own;
    let asked = roots.iter().filter(|(node, root)| is_asked(**node, **root));
    let ask = asked.map(|(node, root)| (*node, Call::Leaves(*root)));
    let everybody = |_: &Told<Tree>| false;
    let trees = coordinator
        .poll(place, Lane::Bulk, ask, LEAVES_WITHIN, leaves, everybody)
        .await;
    let known = |node: NodeId, root: Digest| {
        let from = if root == own { me } else { node };
        trees.get(&from).filter(|tree| tree.root() == root).cloned()
    };
    let summaries = told.iter().filter_map(|(node, told)| {
        let (root, floor) = (*told)?;
        let tree = known(*node, root)?;
        Some((*node, Summary { tree, floor }))
    });
    Some(summaries.collect())
}

/// Whose trees are wanted besides the own one.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Others {
    /// Those of everybody who told a root.
    All,
    /// Those that are like the own one.
    Alike,
}

fn roots(told: &Told<Option<Root>>) -> Told<Digest> {
    let known = told.iter().filter_map(|(node, root)| Some((*node, (*root)?.0)));
    known.collect()
}

fn root(answer: Answer) -> Option<Root> {
    if let Answer::Digest { root, floor } = answer {
        Some((root, floor))
    } else {
        None
    }
}

fn leaves(answer: Answer) -> Option<Tree> {
    if let Answer::Leaves(leaves) = answer {
        leaves
    } else {
        None
    }
}
