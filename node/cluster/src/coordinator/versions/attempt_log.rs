//! Writes and examines [attempt logs](trellis_spec::version::attempts).
//!
//! An object's log lists every version under which a write has tried to store it, so that garbage collection can find
//! out whether any version still uses its blocks.

use std::time::Duration;

use trellis_env::boxed;
use trellis_env::seeded::NodeRules;
use trellis_spec::block::{Dead, Finding};
use trellis_spec::gate::GateState;
use trellis_spec::register::{Accepted, Fetch, OpId};
use trellis_spec::row::{self, Address, Object, Row};
use trellis_spec::stamp::Stamp;
use trellis_spec::upload::FenceOutcome;
use trellis_spec::version::attempts::{Attempt, AttemptLog, Ownership, Recording, RecordingStep};
use trellis_spec::version::{Version, VersionId, Window};

use super::{KeyCommand, KeyOptions, KeyOutcome, KeyTarget};
use crate::coordinator::routing::place::Target;
use crate::coordinator::rows::conditional::Swapped;
use crate::coordinator::rows::operations::ClusterError;
use crate::coordinator::{Contention, Coordinator};
use crate::permit::{Permit, Removal};
use crate::replica::versions::version_of;

/// How often an append is repeated after a concurrent one.
const APPEND_TRIES: usize = 5;
/// The offsets of spare stamps, as multiples of the time that the last append took.
const SPARE_OFFSETS: [u64; 4] = [2, 4, 8, 32];

/// An attempt that was recorded early waits at most this long for its blocks, because a default retention starts at its
/// stamp.
const EARLY_STAMP_MAX_WAIT: Duration = Duration::from_secs(1);

/// How a write relates to the log of an object.
pub enum LogUse {
    /// The object is new, and no other coordinator knows it.
    New,
    /// The object is that of a multipart upload. Only one coordinator may complete it, so the log must still have this
    /// value, which was read earlier.
    Exclusive(Option<Accepted<Row>>),
    /// The object's body belongs to this version.
    Shared(VersionId),
}

struct Log {
    object: row::VersionId,
    usage: LogUse,
    /// The log as it was last seen; `None` if it must be read.
    last_value: Option<Option<Accepted<Row>>>,
}

/// The logs in which one write records its attempts.
pub struct AttemptLogs {
    logs: Vec<Log>,
    /// The deadline of the write. No later stamp is used for the logs.
    until_us: u64,
    /// Whether the attempts write the null version.
    is_null: bool,
    /// Recorded stamps that have not been used, in ascending order.
    spare: Vec<Stamp>,
    /// A stamp that was [recorded early](Self::record_early), and its expiry in monotonic time.
    early: Option<(Stamp, Duration)>,
    /// How long the last append took, in microseconds.
    append_us: Option<u64>,
    /// Whether the write was abandoned because the version whose body it shares has been deleted.
    pub has_lost_source: bool,
}

/// The outcome of the attempts in a log.
pub enum LogVerdict {
    /// This version stores the object.
    Stored(Version<Object>),
    /// No attempt stores the object, and none can any more.
    Dead(Vec<Dead>),
    /// Too few replicas responded, or an attempt is still being decided.
    Undecided,
}

impl AttemptLogs {
    /// Returns `None` if there is no log to write.
    pub fn new(objects: Vec<(row::VersionId, LogUse)>, until_us: u64) -> Option<Self> {
        let log = |(object, usage)| {
            let last_value = match &usage {
                LogUse::New => Some(None),
                LogUse::Exclusive(last_value) => Some(last_value.clone()),
                LogUse::Shared(_) => None,
            };
            Log { object, usage, last_value }
        };
        let logs: Vec<Log> = objects.into_iter().map(log).collect();
        (!logs.is_empty()).then_some(AttemptLogs {
            logs,
            until_us,
            is_null: false,
            spare: Vec::new(),
            early: None,
            append_us: None,
            has_lost_source: false,
        })
    }

