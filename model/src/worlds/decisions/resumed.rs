//! A node whose machine is rolled back to a snapshot that includes its memory, and one of its peers.
//!
//! The steps are those of `node/cluster/src/peers`. A *greeting* reads the length of the log, checks the position that the
//! peer has stored, and reports that length. A failed greeting *seals* the last report. See `docs/design/stale-copies.md`.
//!
//! The prefix of a script lists the events that can happen, in any order: a write (`w`), a restart (`s`), a broken
//! connection (`b`), and a snapshot with a later rollback (`r`).
//!
//! | Letter | Actor |
//! |---|---|
//! | `E` | Causes one of the events. |
//! | `G` | Takes the next step of a greeting, or lets the greeting fail. |
//! | `N` | Connects to the peer, or persists the sealed reports. |

use std::collections::BTreeMap;

use trellis_spec::incarnation::{
    History, Position, Start, checks_before_report, checks_new_connection, updated_position, was_reported,
};

use super::{Action, Findings, System};
use crate::worlds::rules::MutantRules;

const NOT_SERVED: &str = "no peer that has seen a lost write is served";
const ONLY_RESTORED: &str = "only a restored directory is rejected";
const REJECTED_RUNNING: &str = "a resumed process is rejected although its log has caught up";
const REJECTED_BY_SEAL: &str = "only a sealed report reveals the rollback";
const SERVES: &str = "the peer is served after all events";

const EVENTS: [char; 4] = ['w', 's', 'b', 'r'];

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Stage {
    Querying,
    /// The peer's stored position is in the node's memory.
    Replied(Position),
    Checked,
    Reported,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Greeting {
    commits: u64,
    stage: Stage,
    /// Whether the node has connected again since its query.
    has_reconnected: bool,
}

/// The disk and the memory of the node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Machine {
    /// The commits. Each write has its own bit, and a start is zero.
    log: Vec<u8>,
    history: History,
    /// The sealed commit of each incarnation.
    sealed: BTreeMap<u64, u64>,
    sealed_on_disk: BTreeMap<u64, u64>,
    incarnation: u64,
    opened_at: u64,
    reported: u64,
    is_accepted: bool,
    is_unchecked: bool,
    greeting: Option<Greeting>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Pair {
    node: Machine,
    snapshot: Option<Machine>,
    is_connected: bool,
    /// The position that the peer has stored.
    stored: Position,
    /// How often each of the [`EVENTS`] can still happen.
    events_left: [u8; 4],
    /// For the checker: the writes that any report has covered.
    seen_writes: u8,
    is_restored: bool,
    /// For the checker: whether the documented exception applies.
    has_restarted_unsealed: bool,
}

impl Machine {
    fn commits(&self) -> u64 {
        self.log.len() as u64
    }

    fn writes_until(&self, commits: u64) -> u8 {
        self.log.iter().take(commits as usize).sum()
    }

    fn last_report(&self) -> Position {
        let incarnation = self.incarnation;
        let commits = self.reported;
        Position { incarnation, commits }
    }

    fn is_current(&self) -> bool {
        self.is_accepted && !self.is_unchecked
    }

    fn start(&mut self, nonce: u32) {
        self.log.push(0);
        let start = Start { nonce, number: self.history.starts().len() as u64 + 1, opened_at: self.commits() };
        self.history.record_start::<MutantRules>(start);
        (self.incarnation, self.opened_at, self.reported) = (start.incarnation(true), start.opened_at, start.opened_at);
        (self.is_accepted, self.is_unchecked, self.greeting) = (false, false, None);
        self.sealed.clone_from(&self.sealed_on_disk);
    }

    fn start_greeting(&mut self) {
        let commits = self.commits();
        let needs_check = checks_before_report::<MutantRules>(self.reported, commits) || !self.is_current();
        if !needs_check {
            self.sealed.clear();
        }
        self.greeting = Some(Greeting {
            commits,
            stage: if needs_check { Stage::Querying } else { Stage::Checked },
            has_reconnected: false,
        });
    }

    fn check(&mut self, stored: Position, has_reconnected: bool, findings: &mut Findings) {
        let sealed = (self.sealed.iter()).map(|(&incarnation, &commits)| Position { incarnation, commits });
        let is_in_history = self.history.contains::<MutantRules>(stored);
        if is_in_history && was_reported::<MutantRules>(sealed.chain([self.last_report()]), stored) {
            self.sealed.clear();
            self.is_unchecked &= has_reconnected;
        } else {
            let is_running = stored.incarnation == self.incarnation;
            findings.witness(REJECTED_RUNNING, is_running && self.commits() >= stored.commits);
            findings.witness(REJECTED_BY_SEAL, !is_running && is_in_history);
            self.history.reject(stored.commits);
        }
    }
}

impl Pair {
    fn is_stale(&self) -> bool {
        self.seen_writes & !self.node.writes_until(self.node.commits()) != 0
    }

    fn cause_event(&mut self, index: usize) -> Option<&'static str> {
        let left = self.events_left[index].checked_sub(1)?;
        if EVENTS[index] == 'r' && self.snapshot.is_none() {
            self.snapshot = Some(self.node.clone());
            return Some("take a snapshot of the disk and the memory");
        }
        self.events_left[index] = left;
        self.is_connected &= EVENTS[index] == 'w';
        Some(match EVENTS[index] {
            'w' => {
                self.node.log.push(1 << left);
                "commit a write"
            }
            's' => {
                self.has_restarted_unsealed |= self.is_stale()
                    && self.stored.incarnation == self.node.incarnation
                    && self.node.commits() > self.node.reported
                    && !self.node.sealed_on_disk.contains_key(&self.node.incarnation);
                self.node.start(u32::from(left) + 1);
                "restart"
            }
            'r' => {
                (self.node, self.is_restored) = (self.snapshot.take()?, true);
                "resume from the snapshot"
            }
            _ => "break the connection",
        })
    }

    fn continue_greeting(&mut self, findings: &mut Findings) -> Option<&'static str> {
        let Some(mut greeting) = self.node.greeting.take() else {
            self.node.start_greeting();
            return Some("read the length of the log");
        };
        let (stage, description) = match greeting.stage {
            Stage::Querying | Stage::Reported if !self.is_connected => return None,
            Stage::Querying => (Stage::Replied(self.stored), "fetch the stored position"),
            Stage::Replied(stored) => {
                let has_reconnected = std::mem::take(&mut greeting.has_reconnected);
                self.node.check(stored, has_reconnected, findings);
                (Stage::Checked, "check the stored position")
            }
            Stage::Checked => (Stage::Reported, self.report(greeting.commits)),
            Stage::Reported => {
                self.node.is_accepted = true;
                return Some("receive the acceptance");
            }
        };
        self.node.greeting = Some(Greeting { stage, ..greeting });
        if stage == Stage::Reported && !self.is_connected {
            self.fail_greeting();
        }
        Some(description)
    }

    fn report(&mut self, commits: u64) -> &'static str {
        let node = &mut self.node;
        if !node.sealed_on_disk.contains_key(&node.incarnation) {
            node.reported = node.reported.max(commits);
        }
        if !self.is_connected {
            return "report on a broken connection";
        }
        match updated_position(Some(self.stored), node.last_report(), node.opened_at) {
            Ok(position) => {
                self.stored = position;
                self.seen_writes |= node.writes_until(node.reported);
            }
            Err(missing) => node.history.reject(missing),
        }
        "report the position"
    }

    fn fail_greeting(&mut self) -> Option<&'static str> {
        let node = &mut self.node;
        if node.greeting.take()?.commits > node.reported {
            node.sealed.insert(node.incarnation, node.reported);
        }
        Some("the greeting fails")
    }

    fn connect(&mut self) {
        self.is_connected = true;
        self.node.is_unchecked |= checks_new_connection::<MutantRules>();
        if let Some(greeting) = &mut self.node.greeting {
            greeting.has_reconnected = matches!(greeting.stage, Stage::Querying | Stage::Replied(_));
        }
    }
}

