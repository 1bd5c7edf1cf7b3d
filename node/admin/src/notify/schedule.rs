//! The schedule of one destination: a pure state machine that decides which message is due, and which node sends it.
//!
//! Every node runs it on the problems that any reachable node sees. The nodes merge their [`Ledger`]s, so each of them can
//! take over, and report the end of a problem that another has reported.
//!
//! A node is *cut off* while it reaches neither some of its peers nor the destination. Its own link is then probably down,
//! and its view would be false by the time that a message could be delivered. It therefore counts and sends nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::history::History;
use crate::ProblemCode;

const REMINDER_INTERVAL: Duration = Duration::from_secs(86_400);
/// Healthchecks accepts five requests per minute.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(60);
/// The end of a problem stays in the ledger for this many versions. A node that returns later causes a duplicate.
const ENDED_VERSIONS_MAX: u64 = 64;
const WITNESSES_MAX: usize = 5;
/// An absence cancels a quarter as much presence, so a problem starts if it is present for over a fifth of the time.
const ABSENCE_DIVISOR: u32 = 4;
/// The problems that appear briefly whenever a connection fails or returns. They must be present most of the time.
const RECONNECTION_PROBLEMS: [ProblemCode; 3] =
    [ProblemCode::UnderReplicated, ProblemCode::CannotVote, ProblemCode::ConnectionMissing];

/// A problem, as nodes exchange it and JSON destinations receive it. Its fields are text, because a later version can add
/// codes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Notice {
    /// Identifies the problem for as long as it lasts, on all nodes.
    pub id: String,
    pub code: String,
    pub severity: String,
    pub node: Option<String>,
    pub summary: String,
    pub action: Option<String>,
}

/// A problem, and some of the nodes that see it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Sighting {
    pub notice: Notice,
    pub witnesses: Vec<String>,
}

/// The cluster as one node sees it in one round.
#[derive(Debug, Clone, Default)]
pub(super) struct Round {
    pub me: String,
    pub uptime: Duration,
    pub wall_ms: u64,
    /// By the ID of the problem.
    pub problems: BTreeMap<String, Sighting>,
    /// The unreachable nodes of the layout.
    pub offline: BTreeSet<String>,
    /// Whether cluster-wide records, such as those of backups, are readable.
    pub has_quorum: bool,
    /// Whether some nodes are offline and the destination is unreachable too.
    pub is_cut_off: bool,
    /// How long this round has waited for a route to the destination. The node may have been cut off during that time.
    pub route_wait: Duration,
    /// For the ID of each node's problem `migrating`, whether that node makes progress.
    pub migrations: BTreeMap<String, bool>,
}

/// The record of the messages to a destination. Its versions are a logical clock.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Ledger {
    pub last: Attempt,
    records: BTreeMap<String, Record>,
}

/// An attempt to deliver a message.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Attempt {
    version: u64,
    pub node: String,
    pub error: Option<String>,
    /// The number of consecutive failures, including this attempt.
    pub failures: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Record {
    version: u64,
    /// `None` once the end of the problem has been delivered.
    open: Option<Sighting>,
    /// The time of the last delivery by the sender's clock, if the problem is open and has been delivered.
    sent_ms: Option<u64>,
}

/// The content of a message. That of a heartbeat is empty.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Update {
    pub started: Vec<Sighting>,
    pub ongoing: Vec<Sighting>,
    pub ended: Vec<Sighting>,
}

/// The part of a schedule that a node publishes.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Shared {
    pub ledger: Ledger,
    /// Whether the node has run for the destination's delay, and is not cut off. Any other node would find no message due.
    is_steady: bool,
    /// The intermittent problems that have not ended in this node's history. The sender may have missed their occurrences,
    /// because it has restarted or is itself the node that keeps going offline.
    intermittent: BTreeSet<String>,
}

/// One node's schedule for a destination.
#[derive(Debug, Default)]
pub(super) struct Schedule {
    pub shared: Shared,
    /// The last sighting and the history of each open or recent problem, by its ID.
    histories: BTreeMap<String, (Sighting, History)>,
    /// The union of [`Shared::intermittent`] of the reachable peers.
    intermittent_on_peers: BTreeSet<String>,
    /// The uptime of the previous round, unless the node was cut off in it.
    last_round: Option<Duration>,
    /// The number of consecutive rounds in which this node has been the sender.
    rounds_as_sender: u64,
    /// The uptime before which this node sends no further reminder or heartbeat, whatever the wall clocks show.
    next_repeat: Duration,
    is_sending: bool,
}

