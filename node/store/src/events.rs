//! Records changes to objects for delivery to webhooks ([`trellis_cluster::events`]).
//!
//! An event is persisted before its change is proposed. If it cannot be determined whether the change took effect, the
//! event is delivered: a spurious event is better than a lost one.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use trellis_cluster::events::{Change, ChangeGuard, ChangeIntent, Progress, Queue};
use trellis_cluster::{ClusterError, Coordinator, Found, Job, Target};
use trellis_env::boxed;
use trellis_s3api::bucket::BucketInfo;
use trellis_s3api::error::StoreError;
use trellis_s3api::object::ObjectKey;
use trellis_s3api::settings::Setting;
use trellis_s3api::settings::events::{Event, EventType, Notifications, ObjectMetadata};
use trellis_s3api::store::Origin;
use trellis_spec::register::{Content, Fetch, OpId};
use trellis_spec::row::{BucketId, Object, Row};
use trellis_spec::stamp::Stamp;
use trellis_spec::version::{RowId, VersionId};

use crate::buckets::Buckets;
use crate::common::cause::Trigger;
use crate::common::index::BucketIndex;
use crate::common::support::CoordinatorExt;
use crate::data::object::attributes;
use crate::data::versions::convert::client_id;
use crate::encryption::etags::EtagKeys;

/// After this time, a change whose coordinator has stopped either has taken effect or never will.
const RESOLVE_AFTER: Duration = Duration::from_secs(10);

/// Records event notifications for changes to objects.
pub(crate) struct Notifier {
    pub coordinator: Arc<Coordinator>,
    pub buckets: Arc<Buckets>,
    pub(crate) etags: Arc<EtagKeys>,
    /// `None` if the store sends no notifications.
    pub queue: Option<Arc<Queue>>,
}

impl Notifier {
    /// Durably records a change that is about to be proposed, if a notification rule of the bucket matches it.
    pub(crate) async fn record(
        &self,
        bucket: &BucketInfo,
        key: &ObjectKey,
        op: OpId,
        content: &Content<Row>,
        trigger: Trigger<'_>,
    ) -> Result<ChangeGuard, StoreError> {
        let object = content.live().and_then(Row::object);
        self.record_change(bucket, (key, None), op, object, trigger).await
    }

    /// Like [`Self::record`], for a change to an existing version. `object` is the content of the version afterwards.
    pub(crate) async fn record_version(
        &self,
        bucket: &BucketInfo,
        key: &ObjectKey,
        version: VersionId,
        op: OpId,
        object: Option<Object>,
        trigger: Trigger<'_>,
    ) -> Result<ChangeGuard, StoreError> {
        self.record_change(bucket, (key, Some(version)), op, object.as_ref(), trigger).await
    }

    pub(crate) async fn record_change(
        &self,
        bucket: &BucketInfo,
        (key, version): (&ObjectKey, Option<VersionId>),
        op: OpId,
        object: Option<&Object>,
        trigger: Trigger<'_>,
    ) -> Result<ChangeGuard, StoreError> {
        let queue = self.queue.as_ref().filter(|queue| !queue.is_idle());
        let (Some(queue), Some(event_type)) = (queue, trigger.cause.event_type()) else {
            return Ok(ChangeGuard::none());
        };
        let settings = self.buckets.last_known_settings(bucket).await?;
        let Some(document) = settings.get(Setting::Notification) else {
            return Ok(ChangeGuard::none());
        };
        let recipients = Notifications::parse(document).targets(event_type, key.as_str());
        if recipients.is_empty() {
            return Ok(ChangeGuard::none());
        }
        let event = Event {
            event_type,
            time_ms: self.coordinator.now_ms(),
            bucket: bucket.name.to_string(),
            owner: bucket.owner.0.clone(),
            key: key.as_str().to_owned(),
            size: object.map(|object| object.size),
            etag: object.map(|object| self.etags.decrypt(&object.etag).as_str().to_owned()),
            sequencer: String::new(),
            cause: trigger.origin.map(Origin::cause).unwrap_or_default(),
        };
        let change = Change {
            bucket: bucket.id.0,
            op: op.0,
            event,
            metadata: object.map(|object| ObjectMetadata::from(attributes::to_metadata(&object.headers))),
            version: version.map(client_id),
        };
        let result = Box::pin(queue.record_intent(change, recipients)).await;
        result.map_err(|error| {
            // The row store reports every fault as a lack of space, so look up the actual cause.
            let fault = self.coordinator.replica.cells().rows.fault();
            let cause = fault.map_or_else(|| error.to_string(), |fault| fault.to_string());
            StoreError::Unavailable(format!("failed to record the event notification: {cause}"))
        })
    }

