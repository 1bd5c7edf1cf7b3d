//! The undelivered events, which are stored in this node's row store.
//!
//! | Key after the table byte | Value |
//! |---|---|
//! | `x`, number | A change that is about to be made ([`ChangeIntent`]). |
//! | `w`, webhook name, 0, stamp of the change, number | An event that is queued for that webhook. |
//! | `l`, webhook name, eight zeros | The time of the last loss of that webhook. |
//!
//! The values are JSON, so that later versions can add fields. Events from older versions have no stamp in their keys,
//! and sort first.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;
use trellis_env::tags::event_record::{EXPECTED, LOST, WAITING};
use trellis_env::tags::table::EVENTS;
use trellis_env::{CollectTree, Env};
use trellis_locks::{Mutex, MutexGuard};
use trellis_s3api::object::version::VersionId;
use trellis_s3api::settings::events::{Event, ObjectMetadata, Recipient};
use trellis_spec::events::OrderReply;
use trellis_spec::stamp::Stamp;
use trellis_storage::{Batch, CORRUPT_VALUE, Change as RowChange, Position, Rows, RowsError, SpaceClass};

use super::backlog::{Backlog, Entry, Failure};
use super::config::Webhook;
use super::pending::{ChangePosition, EventQuery, PendingIndex, sequencer};

/// The number of events that are read from the row store at once.
pub const BATCH_EVENTS: usize = 256;

/// A change of an object's row.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Change {
    /// The bucket's ID. Its name is in the event.
    pub bucket: [u8; 16],
    /// The ID of the operation that makes the change.
    pub op: [u8; 16],
    /// The event, without its sequencer.
    pub event: Event,
    /// The metadata of the object, unless the change deletes it.
    #[serde(default)]
    pub metadata: Option<ObjectMetadata>,
    /// The version that is changed. That of a new version is known only after the change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<VersionId>,
}

/// A change that is about to be made, and the webhooks to notify if it succeeds.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeIntent {
    pub change: Change,
    #[serde(rename = "told")]
    pub recipients: Vec<Recipient>,
}

/// The stored form of an event that is queued for a webhook.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StoredEvent {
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
    pub(super) stored: StoredEvent,
}

/// This node's event queues, one per webhook.
pub struct Queue {
    pub(super) env: Env,
    pub rows: Arc<dyn Rows>,
    /// The last number that was assigned to a change or an event.
    last_number: AtomicU64,
    outboxes: BTreeMap<String, Outbox>,
    /// The changes whose outcome was never reported, and must be looked up.
    unresolved: Mutex<Vec<(u64, ChangeIntent)>>,
    pending: Mutex<PendingIndex>,
    /// The number of stored events whose webhook is not in the configuration, or that this version cannot read.
    stranded: u64,
}

/// The queue of one webhook.
pub(super) struct Outbox {
    pub(super) webhook: Webhook,
    /// Notified when an event has been queued.
    pub(super) enqueued: Notify,
    backlog: Mutex<Backlog>,
    pub(super) lost: AtomicU64,
    /// The recorded time of the last loss, in milliseconds since the Unix epoch; zero if there was none.
    pub(super) last_loss_ms: AtomicU64,
    dropped: AtomicU64,
}

/// A guard for a recorded change, through which the writer reports the outcome. If it is dropped instead, the outcome
/// is looked up later.
pub struct ChangeGuard(Option<(Arc<Queue>, u64, ChangeIntent)>);

