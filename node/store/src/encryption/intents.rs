//! Write intents, which keep a write from taking effect after its encryption key was deleted
//! ([`trellis_spec::key_deletion`]).
//!
//! An *intent* records that a write with an encryption key may be in progress. Before a deletion erases the key, it
//! fences each such write.
//!
//! Only writes with a named key need an intent, because the default key cannot be deleted. An intent is stored in an
//! [entry](crate::api::entries) with a random name, a *slot*. A process overwrites a slot once the write in it is decided,
//! so it has about as many slots as concurrent writes.

use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt, TryStreamExt, stream};
use serde::{Deserialize, Serialize};
use trellis_cluster::{Contention, Target, deleted_with_bucket};
use trellis_env::seeded::NodeRules;
use trellis_locks::Mutex;
use trellis_s3api::encryption::{DEFAULT_KEY, Seal};
use trellis_s3api::error::StoreError;
use trellis_s3api::object::hex;
use trellis_spec::block::Finding;
use trellis_spec::key_deletion::{Admission, AdmissionStep, WriteEnd, may_reuse_intent};
use trellis_spec::register::Content;
use trellis_spec::row::{Address, Blob, Entry, Row, VersionId, VersionedKey};

use super::keyring::EncryptionKeys;
use crate::api::entries;
use crate::common::support::CoordinatorExt;
use crate::data::object::attributes::Headers;
use crate::read_failed;

/// The kind of the entries.
const KIND: &str = "encryption-write";
/// The number of intents that a deletion fences concurrently.
const FENCE_CONCURRENCY: usize = 16;

/// The slots that this process may overwrite.
pub(crate) type FreeSlots = Arc<Mutex<Vec<String>>>;

/// A write that may be in progress.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Intent {
    /// The name of the encryption key.
    key: String,
    row: Address,
    /// The deadline of the write: the row is never proposed under a [stamp](trellis_spec::stamp) with a later time.
    until_us: u64,
}

/// Permission to propose a row. If it is dropped, the intent stays until the key is deleted.
pub struct Permit {
    /// The deadline of the write: the row must not be proposed under a stamp with a later time.
    pub(crate) until_us: u64,
    slot: Option<(String, FreeSlots)>,
}

impl Permit {
    /// A permit for a write that needs no intent.
    pub(crate) fn without_intent(until_us: u64) -> Self {
        Permit { until_us, slot: None }
    }

    /// Whether the write uses an encryption key that can be deleted.
    pub(crate) fn has_intent(&self) -> bool {
        self.slot.is_some()
    }

    /// Frees the slot if the write's `result` allows it.
    pub fn finish<T, E>(self, result: &Result<T, E>) {
        self.end(match result {
            Ok(_) => WriteEnd::Decided,
            Err(_) => WriteEnd::Unknown,
        });
    }

    fn end(self, end: WriteEnd) {
        if let Some((slot, free_slots)) = self.slot.filter(|_| may_reuse_intent::<NodeRules>(end)) {
            free_slots.lock().push(slot);
        }
    }
}

impl EncryptionKeys {
    /// Obtains permission to propose `content` until `until_us` at the latest. Fails if its encryption key is being
    /// deleted.
    pub async fn permit(
        &self,
        row: impl FnOnce() -> Address,
        content: &Content<Row>,
        until_us: u64,
    ) -> Result<Permit, StoreError> {
        let annotation = content.live().and_then(Row::annotation);
        let object = content.live().and_then(Row::object);
        let headers = object.or(annotation.map(|annotation| &annotation.text)).map(|object| &object.headers);
        let Some((headers, key)) = headers.and_then(|headers| Some((headers, deletable_key(headers)?))) else {
            return Ok(Permit::without_intent(until_us));
        };
        let deadline_us = self.coordinator.limits.request_deadline_ms.saturating_mul(1000);
        let row = row();
        // The future is boxed, so that it does not enlarge the futures of writes that need no intent.
        Box::pin(async move {
            let valid_us = deadline_us.saturating_add(self.coordinator.deadline_extension_us(&row).await);
            let until_us = until_us.min(self.coordinator.latest_us().saturating_add(valid_us));
            self.admit_intent(Intent { key, row, until_us }, headers).await
        })
        .await
    }

