//! The layouts of the partition: the transition, the handover of node 0, and the force.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use trellis_spec::block::{BlockRecords, cleared_by_handover};
use trellis_spec::layout::{Forced, Knowledge, Layout, Member, View, initial};
use trellis_spec::quorum::{NodeId, ReplicaSets};
use trellis_spec::share::{Pieces, may_release};

use super::{Cluster, File, Findings, KEEPS_DECODABLE, NODES, Node, Record, Set, has, indexes, require};
use crate::worlds::rules::{MutantRules, PARTITION};

/// An election, a retirement, and the sync of each node without each source.
pub(super) const TRANSITION_CHOICES: usize = 2 + NODES * NODES;
/// Three outcomes of a force, the operator's command, and the scan of each node.
pub(super) const FORCE_CHOICES: usize = 4 + NODES;

const LOST: Set = 0b0110;

/// The owners in the first, the second and the forced layout.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) enum Plan {
    /// `3`: node 0 is always one of the owners, of which there are three.
    #[default]
    Three,
    /// `5`: node 0 is one of five owners.
    Five,
    /// `s`: node 0 stays, and both other owners are replaced.
    Stays,
    /// `b`: node 0 is replaced, and the force gives the partition back to it.
    Back,
    /// `a`: node 0 is replaced, and stays away.
    Away,
}

/// The layouts that a node knows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Stage {
    #[default]
    First,
    /// The first two layouts are active.
    Moving,
    /// The first layout is retired.
    Moved,
    /// The survivors have synced for the forced layout.
    Forced,
}

impl Plan {
    const ALL: [Plan; 5] = [Plan::Three, Plan::Five, Plan::Stays, Plan::Back, Plan::Away];

    pub(super) fn of(initial: &str) -> Self {
        let index = "35sba".chars().position(|letter| initial.starts_with(letter));
        Plan::ALL[index.expect("the script starts with a plan")]
    }

    fn layouts(self) -> [Set; 3] {
        match self {
            Plan::Three => [0b0111, 0b0111, 0b1001],
            Plan::Five => [0b1_1111, 0b1_1111, 0b1_1001],
            Plan::Stays => [0b0111, 0b1_1001, 0b1_1001],
            Plan::Back => [0b0111, 0b1110, 0b1001],
            Plan::Away => [0b0111, 0b1110, 0b1000],
        }
    }

    /// The owners in the oldest and in the newest active layout.
    fn active(self, stage: Stage) -> [Set; 2] {
        let [first, second, forced] = self.layouts();
        match stage {
            Stage::First => [first; 2],
            Stage::Moving => [first, second],
            Stage::Moved => [second; 2],
            Stage::Forced => [forced; 2],
        }
    }

    fn knowledge_by_stage(self) -> [Knowledge; 4] {
        let member = |index: u8| Member {
            id: node_id(index.into()),
            ..Member::storage([index; 32], [index; 16], index.to_string(), 1)
        };
        let assignment = |owners: Set| vec![indexes(owners).map(|node| node as u16).collect()];
        let followed = |mut knowledge: Knowledge, owners: Set, forced: Option<Forced>| {
            let newest = knowledge.newest().expect("there is a first layout").clone();
            let next = Layout {
                version: newest.version.next(),
                previous: newest.hash(),
                assignment: assignment(owners),
                forced,
                ..newest
            };
            knowledge.learn(next).expect("the layout follows the newest one");
            knowledge
        };
        let retired = |mut knowledge: Knowledge| {
            let hi = knowledge.view(PARTITION).hi;
            knowledge.adopt_view(PARTITION, View { lo: hi, hi });
            knowledge
        };
        let [first, second, forced] = self.layouts();
        let base = initial((0..NODES as u8).map(member).collect(), 3, 1).expect("there are enough members");
        let first = Knowledge::of(Layout { assignment: assignment(first), ..base });
        let moving = followed(first.clone(), second, None);
        let moved = retired(moving.clone());
        let force = Forced {
            lost: indexes(LOST).map(node_id).collect(),
            doubtful: BTreeSet::from([PARTITION]),
            ..Forced::default()
        };
        let forced = retired(followed(moved.clone(), forced, Some(force)));
        [first, moving, moved, forced]
    }
}