impl Queue {
    /// Opens the queues of these webhooks, and restores the events that were pending when the node stopped.
    pub fn open(env: Env, rows: Arc<dyn Rows>, webhooks: Vec<Webhook>) -> Result<Self, RowsError> {
        let outbox = |webhook: Webhook| {
            let outbox = Outbox {
                backlog: Mutex::new(Backlog::new(webhook.queue_max)),
                webhook,
                enqueued: Notify::new(),
                lost: AtomicU64::new(0),
                last_loss_ms: AtomicU64::new(0),
                dropped: AtomicU64::new(0),
            };
            (outbox.webhook.name.clone(), outbox)
        };
        let mut queue = Queue {
            env,
            rows,
            last_number: AtomicU64::new(0),
            outboxes: webhooks.into_iter().map(outbox).collect_tree(),
            unresolved: Mutex::default(),
            pending: Mutex::default(),
            stranded: 0,
        };
        let mut from = vec![EVENTS];
        let mut unconfigured = 0_u64;
        let mut unreadable = 0_u64;
        loop {
            let page = queue.rows.scan(&from, &[EVENTS + 1], BATCH_EVENTS)?.value;
            for (key, value) in &page {
                if value == CORRUPT_VALUE {
                    tracing::error!("dropped a corrupt event");
                    // If the disk is full, the next start retries the removal.
                    _ = queue.rows.apply_within(vec![(key.clone(), RowChange::Remove)], SpaceClass::Upkeep);
                    continue;
                }
                let number = number_of(key);
                queue.last_number.fetch_max(number, Ordering::Relaxed);
                match key.get(1) {
                    Some(&WAITING) => match webhook_name_of(key).and_then(|name| queue.outboxes.get(name)) {
                        Some(outbox) => match serde_json::from_slice::<StoredEvent>(value) {
                            // A copy, so that the index does not keep the buffer of the scan alive.
                            Ok(stored) => {
                                outbox.index(&mut queue.pending(), Bytes::copy_from_slice(key), &stored.event)
                            }
                            Err(_) => unreadable += 1,
                        },
                        None => unconfigured += 1,
                    },
                    Some(&LOST) => {
                        if let Some(outbox) = webhook_name_of(key).and_then(|name| queue.outboxes.get(name)) {
                            let time_ms = serde_json::from_slice(value).unwrap_or_default();
                            outbox.last_loss_ms.store(time_ms, Ordering::Relaxed);
                        }
                    }
                    _ => {
                        if let Ok(intent) = serde_json::from_slice::<ChangeIntent>(value) {
                            queue.pending().add_unresolved(&intent.change.event, number);
                            queue.unresolved.lock().push((number, intent));
                        }
                    }
                }
            }
            match page.last() {
                Some((last, _)) if page.len() == BATCH_EVENTS => from = [last, &[0][..]].concat(),
                Some(_) | None => break,
            }
        }
        queue.stranded = unconfigured + unreadable;
        if unconfigured > 0 {
            tracing::warn!(events = unconfigured, "events are queued for webhooks that are not in the configuration");
        }
        if unreadable > 0 {
            tracing::warn!(events = unreadable, "skipped queued events that this version cannot read");
        }
        Ok(queue)
    }

    /// Whether no webhook is configured.
    pub fn is_idle(&self) -> bool {
        self.outboxes.is_empty()
    }

    /// The number of events that this node has yet to deliver, including the changes whose outcome is unknown. Events for
    /// a webhook that was removed from the configuration count too, because they are delivered if it is restored.
    pub fn undelivered(&self) -> u64 {
        self.pending().count() + self.stranded
    }

    /// Durably records that a change is about to be made. Webhooks whose queue is full for the bucket are skipped.
    pub async fn record_intent(
        self: &Arc<Self>,
        change: Change,
        recipients: Vec<Recipient>,
    ) -> Result<ChangeGuard, RowsError> {
        let recipients = self.admit(recipients, &change.event.bucket).await;
        if recipients.is_empty() {
            return Ok(ChangeGuard(None));
        }
        let number = self.next_number();
        self.pending().add_unresolved(&change.event, number);
        let intent = ChangeIntent { change, recipients };
        let row = RowChange::Put(json(&intent));
        // If this future is dropped before the record is durable, the guard ensures that the outcome is still looked
        // up.
        let guard = ChangeGuard(Some((self.clone(), number, intent)));
        let batch = vec![(intent_key(number), row)];
        let written = match self.rows.apply_within(batch, SpaceClass::Upkeep) {
            Ok(written) => self.rows.durable(written).await,
            Err(error) => Err(error),
        };
        match written {
            Ok(()) => Ok(guard),
            Err(error) => {
                guard.report_aborted();
                Err(error)
            }
        }
    }

    /// The recipients whose queues accept an event of the bucket. The others lose it.
    async fn admit(&self, recipients: Vec<Recipient>, bucket: &str) -> Vec<Recipient> {
        let mut admitted = Vec::new();
        for recipient in recipients {
            let Some(outbox) = self.outboxes.get(&recipient.target) else {
                continue;
            };
            if outbox.backlog().has_capacity(bucket) {
                admitted.push(recipient);
            } else {
                self.record_loss(outbox, bucket).await;
            }
        }
        admitted
    }