    async fn admit_intent(&self, intent: Intent, headers: &Headers) -> Result<Permit, StoreError> {
        let free_slot = self.free_slots.lock().pop();
        let slot = free_slot.unwrap_or_else(|| hex(&self.coordinator.env.random_id()));
        let target = Target::of(Address::entry(KIND, &slot));
        let permit = Permit { until_us: intent.until_us, slot: Some((slot, Arc::clone(&self.free_slots))) };
        let mut admission = Admission::default();
        loop {
            match admission.step::<NodeRules>() {
                AdmissionStep::RecordIntent => {
                    let json = serde_json::to_vec(&intent).map_err(|error| StoreError::Internal(error.to_string()))?;
                    let text = Blob::from(&json[..]);
                    let content = Content::Value(Row::Entry(Entry { text }));
                    // After a failure the slot is abandoned: this write could still replace a later intent in it.
                    let write = self.coordinator.write_row(&target, self.coordinator.fresh_op(), content, u64::MAX);
                    write.await.map_err(read_failed)?;
                    admission.on_recorded();
                }
                AdmissionStep::ReadKey => admission.on_key(self.key_state(&intent.key, headers).await?),
                AdmissionStep::Propose => return Ok(permit),
                AdmissionStep::Reject => {
                    permit.end(WriteEnd::Decided);
                    return Err(StoreError::InvalidRequest(format!(
                        "The encryption key {} was deleted while the object was being written",
                        intent.key
                    )));
                }
            }
        }
    }

    /// The intents that name an encryption key, with their slots.
    pub async fn list_intents(&self, key: &str) -> Result<Vec<(String, Intent)>, StoreError> {
        let mut intents = Vec::new();
        for (slot, text) in entries::list(&self.coordinator, KIND).await? {
            let intent = parse(&text)?;
            intents.extend((intent.key == key).then_some((slot, intent)));
        }
        Ok(intents)
    }

    /// Ensures that each of these writes has already taken effect or never will, and removes its intent.
    pub(crate) async fn fence_intents(&self, intents: Vec<(String, Intent)>) -> Result<(), StoreError> {
        let fences = stream::iter(intents).map(|(slot, intent)| async move {
            self.fence(&intent).await?;
            if let Some(stored) = entries::get(&self.coordinator, KIND, &slot).await?
                && parse(&stored.text)? == intent
            {
                entries::swap(&self.coordinator, KIND, &slot, Some(stored.written_by), None).await?;
            }
            Ok(())
        });
        fences.buffer_unordered(FENCE_CONCURRENCY).try_collect().await
    }

    async fn fence(&self, intent: &Intent) -> Result<(), StoreError> {
        let coordinator = &self.coordinator;
        let limits = &self.coordinator.limits;
        // Fencing uses a stamp above the deadline, and replicas reject stamps far ahead of their clocks. Waiting for
        // the deadline lets the fencing succeed, but is not needed for safety.
        let mut lead = Duration::from_micros(intent.until_us.saturating_sub(coordinator.env.clock.wall_us()));
        let lead_max = Duration::from_millis(2 * limits.clock_skew_max_ms + limits.request_deadline_ms);
        // Waiting gains nothing if the ballot of the row is already in the future.
        if lead > lead_max && coordinator.probe_extension_us(&intent.row).await > 0 {
            lead = Duration::ZERO;
        }
        if lead > lead_max {
            return Err(StoreError::Unavailable(format!(
                "a node whose clock was ahead started a write with this key; retry in {} s",
                lead.as_secs()
            )));
        }
        coordinator.env.clock.sleep(lead).await;
        // An inquiry is the garbage collector's check. Unless it finds the given version in the row, it ensures that no
        // write up to the deadline can still take effect. A random version is never found.
        let version = coordinator.fresh_version();
        let finding = coordinator.inquire(&intent.row, version, intent.until_us).await;
        self.require_fenced(&intent.row, version, finding).await?;
        // The intent of a versioned write names its *attempt log*, the row that lists its attempts. No attempt can be
        // added any more, so fence those that are listed.
        if VersionedKey::of_attempt_log(&intent.row.key, 0).is_some() {
            let found = coordinator.read_head(&Target::of(intent.row.clone())).await?;
            let log = found.live().and_then(Row::attempt_log);
            for attempt in log.map_or_else(Vec::new, |log| log.inquiries::<NodeRules>(&intent.row)) {
                let finding = coordinator.inquire_attempt(&attempt, version, Contention::Expected).await;
                self.require_fenced(&attempt.row, version, finding).await?;
            }
        }
        Ok(())
    }

    async fn require_fenced(&self, row: &Address, version: VersionId, finding: Finding<Row>) -> Result<(), StoreError> {
        match finding {
            Finding::Dead(_) => Ok(()),
            Finding::NoQuorum if deleted_with_bucket(&self.coordinator, row, version).await.is_some() => Ok(()),
            Finding::Alive(_) | Finding::NoQuorum => Err(StoreError::Unavailable(
                "too few replicas responded for an object that was written with this key".to_owned(),
            )),
        }
    }
}

/// The name of the key that these headers are encrypted with, if that key can be deleted.
pub(crate) fn deletable_key(headers: &Headers) -> Option<String> {
    let seal = Seal::from_internal_metadata(headers).ok()??;
    let name = seal.method.key_name().filter(|name| *name != DEFAULT_KEY)?;
    Some(name.to_owned())
}

fn parse(text: &[u8]) -> Result<Intent, StoreError> {
    serde_json::from_slice(text).map_err(|error| StoreError::Internal(format!("a write intent is corrupt: {error}")))
}
