//! Determines whether a dependent is still needed, by the rules of [`trellis_spec::block`].
//!
//! A version is *dead* if no row refers to it and none ever can. Its *owners* are the rows that could. Clocks and local
//! copies of rows only decide whether an inquiry is worthwhile.

use std::time::Duration;

use trellis_env::boxed;
use trellis_env::seeded::NodeRules;
use trellis_spec::block::{Dead, DeadOwner, Finding, RefersToBlocks, UploadVerdict, upload_verdict};
use trellis_spec::register::{Accepted, Fetch, OpId};
use trellis_spec::row::{Address, BlockReference, NeededBy, Row, Upload, VersionId, VersionedKey, bucket_of};
use trellis_spec::trace::{Record, UploadVerdictStep};

use super::lost_parts::{lost_upload, may_be_lost_part};
use super::notices::is_named;
use super::queue::Wait;
use super::rate_limit::Speed;
use super::removal::Stored;
use super::{Collector, Version, elapsed};
use crate::blocks::dependents::{Dependent, names};
use crate::coordinator::routing::place::Target;
use crate::coordinator::rows::operations::ClusterError;
use crate::coordinator::versions::attempt_log::LogVerdict;
use crate::coordinator::{Contention, Coordinator};
use crate::health::losses::keys::record_before_drop;
use crate::inventory::reclaimable::WaitReason;

/// What keeps a dependent alive.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Subject {
    /// A version, with the deadline for proposing it.
    Version(Version, u64),
    /// The upload at this address, and then its object.
    Upload(Address),
    /// Any of the attempts in this copy of an [attempt log](trellis_spec::version::attempts).
    Log(Address, Accepted<Row>),
}

pub(super) enum Verdict {
    /// A row refers to the version. The replacement of that row will cause a notice.
    Alive,
    /// The proofs for all owners.
    Dead(Vec<Dead>),
    /// The proof for the parts of an upload.
    DeadUpload(DeadOwner),
    Undecided(Wait),
}

impl Subject {
    /// The rows of which any one keeps the dependent alive by referring to the version.
    pub(super) fn owners(&self) -> Vec<Version> {
        match self {
            Subject::Version(version, _) => vec![version.clone()],
            Subject::Upload(upload) => upload.uploaded_object().map_or_else(Vec::new, |(object, id)| {
                let version = VersionId(id.0);
                let log = object.versioned_key().map(|key| key.attempt_log(version));
                [object].into_iter().chain(log).map(|row| (row, version)).collect()
            }),
            Subject::Log(address, row) => row.content.live().and_then(Row::attempt_log).map_or_else(Vec::new, |log| {
                let inquiries = log.inquiries::<NodeRules>(address).into_iter();
                inquiries.rev().map(|inquiry| (inquiry.row, log.object)).collect()
            }),
        }
    }
}

impl Verdict {
    fn waiting(reason: WaitReason, retry_us: u64) -> Self {
        Verdict::Undecided(Wait { reason, retry_us, grace_end_us: None })
    }

    fn unreached() -> Self {
        Verdict::Undecided(Wait::default())
    }
}

impl Collector {
    /// `None` if the dependent is not collected, whatever the verdict.
    pub(super) fn subject_of(&self, dependent: &Dependent, stored: &Stored) -> Option<Subject> {
        let accepted = match stored {
            Stored::Reference(reference) => {
                return Some(Subject::Version((reference.owner.clone(), reference.version), reference.until));
            }
            Stored::Row(accepted) => accepted,
        };
        let row = accepted.content.live()?;
        Some(match row.needed_by() {
            Some(NeededBy::Version { row, version, until }) => Subject::Version((row, version), until),
            Some(NeededBy::Upload(upload)) => Subject::Upload(upload),
            None => {
                let key = self.coordinator.logical_key(dependent.partition, &dependent.key);
                let address = VersionedKey::of_attempt_log(&key, 0)?.attempt_log(row.attempt_log()?.object);
                Subject::Log(address, accepted.clone())
            }
        })
    }