    /// Takes the changes whose outcome is unknown, each with its number.
    pub fn take_unresolved(&self) -> Vec<(u64, ChangeIntent)> {
        std::mem::take(&mut *self.unresolved.lock())
    }

    /// Puts back a change whose outcome is still unknown.
    pub fn leave_unresolved(&self, number: u64, intent: ChangeIntent) {
        self.unresolved.lock().push((number, intent));
    }

    /// Records the outcome of a change, and queues its events. `commit_stamp` is the stamp under which it was written,
    /// or `None` if it was not made.
    pub fn resolve(&self, number: u64, intent: ChangeIntent, commit_stamp: Option<Stamp>) {
        let mut batch: Batch = vec![(intent_key(number), RowChange::Remove)];
        let mut outboxes = Vec::new();
        if let Some(stamp) = commit_stamp {
            let sequencer = sequencer(stamp);
            for recipient in intent.recipients {
                let Some(outbox) = self.outboxes.get(&recipient.target) else {
                    continue;
                };
                let event = Event { sequencer: sequencer.clone(), ..intent.change.event.clone() };
                let stored = StoredEvent {
                    event,
                    rule: recipient.rule,
                    metadata: intent.change.metadata.clone(),
                    version: intent.change.version.clone(),
                };
                let key = queued_key(&recipient.target, stamp, self.next_number());
                batch.push((key.clone(), RowChange::Put(json(&stored))));
                outboxes.push((outbox, key, stored.event));
            }
        }
        // A failure closes the store, and the next start finds the change unresolved.
        if let Err(error) = self.rows.apply_within(batch, SpaceClass::Upkeep) {
            tracing::warn!(%error, "failed to queue an event");
            return;
        }
        let mut pending = self.pending();
        pending.remove_unresolved(&intent.change.event, number);
        for (outbox, key, event) in outboxes {
            outbox.index(&mut pending, key, &event);
        }
    }

    /// Reports for each query whether an older change is pending here, ignoring the events with numbers in `in_batch`.
    pub(super) fn serve_queries(&self, queries: &[EventQuery], in_batch: &BTreeSet<u64>) -> Vec<OrderReply> {
        let last_number = self.last_number.load(Ordering::Relaxed);
        let pending = self.pending();
        queries.iter().map(|query| pending.serve_query(query, last_number, in_batch)).collect()
    }

    /// Serves the queries of another node.
    pub fn serve_peer(&self, queries: &[EventQuery]) -> Vec<OrderReply> {
        self.serve_queries(queries, &BTreeSet::new())
    }

    /// Reads the oldest events of a bucket, at most [`BATCH_EVENTS`].
    pub(super) fn batch(&self, outbox: &Outbox, bucket: &str) -> Result<Vec<Queued>, RowsError> {
        let oldest: Vec<(Bytes, Entry)> = {
            let backlog = outbox.backlog();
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
                    tracing::error!(webhook = %outbox.webhook.name, bucket, "dropped a corrupt event");
                    outbox.count_dropped(self.remove(outbox, bucket, &[key])?.0);
                    continue;
                }
                row => row?.value,
            };
            let stored = row.and_then(|row| serde_json::from_slice(&row).ok());
            batch.extend(stored.map(|stored| Queued { key, entry, stored }));
        }
        Ok(batch)
    }

    /// Removes delivered or dropped events. Returns how many of them were still queued, and the log position of the
    /// removal.
    pub(super) fn remove(&self, outbox: &Outbox, bucket: &str, keys: &[Bytes]) -> Result<(u64, Position), RowsError> {
        let removals = keys.iter().map(|key| (key.clone(), RowChange::Remove));
        let position = self.rows.apply_within(removals.collect(), SpaceClass::Upkeep)?;
        let mut pending = self.pending();
        let mut backlog = outbox.backlog();
        let mut count = 0;
        for key in keys {
            if let Some(entry) = backlog.remove(bucket, key) {
                pending.remove_queued(&outbox.webhook.name, entry.position, number_of(key));
                count += 1;
            }
        }
        Ok((count, position))
    }

    /// The queue of each webhook.
    pub(super) fn outboxes(&self) -> impl Iterator<Item = &Outbox> {
        self.outboxes.values()
    }

    fn next_number(&self) -> u64 {
        self.last_number.fetch_add(1, Ordering::Relaxed) + 1
    }

    /// Locks the index of pending changes. If a [`Backlog`] is locked as well, this lock must be taken first.
    fn pending(&self) -> MutexGuard<'_, PendingIndex> {
        self.pending.lock()
    }
}

