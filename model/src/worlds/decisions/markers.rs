//! The expiry and the renewal of a range poll's marker ([`trellis_spec::causal::MarkerLifetime`]).
//!
//! `T` advances the time, `C` is a client that lists a range and then polls it, `D` deletes an item of the range, and `G`
//! purges the tombstone. With the prefix `c:`, the client polls continuously. Otherwise, it can be offline or its poll can
//! stall for any time. The clock of each node is ahead of the majority's or behind it by the maximum skew.

use trellis_spec::causal::MarkerLifetime;

use super::{Action, Findings, System};
use crate::worlds::rules::MutantRules;

const OMITS_NO_DELETION: &str = "a poll that succeeds omits no deletion";
const STAYS_VALID: &str = "a client that polls continuously is not rejected";
const RENEWED: &str = "a marker is renewed after the first tombstone age";

const LIFETIME: MarkerLifetime = MarkerLifetime { tombstone_age_ms: 8, skew_ms: 1 };
/// The longest time until a tombstone is on a quorum.
const DELAY_MS: u64 = 1;
/// The timeout that the client requests.
const TIMEOUT_MS: u64 = 6;
const END_MS: u64 = 14;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Range {
    is_continuous: bool,
    now_ms: u64,
    item: Item,
    client: Client,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Item {
    Live,
    /// A tombstone is in flight. Holds its date, and the true time by which it arrives.
    Deleting(u64, u64),
    /// A quorum has a tombstone with this date.
    Deleted(u64),
    Purged,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Client {
    New,
    /// The client has seen the item's value, and has a marker with this date.
    Idle(u64),
    Polling {
        date_ms: u64,
        /// The choice of the node's clock.
        clock: usize,
        /// The start of the poll by that clock.
        started_ms: u64,
        /// The true time at which the wait ends.
        until_ms: u64,
    },
    /// The client has received the deletion, or must list the range again.
    Done,
}

impl Range {
    fn clock_ms(&self, choice: usize) -> u64 {
        self.now_ms + 2 * LIFETIME.skew_ms * choice as u64 - LIFETIME.skew_ms
    }

    fn can_advance(&self) -> bool {
        let is_write_due = matches!(self.item, Item::Deleting(_, until_ms) if until_ms == self.now_ms);
        let is_waiting = matches!(self.client, Client::Polling { until_ms, .. } if self.now_ms < until_ms);
        self.now_ms < END_MS && !is_write_due && (is_waiting || !self.is_continuous)
    }

    fn step_client(&mut self, choice: usize, findings: &mut Findings) -> Option<&'static str> {
        let clock_ms = self.clock_ms(choice);
        let is_live = matches!(self.item, Item::Live | Item::Deleting(..));
        let (client, description) = match self.client {
            Client::New if is_live => (Client::Idle(clock_ms), "list the range"),
            Client::Idle(date_ms) => {
                let wait_max_ms = LIFETIME.wait_max_ms::<MutantRules>(Some(date_ms), clock_ms);
                let poll = Client::Polling {
                    date_ms,
                    clock: choice,
                    started_ms: clock_ms,
                    until_ms: self.now_ms + wait_max_ms.unwrap_or(TIMEOUT_MS).min(TIMEOUT_MS),
                };
                (poll, "start a poll")
            }
            Client::Polling { date_ms, clock, started_ms, until_ms } if clock == choice => {
                if LIFETIME.has_expired::<MutantRules>(Some(date_ms), clock_ms) {
                    findings.require(STAYS_VALID, !self.is_continuous);
                    (Client::Done, "reject the marker")
                } else if matches!(self.item, Item::Deleted(_)) {
                    (Client::Done, "report the deletion")
                } else if self.now_ms < until_ms {
                    return None;
                } else {
                    findings.require(OMITS_NO_DELETION, is_live);
                    let is_renewed = LIFETIME.needs_renewal::<MutantRules>(Some(date_ms), clock_ms);
                    findings.witness(RENEWED, is_renewed && started_ms > LIFETIME.tombstone_age_ms);
                    if is_renewed {
                        (Client::Idle(started_ms), "renew the marker")
                    } else {
                        (Client::Idle(date_ms), "report no change")
                    }
                }
            }
            Client::New | Client::Polling { .. } | Client::Done => return None,
        };
        self.client = client;
        Some(description)
    }
}

impl System for Range {
    const INVARIANTS: &[&str] = &[OMITS_NO_DELETION, STAYS_VALID];
    const WITNESSES: &[&str] = &[RENEWED];

    fn new(initial: &str, _: usize) -> Self {
        Range { is_continuous: initial == "c", now_ms: LIFETIME.skew_ms, item: Item::Live, client: Client::New }
    }

    fn role(letter: char) -> (&'static str, usize) {
        match letter {
            'T' => ("time", 1),
            'C' => ("client", 2),
            'D' => ("deletion", 2),
            _ => ("collector", 1),
        }
    }

    fn step(&mut self, letter: char, Action { choice, .. }: Action, findings: &mut Findings) -> Option<&'static str> {
        let (item, description) = match (letter, self.item) {
            ('T', _) if self.can_advance() => {
                self.now_ms += 1;
                return Some("advance");
            }
            ('C', _) => return self.step_client(choice, findings),
            ('D', Item::Live) => {
                let tombstone = Item::Deleting(self.clock_ms(choice), self.now_ms + DELAY_MS);
                (tombstone, "date the tombstone")
            }
            ('D', Item::Deleting(date_ms, _)) => (Item::Deleted(date_ms), "store the tombstone"),
            ('G', Item::Deleted(date_ms)) if date_ms + LIFETIME.tombstone_age_ms < self.now_ms => {
                (Item::Purged, "purge the tombstone")
            }
            _ => return None,
        };
        self.item = item;
        Some(description)
    }

    fn facts(&self) -> Vec<String> {
        let item = match self.item {
            Item::Live | Item::Deleting(..) => "value".to_owned(),
            Item::Deleted(date_ms) => format!("tombstone dated {date_ms}"),
            Item::Purged => "purged".to_owned(),
        };
        vec![format!("time {}", self.now_ms), item]
    }
}
