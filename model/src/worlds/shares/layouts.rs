//! The layouts of a script, and tables of what `trellis-spec` derives from them.

use std::collections::BTreeMap;

use trellis_spec::block::Pulling;
use trellis_spec::layout::assign::{Proof, ZoneRedundancy};
use trellis_spec::layout::{Epoch, Forced, Health, Knowledge, Layout, LayoutRequirements, Member, Partition, Sources};
use trellis_spec::quorum::{NodeId, ReplicaSets, majority};
use trellis_spec::share::{self, Confirmations, Share};

use super::state::{Cuts, NODES_MAX, Set, Span, layout_version};
use crate::worlds::rules::MutantRules;

/// The only block partition.
pub(super) const PARTITION: Partition = Partition(1);

/// The layouts, oldest first.
#[derive(Clone, Debug, Default)]
pub(super) struct Layouts(Vec<LayoutTable>);

#[derive(Clone, Debug)]
pub(super) struct LayoutTable {
    pub(super) owners: Set,
    pub(super) shares: [Option<Share>; NODES_MAX],
    /// The nodes that this or an earlier layout has declared lost.
    pub(super) lost: Set,
    /// The number of owners whose loss every block must survive.
    tolerance: usize,
    /// Whether a conversion may start, for a bucket with copies and for a coded one.
    pub(super) is_convertible: [bool; 2],
    /// The sets of owners whose equal confirmations allow a trim.
    trim_quorums: Vec<Set>,
    /// The views that end with this layout, by their oldest layout.
    views: Vec<ViewTable>,
}

#[derive(Clone, Debug)]
pub(super) struct ViewTable {
    pub(super) knowledge: Knowledge,
    pub(super) sets: ReplicaSets,
    /// The surviving owners of all active layouts.
    pub(super) members: Set,
    /// The smallest quorums of the oldest layout.
    pub(super) quorums: Vec<Set>,
    /// The nodes from which a sync pulls.
    pub(super) sources: Set,
    /// The sets of sources that complete a pull.
    pub(super) pull_quorums: Vec<Set>,
    pub(super) may_skip_sync: bool,
}

pub(super) fn node_id(index: usize) -> NodeId {
    NodeId(index as u64)
}

/// The indices of the nodes with these letters.
pub(super) fn indices(letters: &str) -> impl Iterator<Item = usize> {
    letters.bytes().map(|letter| usize::from(letter - b'A'))
}

fn set_of<'a>(nodes: impl IntoIterator<Item = &'a NodeId>) -> Set {
    nodes.into_iter().map(|node| node.0 as usize).collect()
}

impl Layouts {
    /// Appends the layout that a script writes as `scheme:nodes`.
    pub(super) fn push(&mut self, scheme: &str, nodes: &str) {
        let hi = self.count();
        let previous = self.0.last();
        let mut knowledge = previous.map_or_else(Knowledge::default, |table| table.views[0].knowledge.clone());
        let layout = successor(&knowledge, scheme, nodes);
        knowledge.learn(layout.clone()).expect("the layout is the successor");
        let owners = set_of(&layout.replicas(PARTITION));
        let spare_copies = majority(layout.replication_factor.into()) - 1;
        self.0.push(LayoutTable {
            owners,
            shares: std::array::from_fn(|node| layout.share(node_id(node), PARTITION)),
            lost: set_of(knowledge.lost()),
            tolerance: layout.code().map_or(spare_copies, |code| code.parity().into()),
            is_convertible: [false, true].map(|is_coded| share::is_convertible::<MutantRules>(&layout, is_coded)),
            trim_quorums: owners.subsets().filter(|set| may_trim(owners, *set, Set::NONE)).collect(),
            views: (0..=hi).map(|lo| ViewTable::new(knowledge.clone(), Span { lo, hi })).collect(),
        });
    }

    pub(super) fn count(&self) -> u8 {
        self.0.len() as u8
    }

    pub(super) fn get(&self, index: u8) -> &LayoutTable {
        &self.0[usize::from(index)]
    }

    pub(super) fn view(&self, span: Span) -> &ViewTable {
        &self.get(span.hi).views[usize::from(span.lo)]
    }