impl System for Pair {
    const INVARIANTS: &[&str] = &[NOT_SERVED, ONLY_RESTORED];
    const WITNESSES: &[&str] = &[REJECTED_RUNNING, REJECTED_BY_SEAL, SERVES];

    fn new(events: &str, _: usize) -> Self {
        let mut node = Machine::default();
        node.start(0);
        node.is_accepted = true;
        Pair {
            stored: node.last_report(),
            node,
            snapshot: None,
            is_connected: true,
            events_left: EVENTS.map(|event| events.matches(event).count() as u8),
            seen_writes: 0,
            is_restored: false,
            has_restarted_unsealed: false,
        }
    }

    fn role(letter: char) -> (&'static str, usize) {
        match letter {
            'E' => ("environment", EVENTS.len()),
            'G' => ("greeter", 2),
            _ => ("node", 2),
        }
    }

    fn step(&mut self, letter: char, Action { choice, .. }: Action, findings: &mut Findings) -> Option<&'static str> {
        // The world `stale_copy` checks that a rejection is final.
        self.node.history.rejection().is_none().then_some(())?;
        let description = match (letter, choice) {
            ('E', _) => self.cause_event(choice)?,
            ('G', 0) => self.continue_greeting(findings)?,
            ('G', _) => self.fail_greeting()?,
            ('N', 0) if !self.is_connected => {
                self.connect();
                "connect"
            }
            ('N', 1) if self.node.sealed != self.node.sealed_on_disk => {
                self.node.sealed_on_disk.clone_from(&self.node.sealed);
                "persist the sealed reports"
            }
            _ => return None,
        };
        let is_rejected = self.node.history.rejection().is_some();
        let serves = self.is_connected && self.node.is_current() && !is_rejected;
        findings.require(NOT_SERVED, !serves || !self.is_stale() || self.has_restarted_unsealed);
        findings.require(ONLY_RESTORED, !is_rejected || self.is_restored);
        findings.witness(SERVES, serves && self.events_left == [0; 4]);
        Some(description)
    }

    fn facts(&self) -> Vec<String> {
        let node = &self.node;
        let describe = |at: Position| format!("commit {} of incarnation {:x}", at.commits, at.incarnation);
        let mut facts = vec![
            format!("the log has {} commits", node.commits()),
            format!("the last report is {}", describe(node.last_report())),
            format!("the peer has stored {}", describe(self.stored)),
        ];
        facts.extend(self.is_stale().then(|| "a reported write is lost".to_owned()));
        facts.extend(node.history.rejection().map(|_| "the node is rejected".to_owned()));
        facts
    }
}