    /// Creates the log of a new object while its blocks are still being stored, with the stamp of its first attempt.
    ///
    /// The attempt is sent only after the blocks have been stored. Until then, the writer is like one that has paused
    /// between recording and sending.
    #[boxed]
    pub async fn record_early<'a>(
        coordinator: &'a Coordinator,
        target: &'a KeyTarget,
        object: row::VersionId,
        until_us: u64,
    ) -> Result<Self, ClusterError> {
        let mut logs = AttemptLogs::new(vec![(object, LogUse::New)], until_us).expect("there is a log");
        coordinator.check_clock().await?;
        let now = || coordinator.env.clock.monotonic_with_suspend();
        // A version must not be older than its object by more than the clock skew.
        let latest_expiry = now() + Duration::from_millis(coordinator.limits.clock_skew_max_ms);
        let stamp = coordinator.stamp(Stamp::ZERO);
        logs.record(coordinator, target, &[stamp]).await?;
        let expiry = latest_expiry.min(now() + EARLY_STAMP_MAX_WAIT);
        logs.early = Some((stamp, expiry));
        Ok(logs)
    }

    /// Moves the deadline of further appends forward to `until_us`, unless it is already earlier.
    #[must_use]
    pub fn with_deadline(mut self, until_us: u64) -> Self {
        self.until_us = self.until_us.min(until_us);
        self
    }

    /// Starts another operation, which writes either the null version or a stamped one.
    pub fn start(&mut self, is_null: bool) {
        self.is_null = is_null;
        self.spare.clear();
        // The early attempt is that of a stamped version.
        self.early.take_if(|_| is_null);
    }

    /// Returns a stamp above `above` that is in all logs.
    ///
    /// A stamp is old by the time it has been recorded, so a steady stream of small writes to the key would reject
    /// every attempt. A retry therefore also records spare stamps in the near future, and uses the first one that has
    /// not passed.
    #[boxed]
    pub(in crate::coordinator) async fn next_stamp(
        &mut self,
        coordinator: &Coordinator,
        target: &KeyTarget,
        above: Stamp,
    ) -> Result<Stamp, ClusterError> {
        if let Some((stamp, expiry)) = self.early.take()
            && stamp > above
            && coordinator.env.clock.monotonic_with_suspend() < expiry
        {
            return Ok(stamp);
        }
        let fresh = coordinator.stamp(above);
        self.spare.retain(|spare| *spare > fresh);
        if self.spare.is_empty() {
            // The spare stamps get a random issuer ID, so that this node's own issuer need not advance to their times.
            let incarnation = coordinator.env.random_u64();
            let offsets = self.append_us.iter().flat_map(|us| SPARE_OFFSETS.map(|factor| factor * us));
            let times = offsets.map(|offset| fresh.time.saturating_add(offset));
            let spare = times.filter(|time| *time <= coordinator.latest_us());
            let mut stamps: Vec<Stamp> =
                [fresh].into_iter().chain(spare.map(|time| Stamp::new(time, incarnation))).collect();
            self.record(coordinator, target, &stamps).await?;
            let now = coordinator.stamp(above);
            let past_count = stamps.partition_point(|stamp| *stamp < now);
            self.spare = stamps.split_off(past_count.min(stamps.len() - 1));
        }
        Ok(self.spare.remove(0))
    }

    /// Appends attempts with these stamps to all logs.
    pub(super) async fn record(
        &mut self,
        coordinator: &Coordinator,
        target: &KeyTarget,
        stamps: &[Stamp],
    ) -> Result<(), ClusterError> {
        let started = coordinator.env.clock.monotonic();
        let attempt =
            |&stamp| Attempt { id: if self.is_null { VersionId::Null } else { VersionId::Stamped(stamp) }, stamp };
        let attempts: Vec<Attempt> = stamps.iter().map(attempt).collect();
        for log in &mut self.logs {
            let mut recording = Recording::new(match log.usage {
                LogUse::New | LogUse::Exclusive(_) => Ownership::Own,
                LogUse::Shared(_) => Ownership::Shared,
            });
            loop {
                match recording.step::<NodeRules>() {
                    RecordingStep::Append => {
                        log.append(coordinator, target, &attempts, self.until_us).await?;
                        recording.on_appended();
                    }
                    RecordingStep::VerifySource => recording.on_source(log.is_source_live(coordinator, target).await?),
                    RecordingStep::Send => break,
                    RecordingStep::Reject => {
                        self.has_lost_source = true;
                        return Err(ClusterError::NoQuorum);
                    }
                }
            }
        }
        let elapsed = coordinator.env.clock.monotonic().saturating_sub(started);
        self.append_us = Some(u64::try_from(elapsed.as_micros()).unwrap_or(0).max(1000));
        Ok(())
    }
}

impl Log {
    /// Appends attempts to the log. An unknown outcome is reported as `Unreached`, because an entry in a log is
    /// invisible to clients.
    async fn append(
        &mut self,
        coordinator: &Coordinator,
        target: &KeyTarget,
        attempts: &[Attempt],
        until_us: u64,
    ) -> Result<(), ClusterError> {
        let row = Target::of(target.key.attempt_log(self.object));
        for _ in 0..APPEND_TRIES {
            let is_first = matches!((&self.usage, &self.last_value), (LogUse::New, Some(None)));
            let last_value = match self.last_value.take() {
                Some(last_value) => last_value,
                None => coordinator.read_row(&row, Fetch::Metadata).await?.accepted,
            };
            let swap = AttemptLog::appending(last_value.as_ref(), self.object, attempts);
            let op = OpId(coordinator.env.random_id());
            let appended = if is_first {
                let content = swap.content;
                let written = coordinator.write_row(&row, op, content.clone(), until_us).await;
                written.map(|ballot| {
                    let base = None;
                    Swapped::Written(Accepted { ballot, op, base, content })
                })
            } else {
                // This variant takes no key lock, because the caller may hold that of the key's current row.
                coordinator.swap_row_when(&row, op, until_us, async { Ok(swap) }).await
            };
            match appended {
                Ok(Swapped::Written(log)) => {
                    self.last_value = Some(Some(log));
                    return Ok(());
                }
                Ok(Swapped::Refused(_)) | Err(ClusterError::Unknown) => {}
                Err(error) => return Err(error),
            }
            if is_first || matches!(self.usage, LogUse::Exclusive(_)) {
                break;
            }
        }
        Err(ClusterError::NoQuorum)
    }

