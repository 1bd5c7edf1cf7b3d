//! One block, its references on every node, and the deletion of its file on node 0 ([`trellis_spec::block`]).
//!
//! The first version is live, and every owner has its reference. A later version shares the block, so a write followed by a
//! deletion is a rename. Each request of node 0 is a step. Writes, syncs and proofs of death are atomic, because other claims
//! cover them. The other nodes delete no file: node 0 takes each of their roles in some [`Plan`].
//!
//! The initial state starts with the letter of a plan, which these letters can follow:
//!
//! | Letter | Initial state |
//! |---|---|
//! | `m` | The transition to the second layout has finished. |
//! | `r` | The object can be renamed twice, instead of once. |
//! | `k` | The files are fragments of the code 2+1. |
//! | `t` | The other owners have so many dead references that their lists are truncated. |
//!
//! | Letter | Actor |
//! |---|---|
//! | `C` | Writes the next version on any quorum, or deletes a version. |
//! | `G` | The collector of node 0 drops dead references, queries the owners, and deletes or retains the block. |
//! | `D` | Delays one reply to the collector. |
//! | `K` | The collector compares digests instead of listing references. |
//! | `O` | Another node drops its dead references. |
//! | `R` | An owner repairs its references and its file. |
//! | `X` | Corrupts a file silently. A write that finds the file adds only its reference. |
//! | `L` | Elects the second layout, syncs one of its owners, or retires the first one. |
//! | `H` | Node 0 hands over its live references, or records the partition as cleared. |
//! | `F` | Forces a layout without nodes 1 and 2, scans the rows for lost references, or frees the retained blocks. |
//! | `P` | Checks that node 0 can free its space while the other nodes only reply. |
//!
//! # What is not checked
//!
//! - A version that is acknowledged during a query is not protected on the querying node. Its write has stored the block
//!   on a majority.
//! - The force is atomic. Clocks, disk space, trims and witnesses are not modelled.
//! - The mutants `in-sync-trusts-mark` and `live-reference-not-adopted` change the world's collector, so they check only
//!   the design.

mod collector;
mod layouts;
mod progress;

use trellis_spec::block::Mark;
use trellis_spec::layout::LayoutVersion;
use trellis_spec::share::{Code, Pieces, Share};

use super::{Action, Findings, System};
use collector::Query;
use layouts::{Plan, Stage};

const KEEPS_NEEDED: &str = "a block is kept if it has been in use since the query started, or a reference was dropped";
const KEEPS_DECODABLE: &str = "after a handover of an intact file, the owners can decode the block";
const KEEPS_RETAINED: &str =
    "a former owner keeps the block of a row that a force has lost, until an operator frees it";
const FREES_GARBAGE: &str =
    "a node deletes an unused block with any other node down, unless it had the block at a force";
const EMPTIES: &str = "a former owner hands over a block that all owners have intact";
const REMOVED: &str = "the node removes its file";

const NODES: usize = 5;
const VERSIONS: usize = 3;
/// The dead version whose references fill a list.
const FILLER: usize = VERSIONS;

/// A set of nodes or of versions, with one bit for each.
type Set = u8;

fn has(set: Set, index: usize) -> bool {
    set >> index & 1 == 1
}

fn indexes(set: Set) -> impl Iterator<Item = usize> {
    (0..NODES).filter(move |index| has(set, *index))
}

fn require(condition: bool) -> Option<()> {
    condition.then_some(())
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
enum File {
    #[default]
    Missing,
    Intact,
    Corrupt,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Node {
    references: Set,
    file: File,
    /// The layouts that the node knows.
    stage: Stage,
    is_synced: bool,
    /// Whether it has restored its references after the force.
    has_scanned: bool,
}

/// The record of node 0 for a block without references.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Record {
    Marked(Mark),
    Retained,
}

/// What the checker knows, independently of the rules.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct History {
    /// The versions that have been live since the start of the query, the last drop of a reference and the force. When the
    /// node learns of a death, the versions that have taken over the block without a gap join them.
    needed: Set,
    /// Whether some version has been live at every instant since those three events.
    is_in_use: bool,
    /// Whether a round of the handover has found node 0 without the block.
    was_emptied: bool,
    /// Whether node 0 had left, but had not been found empty, at a force after which no operator has freed its blocks.
    may_retain: bool,
    /// Whether it also had the file then, and the force lost a row that used it.
    must_retain: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Cluster {
    plan: Plan,
    is_coded: bool,
    /// The newest stage that any node knows.
    stage: Stage,
    nodes: [Node; NODES],
    unwritten: Set,
    live: Set,
    record: Option<Record>,
    cleared: LayoutVersion,
    query: Option<Query>,
    history: History,
}

impl Cluster {
    fn nodes_with(&self, predicate: impl Fn(&Node) -> bool) -> Set {
        let matching = (0..NODES).filter(|node| predicate(&self.nodes[*node]));
        matching.map(|node| 1 << node).sum()
    }

    /// The pieces that the files of these nodes have when they are intact.
    fn pieces_of(&self, nodes: Set) -> Pieces {
        let share = |node: usize| match Code::TwoOne.fragment(node as u8 % 3).filter(|_| self.is_coded) {
            Some(fragment) => Share::Fragment(fragment),
            None => Share::Copy,
        };
        indexes(nodes).map(share).collect()
    }

    /// Whether the intact files of these nodes determine the block.
    fn can_decode(&self, nodes: Set) -> bool {
        let intact = nodes & self.nodes_with(|node| node.file == File::Intact);
        intact.count_ones() >= if self.is_coded { 2 } else { 1 }
    }

    fn add_references(&mut self, node: usize, versions: Set) {
        self.nodes[node].references |= versions;
        if node == 0 && versions != 0 {
            self.record = None;
        }
    }

    /// Copies the live references of `sources`, and fetches the block unless the node has a file.
    fn pull(&mut self, node: usize, sources: Set) {
        let listed = indexes(sources).fold(0, |all, source| all | self.nodes[source].references);
        self.add_references(node, listed & self.live);
        let is_wanted = self.nodes[node].file == File::Missing && self.nodes[node].references & self.live != 0;
        if is_wanted && self.can_decode(Set::MAX) {
            self.nodes[node].file = File::Intact;
        }
    }

    fn write(&mut self, replicas: Set) -> Option<&'static str> {
        let version = indexes(self.unwritten).next()?;
        require(replicas & !self.members() == 0 && self.is_quorum(replicas))?;
        for node in indexes(replicas) {
            self.nodes[node].stage = self.stage;
            self.add_references(node, 1 << version);
            if self.nodes[node].file == File::Missing {
                self.nodes[node].file = File::Intact;
            }
        }
        self.unwritten &= !(1 << version);
        self.live |= 1 << version;
        Some("write a version that uses the block")
    }

    fn delete_version(&mut self, version: usize) -> Option<&'static str> {
        require(has(self.live, version))?;
        self.live &= !(1 << version);
        self.history.needed &= self.live;
        self.history.is_in_use &= self.live != 0;
        Some("delete a version")
    }

    fn repair(&mut self, node: usize) -> Option<&'static str> {
        require(has(self.owners(), node) && self.live != 0)?;
        self.nodes[node].stage = self.stage;
        if self.nodes[node].file == File::Corrupt && self.can_decode(Set::MAX) {
            self.nodes[node].file = File::Intact;
        }
        self.pull(node, self.members());
        Some("repair an owner")
    }

    fn remove_file(&mut self, findings: &mut Findings) {
        findings.require(KEEPS_RETAINED, !self.history.must_retain);
        findings.witness(REMOVED, self.nodes[0].file != File::Missing);
        self.nodes[0].file = File::Missing;
        self.record = None;
        self.end_query();
    }
}