impl Schedule {
    /// Starts a round with the schedules of the reachable peers. The node that delivered the last message remains the
    /// sender. If that node has failed to deliver or is offline, the node with the next ID takes over.
    pub(super) fn begin(&mut self, round: &Round, delay: Duration, peers: &[(&str, &Shared)]) {
        self.intermittent_on_peers.clear();
        for (_, peer) in peers {
            self.shared.ledger.merge(&peer.ledger);
            self.intermittent_on_peers.extend(peer.intermittent.iter().cloned());
        }
        self.shared.is_steady = round.uptime >= delay && !round.is_cut_off;
        let last = &self.shared.ledger.last;
        let had_turn = |node: &str| node < last.node.as_str() || (node == last.node && last.error.is_some());
        let nodes = peers.iter().copied().chain([(round.me.as_str(), &self.shared)]);
        let sender = nodes.min_by_key(|&(node, shared)| (!shared.is_steady, had_turn(node), node));
        let is_sender = sender.is_some_and(|(node, _)| node == round.me) && !round.is_cut_off;
        self.rounds_as_sender = if is_sender { self.rounds_as_sender + 1 } else { 0 };
    }

    /// The heartbeat that this node must send now, if any. The caller reports the result to [`Self::finish`].
    pub(super) fn heartbeat(&mut self, round: &Round) -> Option<Update> {
        (self.rounds_as_sender > 0 && !self.is_sending && round.uptime >= self.next_repeat).then(|| {
            (self.is_sending, self.next_repeat) = (true, round.uptime + HEARTBEAT_INTERVAL);
            Update::default()
        })
    }

    /// The message that this node must send now, if any. The caller reports the result to [`Self::finish`].
    pub(super) fn message(&mut self, round: &Round, delay: Duration) -> Option<Update> {
        if round.is_cut_off {
            self.suspend();
            return None;
        }
        self.update_histories(round, delay);
        // A new sender waits for one round, in which its predecessor's last message reaches the ledger.
        if self.rounds_as_sender < 2 || self.is_sending {
            return None;
        }
        let mut update = Update::default();
        let mut is_reminder_due = false;
        for (id, (_, history)) in &self.histories {
            let current = round.problems.get(id).map(|sighting| sighting.qualified(history));
            match (self.shared.ledger.open(id), current) {
                // An undelivered record can come from a node that was offline, so it is no evidence of the problem.
                (None | Some((_, None)), Some(current)) => {
                    if history.is_due(delay) && !self.follows_reconnections(&current.notice, history) {
                        update.started.push(current);
                    }
                }
                (Some((_, Some(sent_ms))), Some(current)) => {
                    // A time in the future comes from a wrong clock, and must not suppress reminders until then.
                    is_reminder_due |= Duration::from_millis(round.wall_ms.abs_diff(sent_ms)) >= REMINDER_INTERVAL;
                    update.ongoing.push(current);
                }
                (Some((recorded, _)), None) => {
                    let may_continue = self.intermittent_on_peers.contains(id) || round.may_hide(recorded);
                    if history.has_ended(delay) && !may_continue {
                        update.ended.push(recorded.clone());
                    }
                }
                (None, None) => {}
            }
        }
        self.is_sending = update.has_changes() || (is_reminder_due && round.uptime >= self.next_repeat);
        self.is_sending.then_some(update)
    }

    /// Skips a round in which this node is cut off.
    fn suspend(&mut self) {
        self.last_round = None;
        self.shared.intermittent.clear();
        // After each outage, the node reaches the destination a moment before its peers, and these moments must not add
        // up. A continuous problem keeps its history, so that it is reported even over a link that keeps failing.
        let ledger = &self.shared.ledger;
        self.histories.retain(|id, (_, history)| history.is_continuous() || ledger.open(id).is_some());
    }

    fn update_histories(&mut self, round: &Round, delay: Duration) {
        let last_round = self.last_round.replace(round.uptime).unwrap_or(round.uptime);
        let elapsed = round.uptime.saturating_sub(last_round + round.route_wait);
        let ledger = &self.shared.ledger;
        for (id, record) in &ledger.records {
            if let Some(sighting) = &record.open {
                let entry = self.histories.entry(id.clone());
                entry.or_insert_with(|| (sighting.clone(), History::default()));
            }
        }
        for (id, current) in &round.problems {
            // A new problem may have appeared just before this round.
            let elapsed = if self.histories.contains_key(id) { elapsed } else { Duration::ZERO };
            let (last, history) = self.histories.entry(id.clone()).or_default();
            last.clone_from(current);
            history.record_presence(elapsed, delay);
        }
        self.shared.intermittent.clear();
        self.histories.retain(|id, (last, history)| {
            let recorded = ledger.open(id).map(|(sighting, _)| sighting);
            if !round.problems.contains_key(id) && !round.may_hide(recorded.unwrap_or(last)) {
                let divisor = if last.notice.is_reconnection_problem() { 1 } else { ABSENCE_DIVISOR };
                history.record_absence(elapsed, divisor, delay);
            }
            // The pauses of a migration do not add up, because the problem is the time since the last progress.
            if round.migrations.get(id) == Some(&true) {
                history.reset_level();
            }
            if history.is_intermittent() && !history.has_ended(delay) {
                self.shared.intermittent.insert(id.clone());
            }
            recorded.is_some() || !history.has_expired(delay)
        });
    }

