//! The events that have not been delivered yet, in the row store of this node.
//!
//! | key after the table byte | value |
//! |---|---|
//! | `x`, number | a change that is about to be made ([`Expected`]) |
//! | `w`, name of a webhook, 0, stamp of the change, number | an event that waits for it ([`Waiting`]) |
//!
//! Both are JSON, so that later versions can say more. Events of older versions have no stamp in their keys, and come first.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;
use trellis_env::Env;
use trellis_env::tags::event_record::{EXPECTED, WAITING};
use trellis_env::tags::table::EVENTS;
use trellis_s3api::object::version::VersionId;
use trellis_s3api::settings::events::{Event, ObjectMetadata, Told};
use trellis_spec::events::Answer;
use trellis_spec::stamp::Stamp;
use trellis_storage::Change as RowChange;
use trellis_storage::{Batch, CORRUPT_VALUE, Position, Room, Rows, RowsError};

use super::backlog::{Backlog, Entry, Failure};
use super::config::Webhook;
use super::notes::{Asked, Notes, Place, sequencer};

/// The number of events that are read from the row store at once.
pub const BATCH_EVENTS: usize = 256;

/// An object's row that is to change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Change {
    /// The bucket's identity, and its name in the event.
    pub bucket: [u8; 16],
    /// The operation that changes it.
    pub op: [u8; 16],
    /// The event, but for its place in the order of changes.
    pub event: Event,
    /// The metadata of the object, unless the change deletes it.
    #[serde(default)]
    pub metadata: Option<ObjectMetadata>,
    /// The version that is changed. That of a new version is known only after the change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<VersionId>,
}

/// A change that is about to be made, and who is to be told if it is.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Expected {
    pub change: Change,
    pub told: Vec<Told>,
}

/// An event that waits for a webhook.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Waiting {
    pub event: Event,
    pub rule: String,
    #[serde(default)]
    pub metadata: Option<ObjectMetadata>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<VersionId>,
}

/// A queued event that has been read from the row store.
pub(super) struct Queued {
    pub(super) key: Bytes,
    pub(super) entry: Entry,
    pub(super) waiting: Waiting,
}

/// The events that wait on this node.
pub struct Queue {
    pub(super) env: Env,
    pub rows: Arc<dyn Rows>,
    number: AtomicU64,
    lines: BTreeMap<String, Line>,
    /// Changes of which nobody said what became of them.
    unsettled: Mutex<Vec<(u64, Expected)>>,
    notes: Mutex<Notes>,
}

/// The queue of one webhook.
pub(super) struct Line {
    pub(super) webhook: Webhook,
    /// Notified when an event has been queued.
    pub(super) enqueued: Notify,
    backlog: Mutex<Backlog>,
    lost: AtomicU64,
    dropped: AtomicU64,
}

/// A change that was written down. Dropped without a word, it is looked up later what became of it.
pub struct Noted(Option<(Arc<Queue>, u64, Expected)>);