    /// Resolves changes with an unknown outcome until the node stops: those that were in flight at the last shutdown,
    /// and those for which too few replicas replied.
    #[boxed]
    pub(crate) async fn resolve_events(self: Arc<Self>) {
        let Some(queue) = self.queue.clone().filter(|queue| !queue.is_idle()) else {
            return;
        };
        loop {
            self.coordinator.env.clock.sleep(RESOLVE_AFTER).await;
            for (event_number, pending_change) in queue.take_unresolved() {
                let started_ms = pending_change.change.event.time_ms;
                let is_due = self.coordinator.now_ms().saturating_sub(started_ms) >= RESOLVE_AFTER.as_millis() as u64;
                if is_due {
                    self.resolve_event(&queue, event_number, pending_change).await
                } else {
                    queue.leave_unresolved(event_number, pending_change)
                }
            }
        }
    }

    async fn resolve_event(&self, queue: &Queue, event_number: u64, mut pending_change: ChangeIntent) {
        let Change { bucket, op, event, .. } = &pending_change.change;
        if pending_change.change.version.is_some()
            || matches!(event.event_type, EventType::Annotated | EventType::Unannotated)
        {
            // The object's row does not show whether this change took effect, so deliver the event.
            let start_stamp = Stamp::new(event.time_ms.saturating_mul(1000), 0);
            return queue.resolve(event_number, pending_change, Some(start_stamp));
        }
        let Ok(current_row) = self.read_current(BucketIndex::from_id(BucketId(*bucket)), &event.key).await else {
            return queue.leave_unresolved(event_number, pending_change);
        };
        let start_stamp = Stamp::new(event.time_ms.saturating_mul(1000), 0);
        let commit_stamp = match current_row.accepted {
            Some(row) if row.op.0 == *op => {
                let version = row.content.live().and_then(Row::version);
                pending_change.change.version = version.map(|version| client_id(version.id));
                Some(row.ballot)
            }
            // The change may have taken effect before this later write, so deliver the event.
            Some(row) if row.ballot > start_stamp => Some(start_stamp),
            Some(_) | None => None,
        };
        queue.resolve(event_number, pending_change, commit_stamp);
    }

    /// Reads the row that records the last write to a key.
    async fn read_current(&self, index: BucketIndex, key: &str) -> Result<Found, ClusterError> {
        let object = self.coordinator.read_row(&index.object_named(key), Fetch::Metadata).await?;
        if !object.gate.is_versioned() {
            return Ok(object);
        }
        let current = Target::of(index.versioned_named(key).row(RowId::Current));
        let current = self.coordinator.read_row(&current, Fetch::Metadata).await?;
        Ok(if current.accepted.is_some() { current } else { object })
    }
}

// Reports webhook delivery as a background worker.

/// The `webhooks` worker. A run lasts from the first queued event until the queues of all webhooks are empty.
pub struct WebhookProgress {
    coordinator: Arc<Coordinator>,
    /// The pairs of bucket and webhook that have queued events. Only the sender's task changes it.
    active: AtomicUsize,
}

impl WebhookProgress {
    pub fn new(coordinator: Arc<Coordinator>) -> Self {
        coordinator.worker_progress().register(Job::Webhooks);
        let active = AtomicUsize::new(0);
        WebhookProgress { coordinator, active }
    }
}

impl Progress for WebhookProgress {
    fn started(&self) {
        if self.active.fetch_add(1, Ordering::Relaxed) == 0 {
            self.coordinator.progress(Job::Webhooks).begin(0);
        }
    }

    fn delivered(&self) {
        self.coordinator.progress(Job::Webhooks).step();
    }

    fn failed(&self, webhook: &str, bucket: &str, problem: &str) {
        let error = format!("webhook {webhook}, bucket {bucket}: {problem}");
        self.coordinator.progress(Job::Webhooks).failed(&error);
    }

    fn finished(&self) {
        if self.active.fetch_sub(1, Ordering::Relaxed) == 1 {
            self.coordinator.progress(Job::Webhooks).end(None);
        }
    }
}
