//! Collects the owners' evidence that marked blocks are [unused](ReferenceQuery).
//!
//! One comparison of digests usually covers all blocks of a partition, without reading a disk. For the other blocks, the
//! owners list their references one after another, until a quorum has none that may be live.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};

use trellis_env::boxed;
use trellis_env::seeded::NodeRules;
use trellis_locks::Mutex;
use trellis_spec::block::{Dead, MarkedBlock, ReferenceQuery, Unused};
use trellis_spec::digest::leaves::LeafSet;
use trellis_spec::quorum::NodeId;
use trellis_spec::row::{BlockName, BlockReference};

use super::verdict::{Subject, Verdict};
use super::{Collector, Version};
use crate::coordinator::routing::place::Place;
use crate::differences::leaves_with_other_references;

/// The number of lists that are requested from each owner, on average. A busy block waits for the next pass.
const LISTS_PER_OWNER: usize = 3;
/// The number of cached verdicts. It limits the memory to a few megabytes.
const VERDICTS_MAX: usize = 4096;

/// What the owners have reported about a marked block.
pub(super) enum Evidence {
    Unused(Unused),
    /// The version of this reference, which this node is missing, uses the block.
    Used(BlockReference),
    /// Too few owners have replied, or a version that they have listed is undecided.
    Inconclusive,
}

/// The verdict on a listed reference.
#[derive(Clone)]
enum Listed {
    Alive,
    Dead(Vec<Dead>),
    Undecided,
}

/// The state that the blocks of one pass over the marks share.
#[derive(Default)]
pub(super) struct EvidencePass {
    /// Whether a comparison has timed out. The others would wait for the same replica.
    has_slow_comparison: AtomicBool,
    /// The owners for which a request has timed out. They get no further ones.
    silent: Mutex<BTreeSet<NodeId>>,
    /// The verdicts by version and deadline. A version can have thousands of blocks.
    verdicts: Mutex<BTreeMap<(Version, u64), Listed>>,
}

impl Collector {
    /// The leaves in which no quorum has this node's references; `None` if a comparison is impossible or unnecessary.
    #[boxed]
    pub(super) async fn compare_references<'a>(&'a self, pass: &'a EvidencePass, place: &'a Place) -> Option<LeafSet> {
        let coordinator = &*self.coordinator;
        let me = coordinator.me();
        let is_owner = place.sets.members().contains(&me);
        let is_own_vote_enough = place.sets.has_quorum(|node| node == me);
        let is_possible = is_owner && self.has_responsive_quorum(pass, place);
        if !is_possible || is_own_vote_enough || pass.has_slow_comparison.load(Ordering::Relaxed) {
            return None;
        }
        let comparison = leaves_with_other_references(coordinator, place);
        let result = coordinator.env.timeout(coordinator.block_timeout(), comparison).await;
        pass.has_slow_comparison.fetch_or(result.is_err(), Ordering::Relaxed);
        result.ok().flatten()
    }

    /// Queries the owners about a block. `doubtful` is the result of a comparison that started after its mark was read.
    #[boxed]
    pub(super) async fn evidence<'a>(
        &'a self,
        pass: &'a EvidencePass,
        place: &'a Place,
        doubtful: Option<&'a LeafSet>,
        marked: MarkedBlock,
    ) -> Evidence {
        let coordinator = &*self.coordinator;
        let mut query = ReferenceQuery::<NodeRules>::new(coordinator.me(), marked, place.view, place.sets.clone());
        if let Some(doubtful) = doubtful {
            query.on_compared(doubtful);
        }
        let mut owners = coordinator.nearest_first(place.sets.members());
        for _ in 0..LISTS_PER_OWNER * owners.len() {
            if query.unused().is_some() || !self.has_responsive_quorum(pass, place) {
                break;
            }
            let is_next = |owner: &NodeId| query.awaits(*owner) && self.is_responsive(pass, *owner);
            let Some(owner) = owners.iter().copied().find(is_next) else {
                break;
            };
            let round = query.round();
            let Some(references) = self.list_references(pass, place, owner, marked.block).await else {
                owners.retain(|other| *other != owner);
                continue;
            };
            query.on_listed(round, owner, references);
            for reference in query.possibly_live().into_iter().filter(|listed| !is_permanent(listed)) {
                match self.listed_verdict(pass, &reference).await {
                    Listed::Alive => return Evidence::Used(reference),
                    Listed::Dead(proofs) => proofs.into_iter().for_each(|proof| query.on_dead(proof)),
                    Listed::Undecided => {}
                }
            }
        }
        if let Some(unused) = query.unused() {
            return Evidence::Unused(unused);
        }
        // A permanent reference is copied only if it may prevent every quorum, because it keeps the block for good.
        let has_all_lists = place.sets.members().into_iter().all(|owner| !query.awaits(owner));
        let permanent = query.possibly_live().into_iter().find(is_permanent);
        permanent.filter(|_| has_all_lists).map_or(Evidence::Inconclusive, Evidence::Used)
    }

    async fn list_references(
        &self,
        pass: &EvidencePass,
        place: &Place,
        owner: NodeId,
        block: BlockName,
    ) -> Option<Vec<BlockReference>> {
        self.state.lock().steps += 1;
        // An error may concern only this block, so it does not make the owner count as silent.
        let Some(reply) = self.coordinator.try_inspect_block(owner, place, block).await else {
            pass.silent.lock().insert(owner);
            return None;
        };
        reply.map(|state| state.references)
    }

    async fn listed_verdict(&self, pass: &EvidencePass, reference: &BlockReference) -> Listed {
        let version = (reference.owner.clone(), reference.version);
        let key = (version.clone(), reference.until);
        let cached = pass.verdicts.lock().get(&key).cloned();
        if let Some(cached) = cached {
            return cached;
        }
        // This node's copy of the row may be as stale as its references, so only a quorum decides.
        let listed = match self.verdict(&Subject::Version(version, reference.until), true).await {
            Verdict::Alive => Listed::Alive,
            Verdict::Dead(proofs) => Listed::Dead(proofs),
            Verdict::DeadUpload(_) | Verdict::Undecided(_) => Listed::Undecided,
        };
        let mut verdicts = pass.verdicts.lock();
        if verdicts.len() >= VERDICTS_MAX {
            verdicts.clear();
        }
        verdicts.insert(key, listed.clone());
        listed
    }

    fn has_responsive_quorum(&self, pass: &EvidencePass, place: &Place) -> bool {
        place.sets.has_quorum(|node| self.is_responsive(pass, node))
    }

    fn is_responsive(&self, pass: &EvidencePass, node: NodeId) -> bool {
        self.coordinator.is_connected(node) && !pass.silent.lock().contains(&node)
    }
}

/// Whether this is the replacement for a corrupt reference, which no proof covers.
fn is_permanent(reference: &BlockReference) -> bool {
    reference.until == u64::MAX
}