impl Queue {
    /// The queues of these webhooks, with what waited when the node stopped.
    pub fn open(env: Env, rows: Arc<dyn Rows>, webhooks: Vec<Webhook>) -> Result<Self, RowsError> {
        let line = |webhook: Webhook| {
            let line = Line {
                backlog: Mutex::new(Backlog::new(webhook.queue_max)),
                webhook,
                enqueued: Notify::new(),
                lost: AtomicU64::new(0),
                dropped: AtomicU64::new(0),
            };
            (line.webhook.name.clone(), line)
        };
        let queue = Queue {
            env,
            rows,
            number: AtomicU64::new(0),
            lines: webhooks.into_iter().map(line).collect(),
            unsettled: Mutex::default(),
            notes: Mutex::default(),
        };
        let (mut from, mut unconfigured, mut unreadable) = (vec![EVENTS], 0_u64, 0_u64);
        loop {
            let found = queue.rows.scan(&from, &[EVENTS + 1], BATCH_EVENTS)?.value;
            for (key, value) in &found {
                if value == CORRUPT_VALUE {
                    tracing::error!("dropped a corrupt event");
                    // On a full disk the next start tries again.
                    _ = queue
                        .rows
                        .apply_within(vec![(key.clone(), RowChange::Remove)], Room::Upkeep);
                    continue;
                }
                let number = number_of(key);
                queue.number.fetch_max(number, Ordering::Relaxed);
                match key.get(1) {
                    Some(&WAITING) => match name_of(key).and_then(|name| queue.lines.get(name)) {
                        Some(line) => match serde_json::from_slice::<Waiting>(value) {
                            // A copy, so that the index does not keep the buffer of the scan alive.
                            Ok(waiting) => line.index(&mut queue.notes(), Bytes::copy_from_slice(key), &waiting.event),
                            Err(_) => unreadable += 1,
                        },
                        None => unconfigured += 1,
                    },
                    _ => {
                        if let Ok(expected) = serde_json::from_slice::<Expected>(value) {
                            queue.notes().expect(&expected.change.event, number);
                            queue.unsettled().push((number, expected));
                        }
                    }
                }
            }
            match found.last() {
                Some((last, _)) if found.len() == BATCH_EVENTS => from = [last, &[0][..]].concat(),
                Some(_) | None => break,
            }
        }
        if unconfigured > 0 {
            tracing::warn!(
                events = unconfigured,
                "events are queued for webhooks that are not in the configuration"
            );
        }
        if unreadable > 0 {
            tracing::warn!(
                events = unreadable,
                "skipped queued events that this version cannot read"
            );
        }
        Ok(queue)
    }

    /// Is there anybody to be told anything?
    pub fn is_idle(&self) -> bool {
        self.lines.is_empty()
    }

    /// Writes down, durably, that a change is about to be made. Webhooks whose queue has no room for the bucket are
    /// left out.
    pub async fn expect(self: &Arc<Self>, change: Change, mut told: Vec<Told>) -> Result<Noted, RowsError> {
        told.retain(|told| self.has_room(&told.target, &change.event.bucket));
        if told.is_empty() {
            return Ok(Noted(None));
        }
        let number = self.next_number();
        self.notes().expect(&change.event, number);
        let expected = Expected { change, told };
        let row = RowChange::Put(json(&expected));
        // Given up before it is durable, it stays noted, and is looked up like any other.
        let noted = Noted(Some((self.clone(), number, expected)));
        let batch = vec![(expected_key(number), row)];
        let written = match self.rows.apply_within(batch, Room::Upkeep) {
            Ok(written) => self.rows.durable(written).await,
            Err(error) => Err(error),
        };
        match written {
            Ok(()) => Ok(noted),
            Err(error) => {
                noted.not_made();
                Err(error)
            }
        }
    }

    fn has_room(&self, webhook: &str, bucket: &str) -> bool {
        let Some(line) = self.lines.get(webhook) else {
            return false;
        };
        let has_room = line.backlog().has_room(bucket);
        if !has_room && line.lost.fetch_add(1, Ordering::Relaxed) == 0 {
            tracing::error!(
                webhook,
                bucket,
                "event queue is full; discarding new events of the bucket"
            );
        }
        has_room
    }

    /// Changes of which nobody knows what became of them, each with its number.
    pub fn take_unsettled(&self) -> Vec<(u64, Expected)> {
        std::mem::take(&mut *self.unsettled())
    }

    /// It is still not known.
    pub fn leave_unsettled(&self, number: u64, expected: Expected) {
        self.unsettled().push((number, expected));
    }