    /// All possible views.
    pub(super) fn spans(&self) -> impl Iterator<Item = Span> {
        (0..self.count()).flat_map(|hi| (0..=hi).map(move |lo| Span { lo, hi }))
    }

    /// The owners of all layouts.
    pub(super) fn nodes(&self) -> Set {
        self.0.iter().map(|table| table.owners).fold(Set::NONE, Set::union)
    }

    /// Whether the layouts up to `newest` declare more owners of some layout lost than it tolerates.
    pub(super) fn exceed_tolerance(&self, newest: u8) -> bool {
        let lost = self.get(newest).lost;
        let is_exceeded =
            |table: &LayoutTable| lost.iter().filter(|node| table.owners.has(*node)).count() > table.tolerance;
        self.0.iter().any(is_exceeded)
    }
}

impl LayoutTable {
    pub(super) fn may_trim(&self, cuts: Cuts) -> bool {
        match cuts.dissenting {
            Set::NONE => self.trim_quorums.contains(&cuts.confirmed),
            dissenting => may_trim(self.owners, cuts.confirmed, dissenting),
        }
    }
}

fn may_trim(owners: Set, confirmed: Set, dissenting: Set) -> bool {
    let mut confirmations = Confirmations::new(owners.iter().map(node_id).collect());
    for owner in confirmed.iter() {
        confirmations.on_cut(node_id(owner), dissenting.has(owner));
    }
    confirmations.may_trim::<MutantRules>()
}

impl ViewTable {
    fn new(mut knowledge: Knowledge, span: Span) -> Self {
        knowledge.adopt_view(PARTITION, span.view());
        let sets = knowledge.replica_sets::<MutantRules>(PARTITION, span.view());
        let oldest = sets.iter().next().expect("the newest layout has no lost owner");
        let is_quorum = |set: &Set| set.iter().count() == oldest.quorum_size();
        // All intact nodes pull from the same sources.
        let sources = Sources::of::<MutantRules>(&knowledge, node_id(0), PARTITION, Health::Whole);
        let completes_pull = |set: &Set| {
            let mut pulling = Pulling::<MutantRules>::new(sources.pulled_sets().clone());
            set.iter().for_each(|node| pulling.on_pulled(node_id(node), Vec::new()));
            pulling.is_complete()
        };
        let sources = set_of(&sources.pull_nodes());
        ViewTable {
            members: set_of(&sets.members()),
            quorums: set_of(oldest.nodes()).subsets().filter(is_quorum).collect(),
            pull_quorums: sources.subsets().filter(completes_pull).collect(),
            may_skip_sync: share::may_skip_sync::<MutantRules>(&knowledge, PARTITION),
            sources,
            sets,
            knowledge,
        }
    }
}

fn successor(knowledge: &Knowledge, scheme: &str, nodes: &str) -> Layout {
    let (owners, lost) = nodes.split_once('-').unwrap_or((nodes, ""));
    let member = |index| Member { id: node_id(index), ..Member::storage([0; 32], [0; 16], "zone", 1) };
    let mut requirements = LayoutRequirements {
        members: (0..NODES_MAX).map(member).collect(),
        replication_factor: owners.len() as u8,
        redundancy: ZoneRedundancy::Maximum,
    };
    let mut slots: Vec<u16> = indices(owners).map(|index| index as u16).collect();
    match scheme {
        "copies" => {}
        "witness" => requirements.members[usize::from(slots[2])].set_witness(true),
        code => requirements.set_code(Some(code.parse().expect("the script names a supported code"))),
    }
    if requirements.code().is_none() {
        slots.sort_unstable();
    }
    let newest = knowledge.newest();
    let version = newest.map_or(layout_version(0), |layout| layout.version.next());
    let force = || Forced::assess(knowledge, Epoch(version.0), indices(lost).map(node_id).collect());
    Layout {
        version,
        previous: newest.map(Layout::hash).unwrap_or_default(),
        replication_factor: requirements.replication_factor,
        redundancy: requirements.redundancy,
        members: requirements.members,
        assignment: vec![slots],
        barred: BTreeMap::new(),
        proof: Proof::default(),
        forced: (!lost.is_empty()).then(force),
    }
}
