//! The collector of node 0, which drives a [`ReferenceQuery`].

use std::sync::LazyLock;

use trellis_spec::block::usage::may_delete_blocks;
use trellis_spec::block::{Dead, Mark, MarkedBlock, ReferenceQuery, ReferenceState, retains_blocks};
use trellis_spec::digest::leaves::{Leaf, LeafSet};
use trellis_spec::flaw::{Flaw, Rules, Sound};
use trellis_spec::layout::LayoutVersion;
use trellis_spec::row::{Address, BlockName, BlockReference, Bucket, BucketId, BucketState, VersionId};
use trellis_spec::share::REFERENCES_MAX;

use super::layouts::{Stage, node_id};
use super::{Cluster, FILLER, Findings, KEEPS_NEEDED, NODES, Record, Set, has, indexes, require};
use crate::worlds::rules::{MutantRules, PARTITION};

/// The steps that have no argument precede those with a node or a version.
const SIMPLE_STEPS: usize = 6;
pub(super) const CHOICES: usize = SIMPLE_STEPS + NODES + FILLER + 1;

const BLOCK: BlockName = BlockName([7; 32]);

/// The proof for each version. The world uses it only while the version is dead.
static PROOFS: LazyLock<Vec<Dead>> = LazyLock::new(|| {
    let bucket = Bucket {
        id: BucketId::default(),
        name: String::new(),
        created_ms: 0,
        owner: String::new(),
        grants: [].into(),
        shards: 1,
        state: BucketState::Deleted,
    };
    let proof = |version| {
        let BlockReference { owner, version, .. } = reference(version, 0);
        Dead::with_bucket::<Sound>(owner, version, &bucket).expect("the bucket is deleted")
    };
    (0..=FILLER).map(proof).collect()
});

fn reference(version: usize, until: u64) -> BlockReference {
    BlockReference {
        block: BLOCK,
        owner: Address::object(BucketId::default(), 1, b"key"),
        version: VersionId([version as u8; 16]),
        until,
    }
}

/// The reply of a node with these references. It ends one reference after the limit, and the filler comes first.
fn list(references: Set) -> Vec<BlockReference> {
    if has(references, FILLER) {
        Vec::from_iter((0..=REFERENCES_MAX as u64).map(|until| reference(FILLER, until)))
    } else {
        Vec::from_iter(indexes(references).map(|version| reference(version, 0)))
    }
}

/// A query in flight.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Query {
    evidence: ReferenceQuery<MutantRules>,
    /// The layouts that node 0 knew at the start.
    stage: Stage,
    /// The round, the sender and the references of a reply that has not arrived.
    delayed: Option<(u32, usize, Set)>,
}