    /// A change was made under this stamp, or was not made.
    pub fn settle(&self, number: u64, expected: Expected, made: Option<Stamp>) {
        let mut batch: Batch = vec![(expected_key(number), RowChange::Remove)];
        let mut lines = Vec::new();
        if let Some(stamp) = made {
            let sequencer = sequencer(stamp);
            for told in expected.told {
                let Some(line) = self.lines.get(&told.target) else {
                    continue;
                };
                let event = Event {
                    sequencer: sequencer.clone(),
                    ..expected.change.event.clone()
                };
                let waiting = Waiting {
                    event,
                    rule: told.rule,
                    metadata: expected.change.metadata.clone(),
                    version: expected.change.version.clone(),
                };
                let key = waiting_key(&told.target, stamp, self.next_number());
                batch.push((key.clone(), RowChange::Put(json(&waiting))));
                lines.push((line, key, waiting.event));
            }
        }
        // If this fails the store is closed, and the next start finds the change as one that is not settled.
        if let Err(error) = self.rows.apply_within(batch, Room::Upkeep) {
            tracing::warn!(%error, "failed to queue an event");
            return;
        }
        let mut notes = self.notes();
        notes.settle(&expected.change.event, number);
        for (line, key, event) in lines {
            line.index(&mut notes, key, &event);
        }
    }

    /// Whether something older than these events waits here, other than what is told before them anyhow.
    pub(super) fn answer(&self, asked: &[Asked], in_hand: &BTreeSet<u64>) -> Vec<Answer> {
        let (last, notes) = (self.number.load(Ordering::Relaxed), self.notes());
        asked.iter().map(|asked| notes.answer(asked, last, in_hand)).collect()
    }

    /// Answers another node.
    pub fn answer_peer(&self, asked: &[Asked]) -> Vec<Answer> {
        self.answer(asked, &BTreeSet::new())
    }

    /// Reads the oldest events of a bucket, at most [`BATCH_EVENTS`].
    pub(super) fn batch(&self, line: &Line, bucket: &str) -> Result<Vec<Queued>, RowsError> {
        let oldest: Vec<(Bytes, Entry)> = {
            let backlog = line.backlog();
            let events = backlog.get(bucket).into_iter().flat_map(|bucket| &bucket.events);
            let events = events.take(BATCH_EVENTS);
            events.map(|(key, entry)| (key.clone(), *entry)).collect()
        };
        let mut batch = Vec::with_capacity(oldest.len());
        for (key, entry) in oldest {
            // The row is missing if the event has just been dropped.
            let row = match self.rows.get(&key) {
                // No other node has the event, and it must not block the later ones.
                Err(RowsError::Corrupt) => {
                    tracing::error!(webhook = %line.webhook.name, bucket, "dropped a corrupt event");
                    line.count_dropped(self.remove(line, bucket, &[key])?.0);
                    continue;
                }
                row => row?.value,
            };
            let waiting = row.and_then(|row| serde_json::from_slice(&row).ok());
            batch.extend(waiting.map(|waiting| Queued { key, entry, waiting }));
        }
        Ok(batch)
    }

    /// Removes delivered or dropped events. Returns how many of them were still queued, and the log position of the removal.
    pub(super) fn remove(&self, line: &Line, bucket: &str, keys: &[Bytes]) -> Result<(u64, Position), RowsError> {
        let removals = keys.iter().map(|key| (key.clone(), RowChange::Remove));
        let position = self.rows.apply_within(removals.collect(), Room::Upkeep)?;
        let (mut notes, mut backlog, mut count) = (self.notes(), line.backlog(), 0);
        for key in keys {
            if let Some(entry) = backlog.remove(bucket, key) {
                notes.remove(&line.webhook.name, entry.place, number_of(key));
                count += 1;
            }
        }
        Ok((count, position))
    }

    /// The queue of each webhook.
    pub(super) fn lines(&self) -> impl Iterator<Item = &Line> {
        self.lines.values()
    }

    fn next_number(&self) -> u64 {
        self.number.fetch_add(1, Ordering::Relaxed) + 1
    }