impl System for Cluster {
    const INVARIANTS: &[&str] = &[KEEPS_NEEDED, KEEPS_DECODABLE, KEEPS_RETAINED, FREES_GARBAGE, EMPTIES];
    const WITNESSES: &[&str] = &[REMOVED];

    fn new(initial: &str, _: usize) -> Self {
        let mut cluster = Cluster {
            plan: Plan::of(initial),
            is_coded: initial.contains('k'),
            unwritten: if initial.contains('r') { 0b110 } else { 0b010 },
            live: 0b001,
            ..Cluster::default()
        };
        for node in indexes(cluster.owners()) {
            let is_crowded = initial.contains('t') && node > 0;
            cluster.nodes[node].references = cluster.live | Set::from(is_crowded) << FILLER;
            cluster.nodes[node].file = File::Intact;
        }
        if initial.contains('m') {
            let sources = cluster.owners();
            cluster.stage = Stage::Moved;
            for node in indexes(sources | cluster.owners()) {
                cluster.pull(node, sources);
                cluster.nodes[node].stage = Stage::Moved;
                cluster.nodes[node].is_synced = has(cluster.owners(), node);
            }
        }
        cluster
    }

    fn role(letter: char) -> (&'static str, usize) {
        match letter {
            'C' => ("client", VERSIONS + (1 << NODES)),
            'G' => ("collector", collector::CHOICES),
            'D' => ("network", NODES),
            'K' => ("comparison", 1),
            'O' => ("peer", NODES - 1),
            'R' => ("repair", NODES),
            'X' => ("disk", NODES),
            'L' => ("transition", layouts::TRANSITION_CHOICES),
            'H' => ("handover", 2),
            'F' => ("operator", layouts::FORCE_CHOICES),
            _ => ("progress", 1),
        }
    }

    fn step(&mut self, letter: char, Action { choice, .. }: Action, findings: &mut Findings) -> Option<&'static str> {
        match letter {
            'C' if choice < VERSIONS => self.delete_version(choice),
            'C' => self.write((choice - VERSIONS) as Set),
            'G' => self.collect(choice, findings),
            'D' if choice == 0 => self.deliver_delayed_reply(),
            'D' => self.delay_reply(choice),
            'K' => self.compare(),
            'O' => {
                self.nodes[choice + 1].references &= self.live;
                Some("drop the dead references of another node")
            }
            'R' => self.repair(choice),
            'X' => {
                let file = &mut self.nodes[choice].file;
                *file = (*file == File::Intact).then_some(File::Corrupt)?;
                Some("corrupt a file")
            }
            'L' => self.advance_transition(choice),
            'H' if choice == 0 => self.hand_over(findings),
            'H' => self.record_cleared(),
            'F' => self.recover(choice),
            _ => self.check_progress(findings),
        }
    }

    fn facts(&self) -> Vec<String> {
        let versions = |set: Set| Vec::from_iter(indexes(set));
        let describe = |index: usize| {
            let node = self.nodes[index];
            let references = versions(node.references);
            format!("node {index}: references {references:?}, file {:?}", node.file)
        };
        let cluster = format!("live versions {:?}, {:?}", versions(self.live), self.stage);
        let record = format!("record of node 0: {:?}, cleared {}", self.record, self.cleared.0);
        indexes(self.members() | 1).map(describe).chain([cluster, record]).collect()
    }
}