    /// Whether a problem is only the repeated effect of a node that keeps going offline, which is reported itself.
    fn follows_reconnections(&self, notice: &Notice, history: &History) -> bool {
        let is_flapping = |(id, (last, _)): (&String, &(Sighting, History))| {
            last.notice.has_code(ProblemCode::NodeUnreachable) && self.shared.intermittent.contains(id)
        };
        history.is_intermittent() && notice.is_reconnection_problem() && self.histories.iter().any(is_flapping)
    }

    /// Records the result of the delivery that started in `round`.
    pub(super) fn finish(&mut self, round: &Round, update: Update, result: Result<(), String>) {
        self.is_sending = false;
        let ledger = &mut self.shared.ledger;
        let is_delivered = result.is_ok();
        // A change of the ledger is written to disk, which regular heartbeats must not wake.
        if is_delivered && ledger.last.error.is_none() && update == Update::default() {
            return;
        }
        if is_delivered && !update.has_changes() && !update.ongoing.is_empty() {
            self.next_repeat = round.uptime + REMINDER_INTERVAL;
        }
        let version = ledger.last.version + 1;
        ledger.last = Attempt {
            version,
            node: round.me.clone(),
            error: result.err(),
            failures: if is_delivered { 0 } else { ledger.last.failures + 1 },
        };
        let mut record = |sightings: Vec<Sighting>, is_open: bool, sent_ms: Option<u64>| {
            for sighting in sightings {
                let id = sighting.notice.id.clone();
                let open = is_open.then_some(sighting);
                ledger.records.insert(id, Record { version, open, sent_ms });
            }
        };
        // An undelivered problem is recorded too, so that its end is reported even if its start never is.
        record(update.started, true, is_delivered.then_some(round.wall_ms));
        if is_delivered {
            record(update.ongoing, true, Some(round.wall_ms));
            record(update.ended, false, None);
        }
        ledger.prune();
    }
}

impl Notice {
    fn has_code(&self, code: ProblemCode) -> bool {
        self.code == code.name()
    }

    fn is_reconnection_problem(&self) -> bool {
        RECONNECTION_PROBLEMS.iter().any(|code| self.has_code(*code))
    }
}

impl Sighting {
    /// The sighting as it is reported, which must not present an intermittent problem as a continuous one.
    fn qualified(&self, history: &History) -> Sighting {
        let mut sighting = self.clone();
        if history.is_intermittent() {
            sighting.notice.summary.push_str(" (intermittent)");
        }
        sighting
    }
}

impl Round {
    /// Adds the problems that a reachable node sees. [`Self::migrations`] must be complete.
    pub(super) fn add(&mut self, witness: &str, notices: &[Notice]) {
        let misses_me =
            |notice: &Notice| notice.has_code(ProblemCode::NodeUnreachable) && notice.node.as_ref() == Some(&self.me);
        // This node has just reached the witness, so such a list dates from before their connection.
        if notices.iter().any(misses_me) {
            self.offline.insert(witness.to_owned());
            return;
        }
        for notice in notices {
            let summary = match self.migrations.get(&notice.id) {
                Some(true) => continue,
                Some(false) => format!("the migration makes no progress: {}", notice.summary),
                None => notice.summary.clone(),
            };
            let sighting = self
                .problems
                .entry(notice.id.clone())
                .or_insert_with(|| Sighting { notice: Notice { summary, ..notice.clone() }, witnesses: Vec::new() });
            if sighting.witnesses.len() < WITNESSES_MAX {
                sighting.witnesses.push(witness.to_owned());
            }
        }
    }

    /// Whether a problem could be absent from this round only because of an outage.
    fn may_hide(&self, sighting: &Sighting) -> bool {
        let is_offline = |node: &String| self.offline.contains(node);
        sighting.notice.node.as_ref().map_or(!self.has_quorum, is_offline) || sighting.witnesses.iter().all(is_offline)
    }
}

impl Update {
    fn has_changes(&self) -> bool {
        !self.started.is_empty() || !self.ended.is_empty()
    }
}

impl Ledger {
    /// An open problem, and the time of its last delivery.
    fn open(&self, id: &str) -> Option<(&Sighting, Option<u64>)> {
        let record = self.records.get(id)?;
        Some((record.open.as_ref()?, record.sent_ms))
    }

    fn merge(&mut self, other: &Ledger) {
        let rank = |record: &Record| (record.version, record.open.is_some(), record.sent_ms);
        for (id, record) in &other.records {
            if self.records.get(id).is_none_or(|own| rank(own) < rank(record)) {
                self.records.insert(id.clone(), record.clone());
            }
        }
        if self.last < other.last {
            self.last = other.last.clone();
        }
        self.prune();
    }

    fn prune(&mut self) {
        let oldest = self.last.version.saturating_sub(ENDED_VERSIONS_MAX);
        (self.records).retain(|_, record| record.open.is_some() || record.version >= oldest);
    }
}

#[cfg(test)]
mod tests;