impl Outbox {
    pub(super) fn backlog(&self) -> MutexGuard<'_, Backlog> {
        self.backlog.lock()
    }

    /// Adds an event that is in the row store under `key` to the in-memory indexes.
    fn index(&self, pending: &mut PendingIndex, key: Bytes, event: &Event) {
        let entry = Entry { position: ChangePosition::of(event), time_ms: event.time_ms };
        pending.add_queued(&self.webhook.name, entry.position, number_of(&key));
        self.backlog().insert(&event.bucket, key, entry);
        self.enqueued.notify_one();
    }

    pub(super) fn contains(&self, bucket: &str, key: &Bytes) -> bool {
        let backlog = self.backlog();
        backlog.get(bucket).is_some_and(|bucket| bucket.events.contains_key(key))
    }

    /// Records the outcome of a delivery attempt, and logs when a bucket starts or stops failing.
    pub(super) fn record_attempt(&self, bucket: &str, problem: Option<String>, now_ms: u64) {
        let webhook = self.webhook.name.as_str();
        let mut backlog = self.backlog();
        let Some(queued) = backlog.get_mut(bucket) else { return };
        let failing_since_ms = queued.failure.as_ref().map(|failure| failure.since_ms);
        match (&problem, failing_since_ms) {
            (Some(problem), None) => tracing::warn!(webhook, bucket, %problem, "event delivery failed; retrying"),
            (None, Some(_)) => tracing::info!(webhook, bucket, "event delivery resumed"),
            (Some(_), Some(_)) | (None, None) => {}
        }
        if problem.is_none() {
            queued.failed_attempts = None;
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

impl StoredEvent {
    /// The body of the request to the webhook.
    pub(super) fn message(&self, region: &str) -> String {
        self.event.message(&self.rule, region, self.metadata.as_ref(), self.version.as_ref())
    }
}

impl ChangeGuard {
    /// A guard for a change that causes no notification.
    pub fn none() -> Self {
        ChangeGuard(None)
    }

    /// Sets the ID of the version that the change has created.
    pub fn for_version(mut self, version: VersionId) -> Self {
        if let Some((_, _, intent)) = &mut self.0 {
            intent.change.version = Some(version);
        }
        self
    }

    /// Reports that the change was made under this stamp, which orders it among the changes of its object.
    pub fn report_committed(mut self, stamp: Stamp) {
        if let Some((queue, number, intent)) = self.0.take() {
            queue.resolve(number, intent, Some(stamp));
        }
    }

    /// Reports that the change was not made, and never will be.
    pub fn report_aborted(mut self) {
        if let Some((queue, number, intent)) = self.0.take() {
            queue.resolve(number, intent, None);
        }
    }
}

impl Drop for ChangeGuard {
    fn drop(&mut self) {
        if let Some((queue, number, intent)) = self.0.take() {
            queue.leave_unresolved(number, intent);
        }
    }
}

pub(super) fn json(value: &impl Serialize) -> Bytes {
    serde_json::to_vec(value).expect("events have only strings as keys").into()
}

fn intent_key(number: u64) -> Bytes {
    [&[EVENTS, EXPECTED][..], &number.to_be_bytes()].concat().into()
}

/// The keys of one webhook sort in the order in which the changes were made.
fn queued_key(name: &str, commit_stamp: Stamp, number: u64) -> Bytes {
    let position = [commit_stamp.time, commit_stamp.by.0, number].map(u64::to_be_bytes);
    [&[EVENTS, WAITING][..], name.as_bytes(), &[0], position.as_flattened()].concat().into()
}

pub(super) fn number_of(key: &[u8]) -> u64 {
    key.last_chunk().map_or(0, |number| u64::from_be_bytes(*number))
}

fn webhook_name_of(key: &[u8]) -> Option<&str> {
    let name = key.get(2..)?.split(|byte| *byte == 0).next()?;
    std::str::from_utf8(name).ok()
}