    /// `is_dropped` is whether a replica has reported that it dropped the version.
    #[boxed]
    pub(super) async fn verdict(&self, subject: &Subject, is_dropped: bool) -> Verdict {
        let is_named_locally = |(owner, version): &Version| {
            let place = self.coordinator.place_at(owner);
            is_named(&self.coordinator.replica, &(*version, place.partition, place.stored_key(&owner.key)))
        };
        if !is_dropped && subject.owners().iter().any(is_named_locally) {
            return Verdict::Alive;
        }
        let now_us = self.deadline_clock_us();
        match subject {
            Subject::Version(version, until) => self.version_verdict(version, *until, now_us).await,
            Subject::Upload(upload) => self.upload_verdict(upload, now_us).await,
            Subject::Log(address, row) => self.log_verdict(address, row, now_us).await,
        }
    }

    #[boxed]
    async fn version_verdict(&self, version: &Version, until: u64, now_us: u64) -> Verdict {
        let coordinator = &*self.coordinator;
        if coordinator.is_far_ahead(until) {
            if let Some(verdict) = self.await_write_time(version, until).await {
                return verdict;
            }
        } else if now_us <= passed_us(coordinator, until) {
            return self.await_deadline(version, until).await;
        }
        self.state.lock().steps += 1;
        match coordinator.inquire_in_background(&version.0, version.1, until).await {
            Finding::Alive(_) => return Verdict::Alive,
            Finding::Dead(_) if may_be_lost_part(coordinator, &version.0, until).await => {}
            Finding::Dead(proof) => {
                if record_before_drop(coordinator, &version.0, until).await.is_ok() {
                    let replaced_by = self.unreadable.lock().await.replaced_by(version);
                    if replaced_by.is_some() {
                        let last_op = read_replacement(coordinator, version).await;
                        self.unreadable.lock().await.on_dead::<NodeRules>(version, last_op);
                    }
                    return Verdict::Dead(vec![proof]);
                }
            }
            Finding::NoQuorum => {}
        }
        // The replicas of a deleted bucket reject its requests, so the inquiry may never finish.
        self.dead_with_bucket_or(version, Verdict::unreached()).await
    }

    /// The verdict on a version that can still be proposed. While space is short, its grace period starts as soon as
    /// it has been replaced.
    async fn await_deadline(&self, version: &Version, until: u64) -> Verdict {
        let coordinator = &*self.coordinator;
        let is_tracked = self.unreadable.lock().await.touch(version);
        if self.speed == Speed::Urgent && !is_tracked && self.may_be_replaced(version) {
            if let Some(op) = read_replacement(coordinator, version).await {
                if let Some(now_us) = coordinator.replica.grace_start_us() {
                    self.unreadable.lock().await.record(version.clone(), Some(op), now_us);
                }
            } else if let Some(proof) = deleted_with_bucket(coordinator, &version.0, version.1).await {
                return Verdict::Dead(vec![proof]);
            }
        }
        let since_us = self.unreadable.lock().await.since_us(version);
        Verdict::Undecided(Wait {
            reason: WaitReason::UploadTimeout,
            retry_us: passed_us(coordinator, until),
            grace_end_us: since_us.map(|since_us| since_us.saturating_add(self.grace_us())),
        })
    }

    /// Whether the local row holds another value, or this node has no intact copy of the row. An absent row means that
    /// the upload is in progress or was interrupted, which is common while the disk is full.
    fn may_be_replaced(&self, (owner, version): &Version) -> bool {
        let cell = self.coordinator.local_row(owner, Fetch::Metadata).ok().flatten();
        cell.is_none_or(|cell| cell.accepted.is_some() && !names(&cell, *version))
    }

