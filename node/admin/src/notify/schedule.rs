//! The schedule of one destination: a pure state machine that decides which message is due, and which node sends it.
//!
//! Every node runs it on the problems that any reachable node sees. The nodes merge their [`Ledger`]s, so each of them can
//! take over, and report the end of a problem that another has reported.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};

const REMINDER_INTERVAL: Duration = Duration::from_secs(86_400);
/// Healthchecks accepts five requests per minute.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(60);
/// The end of a problem stays in the ledger for this many versions. A node that returns later causes a duplicate.
const ENDED_VERSIONS_MAX: u64 = 64;
const WITNESSES_MAX: usize = 5;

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
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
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
    /// Whether the node has run for the destination's delay. A node that keeps restarting would never find a message due.
    is_steady: bool,
}

/// One node's schedule for a destination.
#[derive(Debug, Default)]
pub(super) struct Schedule {
    pub shared: Shared,
    /// For each problem, the time for which it was present minus the time for which it was absent, between zero and the
    /// delay. A problem that comes and goes is thus reported once, if it is present most of the time.
    levels: BTreeMap<String, Duration>,
    last_round: Duration,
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
        for (_, peer) in peers {
            self.shared.ledger.merge(&peer.ledger);
        }
        self.shared.is_steady = round.uptime >= delay;
        let last = &self.shared.ledger.last;
        let had_turn = |node: &str| node < last.node.as_str() || (node == last.node && last.error.is_some());
        let nodes = peers.iter().copied().chain([(round.me.as_str(), &self.shared)]);
        let sender = nodes.min_by_key(|&(node, shared)| (!shared.is_steady, had_turn(node), node));
        let is_sender = sender.is_some_and(|(node, _)| node == round.me);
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
        self.update_levels(round, delay);
        // A new sender waits for one round, in which its predecessor's last message reaches the ledger.
        if self.rounds_as_sender < 2 || self.is_sending {
            return None;
        }
        let (mut update, mut is_reminder_due) = (Update::default(), false);
        for (id, level) in &self.levels {
            match (self.shared.ledger.open(id), round.problems.get(id)) {
                (None, Some(current)) if *level >= delay => update.started.push(current.clone()),
                (Some((recorded, _)), None) if level.is_zero() => update.ended.push(recorded.clone()),
                (Some((recorded, None)), current) => update.started.push(current.unwrap_or(recorded).clone()),
                (Some((_, Some(sent_ms))), Some(current)) => {
                    // A time in the future comes from a wrong clock, and must not suppress reminders until then.
                    is_reminder_due |= Duration::from_millis(round.wall_ms.abs_diff(sent_ms)) >= REMINDER_INTERVAL;
                    update.ongoing.push(current.clone());
                }
                (None, _) | (Some(_), None) => {}
            }
        }
        self.is_sending = update.has_changes() || (is_reminder_due && round.uptime >= self.next_repeat);
        self.is_sending.then_some(update)
    }

    fn update_levels(&mut self, round: &Round, delay: Duration) {
        let elapsed = round.uptime.saturating_sub(self.last_round);
        self.last_round = round.uptime;
        let ledger = &self.shared.ledger;
        self.levels.retain(|id, level| {
            let (open, is_present) = (ledger.open(id), round.problems.contains_key(id));
            if is_present {
                *level = delay.min(*level + elapsed);
            } else if !open.is_some_and(|(sighting, _)| round.may_hide(sighting)) {
                *level = level.saturating_sub(elapsed);
            }
            is_present || open.is_some() || !level.is_zero()
        });
        for id in ledger.records.keys().filter(|id| ledger.open(id).is_some()) {
            self.levels.entry(id.clone()).or_insert(delay);
        }
        for id in round.problems.keys() {
            self.levels.entry(id.clone()).or_default();
        }
    }

    /// Records the result of the delivery that started in `round`.
    pub(super) fn finish(&mut self, round: &Round, update: Update, result: Result<(), String>) {
        self.is_sending = false;
        let (ledger, is_delivered) = (&mut self.shared.ledger, result.is_ok());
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
                let (id, open) = (sighting.notice.id.clone(), is_open.then_some(sighting));
                ledger.records.insert(id, Record { version, open, sent_ms });
            }
        };
        // An undelivered problem is recorded too, so that it is reported even if it ends before the next delivery.
        record(update.started, true, is_delivered.then_some(round.wall_ms));
        if is_delivered {
            record(update.ongoing, true, Some(round.wall_ms));
            record(update.ended, false, None);
        }
        ledger.prune();
    }
}

impl Round {
    /// Adds a problem that a node sees.
    pub(super) fn add(&mut self, witness: &str, notice: &Notice) {
        let sighting = self.problems.entry(notice.id.clone()).or_insert_with(|| Sighting {
            notice: notice.clone(),
            witnesses: Vec::new(),
        });
        if sighting.witnesses.len() < WITNESSES_MAX {
            sighting.witnesses.push(witness.to_owned());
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
