//! A node that is restored from a snapshot, and a peer, which learn of adoptions in any order
//! ([`trellis_spec::incarnation`]). The prefix of a script is `a`.
//!
//! The `stale-copy` world checks how a missing position is detected. Here, the peer knows the writes that it has seen.
//!
//! | Letter | Actor |
//! |---|---|
//! | `W` | The node commits a write, and reports it to the peer. |
//! | `R` | Takes a snapshot of the node's directory, and later restores it. |
//! | `A` | The operator decides an adoption. |
//! | `N` | The node or the peer handles the latest adoption that it knows, or learns a later one. |
//! | `C` | The node checks the position that the peer has stored. |

use trellis_spec::incarnation::{History, adoption_at_rejection, applies_adoption};
use trellis_spec::layout::LayoutVersion;

use super::{Action, Findings, System};
use crate::worlds::rules::MutantRules;

const STAYS_REJECTED: &str = "an adoption does not clear a rejection for a write that followed it";
const STAYS_ADOPTED: &str = "an adopted directory is not rejected for a write that preceded the adoption";
const CLEARED: &str = "an adoption clears a rejection";
const REJECTED_AGAIN: &str = "a directory is rejected after an adoption";

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Directory {
    /// The writes in the log, as a bit set.
    writes: u8,
    history: History,
    known: LayoutVersion,
    recorded: LayoutVersion,
    /// For the checker: the last adoption that the node has applied.
    applied: LayoutVersion,
    /// For the checker: the latest adoption that preceded a write for which the directory is rejected.
    rejected_after: Option<LayoutVersion>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Pair {
    decided: LayoutVersion,
    node: Directory,
    snapshot: Option<Directory>,
    peer_adoption: LayoutVersion,
    /// The writes that the peer has seen since its last adoption.
    peer_writes: u8,
    /// The actors that have finished, as a bit set.
    finished: u16,
}

impl Pair {
    fn is_missing_writes(&self) -> bool {
        self.peer_writes & !self.node.writes != 0
    }

    fn handle_adoption(&mut self, findings: &mut Findings) -> Option<&'static str> {
        let node = &mut self.node;
        let has_adoption = node.known > LayoutVersion::default();
        (has_adoption && applies_adoption::<MutantRules>(node.recorded, node.known)).then_some(())?;
        findings.require(STAYS_REJECTED, node.rejected_after.take() < Some(node.known));
        findings.witness(CLEARED, node.history.rejection().is_some());
        node.history.clear_rejection();
        node.recorded = node.recorded.max(node.known);
        node.applied = node.known;
        Some("the node applies its latest adoption")
    }

    fn check(&mut self, findings: &mut Findings) -> Option<&'static str> {
        self.is_missing_writes().then_some(())?;
        let node = &mut self.node;
        node.recorded = adoption_at_rejection::<MutantRules>(node.recorded, self.peer_adoption)?;
        node.history.reject(0);
        node.rejected_after = node.rejected_after.max(Some(self.peer_adoption));
        findings.require(STAYS_ADOPTED, self.peer_adoption >= node.applied);
        findings.witness(REJECTED_AGAIN, self.peer_adoption > LayoutVersion::default());
        Some("reject the directory")
    }
}

impl System for Pair {
    const INVARIANTS: &[&str] = &[STAYS_REJECTED, STAYS_ADOPTED];
    const WITNESSES: &[&str] = &[CLEARED, REJECTED_AGAIN];

    fn new(_: &str, _: usize) -> Self {
        Pair::default()
    }

    fn role(letter: char) -> (&'static str, usize) {
        match letter {
            'W' => ("writer", 1),
            'R' | 'A' => ("operator", 1),
            'N' => ("layouts", 3),
            _ => ("node", 1),
        }
    }

    fn step(&mut self, letter: char, action: Action, findings: &mut Findings) -> Option<&'static str> {
        (self.finished & 1 << action.actor == 0).then_some(())?;
        let description = match (letter, action.choice) {
            ('W', _) => {
                (self.node.history.rejection().is_none() && !self.is_missing_writes()).then_some(())?;
                self.node.writes |= 1 << action.actor;
                self.peer_writes = self.node.writes;
                "commit and report a write"
            }
            ('R', _) => {
                let Some(snapshot) = self.snapshot.take() else {
                    self.snapshot = Some(self.node.clone());
                    return Some("take a snapshot");
                };
                self.node = snapshot;
                "restore the snapshot"
            }
            ('A', _) => {
                self.decided = self.decided.next();
                "decide an adoption"
            }
            ('N', 0) => return self.handle_adoption(findings),
            ('N', 1) => {
                self.node.known = self.node.known.next().min(self.decided);
                return Some("the node learns of an adoption");
            }
            ('N', _) => {
                (self.peer_adoption < self.decided).then_some(())?;
                self.peer_adoption = self.peer_adoption.next();
                self.peer_writes = 0;
                return Some("the peer applies an adoption");
            }
            _ => return self.check(findings),
        };
        self.finished |= 1 << action.actor;
        Some(description)
    }

    fn facts(&self) -> Vec<String> {
        let status = self.node.history.rejection().map_or("not rejected", |_| "rejected");
        vec![
            format!("the node is {status}, and has recorded adoption {}", self.node.recorded.0),
            format!("the node has {} writes", self.node.writes.count_ones()),
            format!(
                "the peer has seen {} writes since adoption {}",
                self.peer_writes.count_ones(),
                self.peer_adoption.0
            ),
        ]
    }
}
