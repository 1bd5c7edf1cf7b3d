//! What this node has noted of changes that are not told yet, by the row: so that other nodes can ask whether something
//! older than theirs waits here ([`trellis_spec::events`]).

use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash, Hasher};

use serde::{Deserialize, Serialize};
use trellis_env::seeded::NodeRules;
use trellis_s3api::settings::events::Event;
use trellis_spec::events::{Answer, Note, Question, answer};
use trellis_spec::stamp::Stamp;

/// A number for the name of a row. Two rows with one number wait for each other now and then, which does no harm.
type RowNumber = u64;

/// May this event be told?
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Asked {
    webhook: String,
    bucket: String,
    key: String,
    question: Question,
}

impl Asked {
    pub(super) fn of(webhook: &str, event: &Event, question: Question) -> Self {
        Asked {
            webhook: webhook.to_owned(),
            bucket: event.bucket.clone(),
            key: event.key.clone(),
            question,
        }
    }
}

/// The row of an event, and its position among the changes of that row.
#[derive(Clone, Copy)]
pub(super) struct Place {
    row: RowNumber,
    made: Stamp,
}

impl Place {
    pub(super) fn of(event: &Event) -> Self {
        Place {
            row: row(&event.bucket, &event.key),
            made: made(event),
        }
    }
}

/// Changes that are not settled, and events that wait for webhooks.
#[derive(Default)]
pub(super) struct Notes {
    unsettled: BTreeSet<(RowNumber, u64)>,
    waiting: BTreeSet<(RowNumber, String, Stamp, u64)>,
}

impl Notes {
    /// A change is about to be made.
    pub(super) fn expect(&mut self, event: &Event, number: u64) {
        self.unsettled.insert((row(&event.bucket, &event.key), number));
    }

    /// It is known what became of it.
    pub(super) fn settle(&mut self, event: &Event, number: u64) {
        self.unsettled.remove(&(row(&event.bucket, &event.key), number));
    }

    /// An event waits for a webhook.
    pub(super) fn wait(&mut self, webhook: &str, place: Place, number: u64) {
        self.waiting.insert((place.row, webhook.to_owned(), place.made, number));
    }

    /// The event was delivered or dropped.
    pub(super) fn remove(&mut self, webhook: &str, place: Place, number: u64) {
        self.waiting
            .remove(&(place.row, webhook.to_owned(), place.made, number));
    }

    /// Answers a question, `last` being the last number that was given to a change. Events of the numbers `in_hand` are told
    /// in their order before this one.
    pub(super) fn answer(&self, asked: &Asked, last: u64, in_hand: &BTreeSet<u64>) -> Answer {
        let row = row(&asked.bucket, &asked.key);
        let unsettled = self.unsettled.range((row, 0)..=(row, u64::MAX)).next();
        let unsettled = unsettled.map(|(_, number)| Note::Unsettled(*number));
        let place = |made| (row, asked.webhook.clone(), made, 0);
        let mut older = self.waiting.range(place(Stamp::ZERO)..place(asked.question.made));
        let waiting = older.find(|(.., number)| !in_hand.contains(number));
        let waiting = waiting.map(|(_, _, made, _)| Note::Made(*made));
        answer::<NodeRules>(asked.question, last, unsettled.into_iter().chain(waiting))
    }
}

fn row(bucket: &str, key: &str) -> RowNumber {
    let mut hasher = DefaultHasher::new();
    (bucket, key).hash(&mut hasher);
    hasher.finish()
}

/// The place of a change in the order of changes of its row, as the event says it.
pub(super) fn sequencer(made: Stamp) -> String {
    format!("{:016X}{:016X}", made.time, made.by.0)
}

/// The reverse; zero where it says nothing.
pub(super) fn made(event: &Event) -> Stamp {
    let part = |from: usize| {
        let digits = event.sequencer.get(from..from + 16);
        digits.and_then(|digits| u64::from_str_radix(digits, 16).ok())
    };
    match (part(0), part(16)) {
        (Some(time), Some(by)) => Stamp::new(time, by),
        _ => Stamp::ZERO,
    }
}