    /// The verdict on a version whose deadline no clock reaches for years; `None` if an inquiry is due. Its write had
    /// the time between its row's ballot and its deadline, so the collector waits that long on the monotonic clock.
    async fn await_write_time(&self, version: &Version, until: u64) -> Option<Verdict> {
        if until == u64::MAX {
            // No proof covers the replacement for a corrupt reference.
            return Some(Verdict::Alive);
        }
        self.state.lock().steps += 1;
        let coordinator = &self.coordinator;
        let waiting = Verdict::waiting(WaitReason::UploadTimeout, 0);
        let found = coordinator.read_row(&Target::of(version.0.clone()), Fetch::Metadata).await;
        let Some(row) = found.ok().and_then(|found| found.accepted) else {
            return Some(self.dead_with_bucket_or(version, waiting).await);
        };
        if row.content.live().is_some_and(|row| row.names(version.1)) {
            return Some(Verdict::Alive);
        }
        // If the row's ballot is not in the future already, an inquiry would move it there.
        if row.ballot.time <= coordinator.latest_us() {
            return Some(waiting);
        }
        let now = coordinator.env.clock.monotonic();
        let waited = elapsed(&mut self.state.lock().replaced_since, version.1, now);
        (waited < Duration::from_micros(until.saturating_sub(row.ballot.time))).then_some(waiting)
    }

    async fn upload_verdict(&self, upload: &Address, now_us: u64) -> Verdict {
        let Some((object, id)) = upload.uploaded_object() else {
            return Verdict::Alive;
        };
        let version = (object, VersionId(id.0));
        let otherwise = match self.finished_upload(upload).await {
            Ok(Some((row, until))) => {
                let mut proofs = Vec::new();
                for owner in row.written_rows::<NodeRules>(upload) {
                    match self.version_verdict(&(owner, version.1), until, now_us).await {
                        Verdict::Dead(more) => proofs.extend(more),
                        verdict @ (Verdict::Alive | Verdict::DeadUpload(_) | Verdict::Undecided(_)) => return verdict,
                    }
                }
                let proof = DeadOwner::of_upload::<NodeRules>(upload, &row, &proofs);
                debug_assert!(proof.is_some(), "the inquiries cover every row of the upload");
                return proof.map_or_else(Verdict::unreached, Verdict::DeadUpload);
            }
            Ok(None) => Verdict::waiting(WaitReason::OpenUpload, 0),
            Err(_) => Verdict::unreached(),
        };
        match bucket_proof(&self.coordinator, &version.0, version.1).await {
            Ok(proof) => proof
                .and_then(|proof| DeadOwner::of_upload_in_deleted_bucket(upload, &proof))
                .map_or(otherwise, Verdict::DeadUpload),
            Err(_) => Verdict::unreached(),
        }
    }

    /// The upload's row and the proposal deadline of its object, if no further completion can propose it.
    async fn finished_upload(&self, upload: &Address) -> Result<Option<(Upload, u64)>, ClusterError> {
        self.state.lock().steps += 1;
        let found = self.coordinator.read_live(upload.clone()).await?;
        let row = match found {
            Some(found) => found.upload().cloned(),
            None => lost_upload(&self.coordinator, upload).await?,
        };
        let Some(row) = &row else {
            return Ok(None);
        };
        let verdict = upload_verdict::<NodeRules>(row);
        let recorder = self.coordinator.replica.recorder();
        if let Some(recorder) = recorder.filter(|recorder| recorder.is_traced(&upload.key)) {
            recorder.record(&Record::Fate(UploadVerdictStep {
                key: upload.key.clone(),
                upload: row.clone(),
                fate: verdict,
            }));
        }
        Ok(match verdict {
            UploadVerdict::UpToObject(until) => Some((row.clone(), until)),
            UploadVerdict::Kept => None,
        })
    }