    /// If a [`Backlog`] is locked as well, this lock is taken first.
    fn notes(&self) -> MutexGuard<'_, Notes> {
        self.notes.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn unsettled(&self) -> MutexGuard<'_, Vec<(u64, Expected)>> {
        self.unsettled.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Line {
    pub(super) fn backlog(&self) -> MutexGuard<'_, Backlog> {
        self.backlog.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds an event that is in the row store under `key` to the in-memory indexes.
    fn index(&self, notes: &mut Notes, key: Bytes, event: &Event) {
        let entry = Entry {
            place: Place::of(event),
            time_ms: event.time_ms,
        };
        notes.wait(&self.webhook.name, entry.place, number_of(&key));
        self.backlog().insert(&event.bucket, key, entry);
        self.enqueued.notify_one();
    }

    pub(super) fn contains(&self, bucket: &str, key: &Bytes) -> bool {
        let backlog = self.backlog();
        backlog
            .get(bucket)
            .is_some_and(|bucket| bucket.events.contains_key(key))
    }

    /// Records the outcome of a delivery attempt, and logs when a bucket starts or stops failing.
    pub(super) fn record_attempt(&self, bucket: &str, problem: Option<String>, now_ms: u64) {
        let (webhook, mut backlog) = (self.webhook.name.as_str(), self.backlog());
        let Some(queued) = backlog.get_mut(bucket) else { return };
        let failing_since_ms = queued.failure.as_ref().map(|failure| failure.since_ms);
        match (&problem, failing_since_ms) {
            (Some(problem), None) => tracing::warn!(webhook, bucket, %problem, "event delivery failed; retrying"),
            (None, Some(_)) => tracing::info!(webhook, bucket, "event delivery resumed"),
            (Some(_), Some(_)) | (None, None) => {}
        }
        let since_ms = failing_since_ms.unwrap_or(now_ms);
        queued.failure = problem.map(|problem| Failure { since_ms, problem });
    }

    pub(super) fn count_dropped(&self, events: u64) {
        self.dropped.fetch_add(events, Ordering::Relaxed);
    }

    pub(super) fn dropped(&self) -> u64 {
        self.dropped.load(Ordering::Relaxed)
    }

    pub(super) fn lost(&self) -> u64 {
        self.lost.load(Ordering::Relaxed)
    }
}

impl Waiting {
    /// The body of the request to the webhook.
    pub(super) fn message(&self, region: &str) -> String {
        self.event
            .message_with_version(&self.rule, region, self.metadata.as_ref(), self.version.as_ref())
    }
}

impl Noted {
    /// Nobody is to be told.
    pub fn nobody() -> Self {
        Noted(None)
    }

    /// Sets the ID of the version that the change has created.
    pub fn for_version(mut self, version: VersionId) -> Self {
        if let Some((_, _, expected)) = &mut self.0 {
            expected.change.version = Some(version);
        }
        self
    }

    /// The change was made, and this is its place in the order of changes of its object.
    pub fn made(mut self, stamp: Stamp) {
        if let Some((queue, number, expected)) = self.0.take() {
            queue.settle(number, expected, Some(stamp));
        }
    }

    /// The change was not made, and will not be.
    pub fn not_made(mut self) {
        if let Some((queue, number, expected)) = self.0.take() {
            queue.settle(number, expected, None);
        }
    }
}

impl Drop for Noted {
    fn drop(&mut self) {
        if let Some((queue, number, expected)) = self.0.take() {
            queue.leave_unsettled(number, expected);
        }
    }
}

fn json(value: &impl Serialize) -> Bytes {
    serde_json::to_vec(value)
        .expect("events have only texts as keys")
        .into()
}

fn expected_key(number: u64) -> Bytes {
    [&[EVENTS, EXPECTED][..], &number.to_be_bytes()].concat().into()
}

/// The keys of one webhook sort in the order in which the changes were made.
fn waiting_key(name: &str, made: Stamp, number: u64) -> Bytes {
    let place = [made.time, made.by.0, number].map(u64::to_be_bytes);
    [&[EVENTS, WAITING][..], name.as_bytes(), &[0], place.as_flattened()]
        .concat()
        .into()
}

pub(super) fn number_of(key: &[u8]) -> u64 {
    key.last_chunk().map_or(0, |number| u64::from_be_bytes(*number))
}

fn name_of(key: &[u8]) -> Option<&str> {
    let name = key.get(2..)?.split(|byte| *byte == 0).next()?;
    std::str::from_utf8(name).ok()
}