    async fn is_source_live(&self, coordinator: &Coordinator, target: &KeyTarget) -> Result<bool, ClusterError> {
        let LogUse::Shared(source) = self.usage else {
            return Ok(true);
        };
        let read = KeyCommand::GetVersion(source, Fetch::Metadata);
        let outcome = coordinator.run_key(target, read, KeyOptions::default()).await.outcome?;
        let has_body = |version: &Version<Object>| version.body.object().map(Object::body_owner) == Some(self.object);
        Ok(matches!(outcome, KeyOutcome::Found(Some(version)) if has_body(&version)))
    }
}

impl Coordinator {
    /// Decides the attempts of the log at `address`, newest first, until one turns out to store the object. An attempt
    /// that is still in flight is rejected from then on.
    #[boxed]
    pub async fn examine_attempts(&self, address: &Address, log: &AttemptLog, contention: Contention) -> LogVerdict {
        let mut proofs = Vec::new();
        for inquiry in log.inquiries::<NodeRules>(address).into_iter().rev() {
            match self.inquire_attempt(&inquiry, log.object, contention).await {
                Finding::Dead(proof) => proofs.push(proof),
                Finding::Alive(row) => return self.examine_version(address, &row).await,
                Finding::NoQuorum => return LogVerdict::Undecided,
            }
        }
        LogVerdict::Dead(proofs)
    }

    /// The verdict on the log at `address`, given a `row` of its key that stores the log's object.
    pub async fn examine_version(&self, address: &Address, row: &Accepted<Row>) -> LogVerdict {
        match row.content.live().cloned().and_then(version_of) {
            Some(version) if version.is_live() => LogVerdict::Stored(version),
            Some(pending) => {
                self.decide_pending(address, pending.stamp).await;
                LogVerdict::Undecided
            }
            None => LogVerdict::Undecided,
        }
    }

    /// Activates or aborts a pending version. Only a listing would do so otherwise, unless the version is the newest
    /// one.
    async fn decide_pending(&self, log: &Address, stamp: Stamp) {
        let Some(key) = log.versioned_key() else { return };
        let gate = GateState::default();
        let list = KeyCommand::List(Window::at_or_below(stamp, 1));
        self.run_key(&KeyTarget { key, gate }, list, KeyOptions::default()).await;
    }

    /// Ensures that no attempt can take effect later, whether the attempt log at `address` already lists it or could
    /// still add it before `until_us`. Returns `None` if that cannot be decided yet.
    pub async fn fence_attempt_log(
        &self,
        address: &Address,
        object: row::VersionId,
        until_us: u64,
    ) -> Option<FenceOutcome> {
        // If the log is live, the first pass removes it and the second one proves that it stays absent.
        for _ in 0..2 {
            let row = match self.inquire(address, object, until_us).await {
                Finding::Dead(_) => return Some(FenceOutcome::Void),
                Finding::Alive(row) => row,
                Finding::NoQuorum => break,
            };
            let verdict = match row.content.live().and_then(Row::attempt_log) {
                Some(log) => self.examine_attempts(address, log, Contention::Expected).await,
                // After a forced layout, the inquiry also finds a version that the log does not list.
                None => self.examine_version(address, &row).await,
            };
            match verdict {
                LogVerdict::Stored(_) => return Some(FenceOutcome::Written),
                LogVerdict::Dead(proofs) => self.remove_attempt_log(address, &row, &proofs).await,
                LogVerdict::Undecided => break,
            };
        }
        None
    }

    /// Removes a dead log for the collector. Returns whether it did.
    pub(crate) async fn collect_attempt_log(
        &self,
        permit: &Permit,
        address: &Address,
        log_row: &Accepted<Row>,
        proofs: &[Dead],
    ) -> bool {
        permit.assert_for(Removal::Rows);
        self.remove_attempt_log(address, log_row, proofs).await
    }

    /// Removes the log that was `log_row` at `address`, whose attempts are dead. Returns whether it did.
    async fn remove_attempt_log(&self, address: &Address, log_row: &Accepted<Row>, proofs: &[Dead]) -> bool {
        let Some(removal) = AttemptLog::removal::<NodeRules>(log_row, address, proofs) else {
            return false;
        };
        let row = Target::of(address.clone());
        let op = OpId(self.env.random_id());
        matches!(self.swap_row(&row, op, removal, u64::MAX).await, Ok(Swapped::Written(_)))
    }
}