static KNOWLEDGE: LazyLock<[[Knowledge; 4]; 5]> = LazyLock::new(|| Plan::ALL.map(Plan::knowledge_by_stage));

pub(super) fn node_id(index: usize) -> NodeId {
    NodeId(index as u64)
}

fn is_majority(of: Set, nodes: Set) -> bool {
    2 * (of & nodes).count_ones() > of.count_ones()
}

impl Cluster {
    pub(super) fn knowledge(&self, stage: Stage) -> &'static Knowledge {
        &KNOWLEDGE[self.plan as usize][stage as usize]
    }

    pub(super) fn view(&self, stage: Stage) -> View {
        self.knowledge(stage).view(PARTITION)
    }

    pub(super) fn replica_sets(&self, stage: Stage) -> ReplicaSets {
        self.knowledge(stage).replica_sets::<MutantRules>(PARTITION, self.view(stage))
    }

    /// The owners in the newest layout.
    pub(super) fn owners(&self) -> Set {
        self.plan.active(self.stage)[1]
    }

    /// The owners in any active layout.
    pub(super) fn members(&self) -> Set {
        let [oldest, newest] = self.plan.active(self.stage);
        oldest | newest
    }

    pub(super) fn is_quorum(&self, nodes: Set) -> bool {
        self.plan.active(self.stage).iter().all(|owners| is_majority(*owners, nodes))
    }

    /// Lets a node learn the layouts of a request, and checks the request's view.
    pub(super) fn admit(&mut self, node: usize, requested: Stage) -> Option<()> {
        require(self.stage != Stage::Forced || !has(LOST, node))?;
        let stage = self.nodes[node].stage.max(requested);
        let knowledge = self.knowledge(stage);
        knowledge.admit::<MutantRules>(node_id(node), PARTITION, self.view(requested)).ok()?;
        self.nodes[node].stage = stage;
        Some(())
    }

    pub(super) fn advance_transition(&mut self, choice: usize) -> Option<&'static str> {
        match (choice, self.stage) {
            (0, Stage::First) => {
                self.stage = Stage::Moving;
                Some("elect the second layout")
            }
            (1, Stage::Moving) => {
                require(is_majority(self.owners(), self.nodes_with(|node| node.is_synced)))?;
                self.stage = Stage::Moved;
                Some("retire the first layout")
            }
            (2.., Stage::Moving | Stage::Moved) => self.sync((choice - 2) / NODES, (choice - 2) % NODES),
            _ => None,
        }
    }

    /// Syncs an owner from the oldest active layout, of which one node is silent.
    fn sync(&mut self, node: usize, silent: usize) -> Option<&'static str> {
        let [oldest, _] = self.plan.active(self.stage);
        require(has(self.owners(), node) && !self.nodes[node].is_synced && has(oldest, silent))?;
        let sources = oldest & !(1 << silent);
        for participant in indexes(sources | 1 << node) {
            self.nodes[participant].stage = self.stage;
        }
        self.pull(node, sources);
        self.nodes[node].is_synced = true;
        Some("sync an owner")
    }

    /// Whether node 0 is in no active layout, and all owners are synced.
    pub(super) fn is_handover_due(&self) -> bool {
        let unsynced = self.owners() & self.nodes_with(|node| !node.is_synced);
        !has(self.members(), 0) && unsynced == 0
    }

    /// Drops the live references whose owners have verified the block, and removes the file with the last reference.
    pub(super) fn hand_over(&mut self, findings: &mut Findings) -> Option<&'static str> {
        require(self.is_handover_due() && self.query.is_none())?;
        self.nodes[0].stage = self.stage;
        require(!self.retains())?;
        let stored = match self.nodes[0].file {
            File::Missing => Pieces::NONE,
            File::Intact | File::Corrupt => self.pieces_of(1),
        };
        let is_released = |version: &usize| {
            let verified = self.nodes_with(|node| node.file == File::Intact && has(node.references, *version));
            may_release::<MutantRules>(stored, self.pieces_of(verified & self.owners()))
        };
        let version = indexes(self.nodes[0].references & self.live).find(is_released)?;
        self.nodes[0].references &= !(1 << version);
        if self.nodes[0].references == 0 {
            let was_intact = self.nodes[0].file == File::Intact;
            findings.require(KEEPS_DECODABLE, !was_intact || self.can_decode(self.owners()));
            self.remove_file(findings);
        }
        Some("hand over a live reference")
    }

    pub(super) fn record_cleared(&mut self) -> Option<&'static str> {
        let node = self.nodes[0];
        let records = BlockRecords {
            has_references: node.references != 0,
            has_marks: matches!(self.record, Some(Record::Marked(_))),
            has_retained: self.record == Some(Record::Retained),
        };
        let cleared = cleared_by_handover::<MutantRules>(self.knowledge(node.stage), node_id(0), PARTITION, records);
        self.cleared = self.cleared.max(cleared.unwrap_or_default());
        let has_left = node.stage == Stage::Moved && !has(self.owners(), 0);
        self.history.was_emptied |= has_left && node.references == 0 && self.record.is_none();
        Some("record the partition as cleared if it is empty")
    }

    pub(super) fn recover(&mut self, choice: usize) -> Option<&'static str> {
        match choice {
            0 => self.force(self.live).map(|()| "force a layout that keeps the rows"),
            1 => self.force(0).map(|()| "force a layout that loses the rows"),
            2 => self.force(self.live | 1).map(|()| "force a layout that reverts the deletion of the first version"),
            3 => self.free_retained(),
            _ => self.scan(choice - 4),
        }
    }

    /// Forces the layout, after which these versions are live. All survivors learn of it, and the owners sync.
    fn force(&mut self, live: Set) -> Option<()> {
        let is_second_known = self.stage > Stage::First || self.plan == Plan::Three;
        require(self.stage < Stage::Forced && is_second_known)?;
        let has_left = !has(self.owners(), 0);
        self.history.may_retain = has_left && !self.history.was_emptied;
        self.history.must_retain = has_left && self.nodes[0].file != File::Missing && self.live & !live != 0;
        let sources = self.members() & !LOST;
        self.stage = Stage::Forced;
        self.live = live;
        self.renew_needed();
        for node in indexes(LOST) {
            self.nodes[node] = Node::default();
        }
        self.nodes[0].stage = Stage::Forced;
        for node in indexes(self.owners()) {
            self.pull(node, sources);
            self.nodes[node].stage = Stage::Forced;
            self.nodes[node].is_synced = true;
        }
        Some(())
    }

    pub(super) fn scan(&mut self, node: usize) -> Option<&'static str> {
        require(self.stage == Stage::Forced && has(self.owners() | 1, node))?;
        // A former owner, which is node 0, restores only the references of blocks that it could delete.
        let is_concerned = has(self.owners(), node) || self.record.is_some() || self.nodes[0].references != 0;
        if is_concerned && !self.nodes[node].has_scanned {
            self.add_references(node, self.live);
        }
        self.nodes[node].has_scanned = true;
        Some("restore the references that rows need")
    }

    /// The operator's command, which may precede the recovery of any node.
    pub(super) fn free_retained(&mut self) -> Option<&'static str> {
        require(self.stage == Stage::Forced)?;
        self.cleared = self.view(Stage::Forced).hi;
        if self.record == Some(Record::Retained) {
            self.mark();
        }
        self.history.may_retain = false;
        self.history.must_retain = false;
        Some("free the retained blocks")
    }
}