    /// A log is dead if none of its attempts stores the object or ever can. It is examined only after its writer has
    /// finished, because the examination rejects attempts in flight.
    async fn log_verdict(&self, address: &Address, row: &Accepted<Row>, now_us: u64) -> Verdict {
        let (coordinator, Some(log)) = (&*self.coordinator, row.content.live().and_then(Row::attempt_log)) else {
            return Verdict::Alive;
        };
        let inquiries = log.inquiries::<NodeRules>(address);
        // The stamps of an attempt and of the log can be far in the future, and then do not indicate an age.
        let start_us = |until: u64| [until, row.ballot.time].into_iter().find(|time| !coordinator.is_far_ahead(*time));
        let last_start_us = inquiries.iter().filter_map(|inquiry| start_us(inquiry.until)).max();
        let end_us = last_start_us.map(|time| time.saturating_add(coordinator.limits.request_deadline_ms * 1000));
        if let Some(end_us) = end_us.filter(|end_us| now_us <= passed_us(coordinator, *end_us)) {
            return Verdict::waiting(WaitReason::UploadTimeout, passed_us(coordinator, end_us));
        }
        self.state.lock().steps += 1;
        match coordinator.examine_attempts(address, log, Contention::Yielding).await {
            LogVerdict::Stored(_) => Verdict::Alive,
            LogVerdict::Dead(proofs) => Verdict::Dead(proofs),
            // The attempts in a deleted bucket may stay undecided forever.
            LogVerdict::Undecided => {
                let mut proofs = Vec::new();
                for inquiry in inquiries {
                    match deleted_with_bucket(coordinator, &inquiry.row, log.object).await {
                        Some(proof) => proofs.push(proof),
                        None => return Verdict::unreached(),
                    }
                }
                Verdict::Dead(proofs)
            }
        }
    }

    async fn dead_with_bucket_or(&self, (owner, version): &Version, otherwise: Verdict) -> Verdict {
        match bucket_proof(&self.coordinator, owner, *version).await {
            Ok(Some(proof)) => Verdict::Dead(vec![proof]),
            Ok(None) => otherwise,
            Err(_) => Verdict::unreached(),
        }
    }
}

/// The time at which a deadline has passed on every clock within the allowed skew.
fn passed_us(coordinator: &Coordinator, until_us: u64) -> u64 {
    until_us.saturating_add(coordinator.limits.clock_skew_max_ms.saturating_mul(1000))
}

/// The operation that has replaced a version, according to a quorum. No new read of the version starts unless it is
/// written again.
#[boxed]
async fn read_replacement(coordinator: &Coordinator, version: &Version) -> Option<OpId> {
    let found = coordinator.read_row(&Target::of(version.0.clone()), Fetch::Metadata).await;
    let row = found.ok()?.accepted?;
    (!row.content.live().is_some_and(|row| row.names(version.1))).then_some(row.op)
}

/// Whether the version that holds this reference is proven dead.
pub async fn is_dead(coordinator: &Coordinator, reference: &BlockReference) -> bool {
    let BlockReference { owner, version, until, .. } = reference;
    coordinator.due_us() > passed_us(coordinator, *until)
        && match coordinator.inquire_in_background(owner, *version, *until).await {
            Finding::Dead(_) => !may_be_lost_part(coordinator, owner, *until).await,
            Finding::Alive(_) => false,
            Finding::NoQuorum => deleted_with_bucket(coordinator, owner, *version).await.is_some(),
        }
}

/// Returns proof that a version of the row `owner` is dead if the bucket of that row has been deleted.
pub async fn deleted_with_bucket(coordinator: &Coordinator, owner: &Address, version: VersionId) -> Option<Dead> {
    bucket_proof(coordinator, owner, version).await.ok()?
}

#[boxed]
async fn bucket_proof(
    coordinator: &Coordinator,
    owner: &Address,
    version: VersionId,
) -> Result<Option<Dead>, ClusterError> {
    let Some(id) = bucket_of(&owner.key) else {
        return Ok(None);
    };
    let row = coordinator.read_live(Address::bucket(id)).await?;
    let bucket = row.as_ref().and_then(Row::bucket);
    Ok(bucket.and_then(|bucket| Dead::with_bucket::<NodeRules>(owner.clone(), version, bucket)))
}
