//! A block file whose reference a forced layout has lost ([`trellis_spec::block::usage`]).
//!
//! One object may use the block. Its row is on three replicas, in one of two positions of the order of the scan. A second
//! letter after the initial `u` describes the file and the row:
//!
//! | Letter | Initial state |
//! |---|---|
//! | `l` | The file has no reference. Two replicas have the row. |
//! | `s` | The file has no reference. Only one replica has the row. |
//! | `d` | The file has the reference of another version, which is dead. Two replicas have the row. |
//! | `o` | The file has no reference, and no layout was forced. The row is in a data directory that is not mounted. |
//! | none | The file has no reference, and there is no row. |
//!
//! | Letter | Actor |
//! |---|---|
//! | `S` | Scans the replicas, of which any can be silent, and restores the reference or removes the file. |
//! | `R` | Relocates the row: stores it in the earlier position on a majority, and then removes it from the later one. |
//! | `X` | Corrupts one copy of the row. |
//! | `G` | Collects the dead reference, and deletes the block if it has no other. |

use std::collections::BTreeSet;

use trellis_spec::block::usage::{UsageScan, may_delete_blocks, may_remove_files};
use trellis_spec::layout::LayoutVersion;
use trellis_spec::quorum::{NodeId, ReplicaSets};

use super::{Action, Findings, System};
use crate::worlds::rules::MutantRules;

const KEEPS_FILE: &str = "the file of a block that a row uses is not deleted";
const RESOLVED: &str = "the file gets its reference back, is removed, or outlasts a scan without a force";

const REPLICAS: usize = 3;
const POSITIONS: usize = 2;
const FORCED: LayoutVersion = LayoutVersion(2);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
enum Slot {
    #[default]
    Empty,
    Intact,
    Corrupt,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Replica {
    slots: [Slot; POSITIONS],
    relocations: u8,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Cluster {
    replicas: [Replica; REPLICAS],
    is_used: bool,
    has_reference: bool,
    has_dead_reference: bool,
    is_deleted: bool,
    is_damaged: bool,
    forced: LayoutVersion,
    /// The forced layout after which the references were restored.
    restored: LayoutVersion,
    /// The evidence of the scan, the number of slots that it has passed, and the replicas that were silent.
    scan: Option<(UsageScan<u8>, usize, BTreeSet<usize>)>,
    is_scan_finished: bool,
}

fn node(index: usize) -> NodeId {
    NodeId(index as u64)
}

impl Cluster {
    /// Each count is read in one step. That is no restriction, because the counts only grow.
    fn scan(&mut self, is_silent: bool) -> Option<&'static str> {
        if self.is_scan_finished {
            return None;
        }
        let counts = (0..REPLICAS).map(|index| (node(index), self.replicas[index].relocations));
        let Some((scan, passed, silent)) = &mut self.scan else {
            self.scan = Some((UsageScan::new(counts.collect()), 0, BTreeSet::new()));
            return Some("read the counts of relocations");
        };
        if let Some(replica) = self.replicas.get(*passed / POSITIONS) {
            match replica.slots[*passed % POSITIONS] {
                _ if is_silent => _ = silent.insert(*passed / POSITIONS),
                Slot::Empty => {}
                Slot::Intact => self.has_reference = true,
                Slot::Corrupt => scan.on_unreadable_row(),
            }
            *passed += 1;
            return Some(if is_silent { "get no page" } else { "read a page" });
        }
        let scanned = (0..REPLICAS).filter(|index| !silent.contains(index)).map(node);
        let sets = ReplicaSets::new(vec![(0..REPLICAS).map(node).collect()]);
        scan.on_partition(sets, scanned.collect());
        counts.for_each(|(node, count)| scan.on_final_count(node, &count));
        if scan.covers_quorums::<MutantRules>() {
            self.restored = self.forced;
        }
        let is_unused = scan.proves_unused::<MutantRules>() && !self.has_reference && !self.has_dead_reference;
        self.is_deleted |= is_unused && may_remove_files::<MutantRules>(self.forced, LayoutVersion::default());
        self.is_scan_finished = true;
        Some("read the counts again, and remove the file if it is unused")
    }

    fn relocate(&mut self, index: usize) -> Option<&'static str> {
        let count = |position: usize| {
            let replicas = self.replicas.iter();
            replicas.filter(|replica| replica.slots[position] != Slot::Empty).count()
        };
        let has_source = count(1) > 0;
        let is_stored = count(0) > REPLICAS / 2;
        let replica = &mut self.replicas[index];
        if is_stored {
            replica.slots[1] = Slot::Empty;
            return Some("remove the row from its old position");
        }
        if !has_source || replica.slots[0] != Slot::Empty {
            return None;
        }
        replica.slots[0] = Slot::Intact;
        replica.relocations += 1;
        Some("store the row in its new position")
    }

    fn corrupt(&mut self, index: usize) -> Option<&'static str> {
        let mut slots = self.replicas[index].slots.iter_mut();
        let slot = slots.find(|slot| **slot == Slot::Intact).filter(|_| !self.is_damaged)?;
        *slot = Slot::Corrupt;
        self.is_damaged = true;
        Some("corrupt a copy of the row")
    }

    fn collect(&mut self) -> Option<&'static str> {
        let may_delete = self.has_dead_reference && may_delete_blocks::<MutantRules>(self.forced, self.restored);
        self.is_deleted |= may_delete && !self.has_reference;
        may_delete.then_some("delete the block unless it has another reference")
    }
}

impl System for Cluster {
    const INVARIANTS: &[&str] = &[KEEPS_FILE];
    const WITNESSES: &[&str] = &[RESOLVED];

    fn new(initial: &str, _: usize) -> Self {
        let holders = match initial {
            "ul" | "ud" => 2,
            "us" => 1,
            _ => 0,
        };
        let mut cluster = Cluster {
            is_used: holders > 0 || initial == "uo",
            forced: if initial == "uo" { LayoutVersion::default() } else { FORCED },
            has_dead_reference: initial == "ud",
            ..Cluster::default()
        };
        for replica in cluster.replicas.iter_mut().rev().take(holders) {
            replica.slots[1] = Slot::Intact;
        }
        cluster
    }

    fn role(letter: char) -> (&'static str, usize) {
        match letter {
            'S' => ("scan", 2),
            'R' => ("relocation", REPLICAS),
            'X' => ("fault", REPLICAS),
            _ => ("collector", 1),
        }
    }

    fn step(&mut self, letter: char, Action { choice, .. }: Action, findings: &mut Findings) -> Option<&'static str> {
        let description = match letter {
            'S' => self.scan(choice == 1)?,
            'R' => self.relocate(choice)?,
            'X' => self.corrupt(choice)?,
            _ => self.collect()?,
        };
        findings.require(KEEPS_FILE, !(self.is_used && self.is_deleted));
        let is_left_alone = self.is_scan_finished && self.forced != FORCED;
        findings.witness(RESOLVED, self.has_reference || self.is_deleted || is_left_alone);
        Some(description)
    }

    fn facts(&self) -> Vec<String> {
        let file = match (self.is_deleted, self.has_reference) {
            (true, _) => "the file is deleted",
            (false, true) => "the file has its reference",
            (false, false) => "the file has no reference of the object",
        };
        let replicas = self.replicas.iter().enumerate();
        let replicas = replicas.map(|(index, replica)| format!("replica {index}: {:?}", replica.slots));
        replicas.chain([file.to_owned()]).collect()
    }
}