impl Cluster {
    pub(super) fn collect(&mut self, choice: usize, findings: &mut Findings) -> Option<&'static str> {
        match choice {
            0 => self.drop_dead_references(),
            1 => self.start_query(),
            2 => self.delete_block(findings),
            3 => self.adopt_references(),
            4 => {
                self.end_query();
                Some("abandon the query")
            }
            5 => {
                self.nodes[0].stage = self.stage;
                Some("learn the layouts")
            }
            _ if choice < SIMPLE_STEPS + NODES => self.request_list(choice - SIMPLE_STEPS),
            _ => self.prove_dead(choice - SIMPLE_STEPS - NODES),
        }
    }

    /// Marks the block. Marks differ only while a query can confuse them, which bounds the number of states.
    pub(super) fn mark(&mut self) {
        let since_us = self.query.is_some().into();
        self.record = Some(Record::Marked(Mark { since_us }));
    }

    pub(super) fn end_query(&mut self) {
        self.query = None;
        self.history.needed = 0;
        self.history.is_in_use = false;
        if let Some(Record::Marked(_)) = self.record {
            self.mark();
        }
    }

    /// From now on, the node must keep the block for the versions that are live.
    pub(super) fn renew_needed(&mut self) {
        if self.query.is_some() {
            self.history.needed = self.live;
            self.history.is_in_use = self.live != 0;
        }
    }

    pub(super) fn drop_dead_references(&mut self) -> Option<&'static str> {
        require(self.nodes[0].references & !self.live != 0)?;
        self.nodes[0].references &= self.live;
        if self.nodes[0].references == 0 {
            self.mark();
        }
        self.renew_needed();
        Some("drop the dead references")
    }

    pub(super) fn start_query(&mut self) -> Option<&'static str> {
        let (Some(Record::Marked(mark)), None) = (self.record, &self.query) else {
            return None;
        };
        require(!self.retains())?;
        let stage = self.nodes[0].stage;
        let marked = MarkedBlock { partition: PARTITION, block: BLOCK, mark };
        let mut evidence = ReferenceQuery::new(node_id(0), marked, self.view(stage), self.replica_sets(stage));
        if MutantRules::has_flaw(Flaw::InSyncTrustsMark) {
            // The node was in sync in the initial state.
            evidence.on_compared(&LeafSet::default());
        }
        self.query = Some(Query { evidence, stage, delayed: None });
        self.renew_needed();
        Some("read the mark, and start a query")
    }

    /// Serves a request of the current round. Returns that round, and the references of the node.
    fn serve(&mut self, node: usize) -> Option<(u32, Set)> {
        let query = self.query.as_ref().filter(|query| query.evidence.awaits(node_id(node)))?;
        let round = query.evidence.round();
        let stage = query.stage;
        self.admit(node, stage)?;
        Some((round, self.nodes[node].references))
    }

    pub(super) fn request_list(&mut self, node: usize) -> Option<&'static str> {
        let (round, references) = self.serve(node)?;
        let query = self.query.as_mut()?;
        query.evidence.on_listed(round, node_id(node), list(references));
        Some("list the references of an owner")
    }

    pub(super) fn delay_reply(&mut self, node: usize) -> Option<&'static str> {
        let (round, references) = self.serve(node)?;
        let query = self.query.as_mut().filter(|query| query.delayed.is_none())?;
        query.delayed = Some((round, node, references));
        Some("list the references of an owner, and delay the reply")
    }

    pub(super) fn deliver_delayed_reply(&mut self) -> Option<&'static str> {
        let query = self.query.as_mut()?;
        let (round, node, references) = query.delayed.take()?;
        query.evidence.on_listed(round, node_id(node), list(references));
        Some("deliver the delayed reply")
    }

    /// A leaf is equal on two nodes if they have the same references.
    pub(super) fn compare(&mut self) -> Option<&'static str> {
        let stage = self.query.as_ref()?.stage;
        self.admit(0, stage)?;
        let own = self.nodes[0].references;
        let equal = self.nodes_with(|node| node.references == own);
        let agreeing = indexes(equal).filter(|node| self.admit(*node, stage).is_some());
        let agreeing = Vec::from_iter(agreeing.map(node_id));
        let mut doubtful = LeafSet::default();
        if !self.replica_sets(stage).has_quorum(|node| agreeing.contains(&node)) {
            doubtful.insert(Leaf::of(&BLOCK.0));
        }
        self.query.as_mut()?.evidence.on_compared(&doubtful);
        Some("compare the digests")
    }

    /// The versions of the listed references that the query does not discount.
    fn listed_versions(&self) -> Option<Set> {
        let listed = self.query.as_ref()?.evidence.possibly_live();
        Some(listed.iter().fold(0, |all, listed| all | 1 << listed.version.0[0]))
    }

    pub(super) fn prove_dead(&mut self, version: usize) -> Option<&'static str> {
        require(has(self.listed_versions()? & !self.live, version))?;
        self.query.as_mut()?.evidence.on_dead(PROOFS[version].clone());
        if self.history.is_in_use {
            self.renew_needed();
        }
        Some("prove a listed version dead")
    }

    pub(super) fn adopt_references(&mut self) -> Option<&'static str> {
        let alive = self.listed_versions()? & self.live;
        require(alive != 0 && self.record.is_some() && !MutantRules::has_flaw(Flaw::LiveReferenceNotAdopted))?;
        self.add_references(0, alive);
        self.end_query();
        Some("store the live references that were listed")
    }

    pub(super) fn retains(&self) -> bool {
        let knowledge = self.knowledge(self.nodes[0].stage);
        retains_blocks::<MutantRules>(knowledge, node_id(0), PARTITION, self.cleared)
    }

    /// Decides under the block's lock.
    pub(super) fn delete_block(&mut self, findings: &mut Findings) -> Option<&'static str> {
        let Some(Record::Marked(mark)) = self.record else {
            return None;
        };
        if self.retains() {
            self.record = Some(Record::Retained);
            self.end_query();
            return Some("retain the block");
        }
        let node = self.nodes[0];
        let view = self.view(node.stage);
        let forced_if = |condition: bool| if condition { view.hi } else { LayoutVersion::default() };
        // The permit precedes the lock, so a force may follow it.
        let query = self.query.as_ref()?;
        let damaged = forced_if(query.stage == Stage::Forced);
        require(may_delete_blocks::<MutantRules>(damaged, forced_if(node.has_scanned)))?;
        let unused = query.evidence.unused()?;
        require(unused.holds::<MutantRules>(ReferenceState::Marked(mark), view))?;
        findings.require(KEEPS_NEEDED, self.history.needed == 0);
        self.remove_file(findings);
        Some("delete the block")
    }
}
