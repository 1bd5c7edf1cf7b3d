//! Drives an [`Operation`] of the versioning protocol on one key.
//!
//! In a versioned bucket, each key has one row per version, and a *current row* that points to the newest one
//! (`docs/design/versioning.md`).
//!
//! See `docs/concepts/glossary.md` for the terms.

pub(crate) mod attempt_log;
mod promises;
mod put;
mod repairs;

use std::time::Duration;

use trellis_env::boxed;
use trellis_env::seeded::NodeRules;
use trellis_link::Lane;
use trellis_spec::gate::{Gate, GateState};
use trellis_spec::hold::{Escalation, Retry};
use trellis_spec::machine::Machine;
use trellis_spec::peer::{Call, CallReply};
use trellis_spec::register::{Audience, Content, OpId, Reply, Request as RowRequest};
use trellis_spec::row::{Object, ObjectChange, VersionedKey};
use trellis_spec::stamp::Stamp;
use trellis_spec::version::pin::Clause;
use trellis_spec::version::{self, Input, Operation, Request, Response, RowId, Step, VersionId};

use self::promises::PromiseOrder;
use super::quorum::driver::{Event, Quorum, Timeout};
use super::quorum::hold::Hold;
use super::quorum::replies::proposes;
use super::quorum::retry::Retries;
use super::routing::place::{Place, Spread};
use super::rows::driver::request_for;
use super::rows::operations::ClusterError;
use super::versions::attempt_log::AttemptLogs;
use super::{Contention, Coordinator};
use crate::common::keyspace::unconditional;

/// An operation on a key of a versioned bucket.
pub type KeyCommand = version::Command<Object, ObjectChange>;
/// The outcome of a [`KeyCommand`].
pub type KeyOutcome = version::Outcome<Object>;
type KeyOperation = Operation<Object, ObjectChange, NodeRules>;

/// A key of a versioned bucket, and the bucket's gate as this node knows it.
#[derive(Debug, Clone)]
pub struct KeyTarget {
    pub key: VersionedKey,
    pub gate: GateState,
}

/// How an operation is run.
pub struct KeyOptions<'a> {
    /// The operation ID of a write.
    pub op: OpId,
    /// The deadline of the operation: it uses no stamp later than this, in microseconds since the Unix epoch.
    pub until_us: u64,
    /// Whether every replica must take part, rather than a quorum.
    pub needs_all_replicas: bool,
    /// An additional condition or effect for a command that deletes or changes a version.
    pub clause: Clause,
    /// Whether a read or a listing [holds](trellis_spec::hold) the key from its first request.
    pub is_contended: bool,
    /// The logs that must contain each creation stamp before it is used.
    pub logs: Option<&'a mut AttemptLogs>,
    /// The only creation stamp that the operation may use. It was issued earlier in the request, which is equivalent to
    /// a pause of the coordinator.
    pub reserved_stamp: Option<Stamp>,
}

impl Default for KeyOptions<'_> {
    fn default() -> Self {
        KeyOptions {
            op: OpId::default(),
            until_us: u64::MAX,
            needs_all_replicas: false,
            clause: Clause::None,
            is_contended: false,
            logs: None,
            reserved_stamp: None,
        }
    }
}

impl KeyOptions<'_> {
    /// A creation stamp above `above`, which is in all attempt logs.
    async fn creation_stamp(
        &mut self,
        coordinator: &Coordinator,
        target: &KeyTarget,
        above: Stamp,
    ) -> Result<Stamp, ClusterError> {
        match (self.reserved_stamp, self.logs.as_mut()) {
            (Some(stamp), _) if stamp <= above => Err(ClusterError::NoQuorum),
            (Some(stamp), Some(logs)) => {
                let stamps = [stamp];
                let result = Box::pin(logs.record(coordinator, target, &stamps)).await;
                result.map(|()| stamp)
            }
            (Some(stamp), None) => Ok(stamp),
            (None, Some(logs)) => logs.next_stamp(coordinator, target, above).await,
            (None, None) => Ok(coordinator.stamp(above)),
        }
    }
}

/// The result of an operation.
pub struct KeyResult {
    /// The outcome. It is never `Gated`, `Unknown` or `Unavailable`, because those are converted to errors.
    pub outcome: Result<KeyOutcome, ClusterError>,
    /// The gate, as the replicas reported it.
    pub gate: Gate,
    /// The last stamp that the operation used.
    pub stamp: Stamp,
    /// The row that holds the current version and its ballot, if a quorum is known to hold them.
    pub chosen: Option<(RowId, Stamp)>,
}

/// The state of the driver.
struct Driver<'a> {
    coordinator: &'a Coordinator,
    target: &'a KeyTarget,
    options: KeyOptions<'a>,
    operation: KeyOperation,
    quorum: Quorum<'a>,
    /// Set if the operation takes priority over writers once they have preempted it.
    hold: Option<&'a Hold<'a>>,
    escalation: Escalation,
    promises: PromiseOrder,
    /// The command, if it only reads and can therefore start again.
    reread: Option<KeyCommand>,
    /// Whether the command changes or deletes an existing version.
    changes_version: bool,
    /// The number of retries after which the operation is abandoned, and counts as completed.
    retries_max: u32,
    stamp: Stamp,
    /// Why a stamp could not be supplied.
    failure: Option<ClusterError>,
}

impl Coordinator {
    /// Runs an operation to its end.
    #[boxed]
    pub async fn run_key<'a>(
        &'a self,
        target: &'a KeyTarget,
        command: KeyCommand,
        options: KeyOptions<'a>,
    ) -> KeyResult {
        let (is_write, contended_row) = classify(&command);
        let failed = |error| KeyResult { outcome: Err(error), gate: Gate::Open, stamp: Stamp::ZERO, chosen: None };
        if is_write && let Err(error) = self.check_clock().await {
            return failed(error);
        }
        let timeout = Duration::from_millis(self.limits.request_deadline_ms);
        let _key_lock = match contended_row {
            Some(row) => match self.env.timeout(timeout, self.key_locks.lock(&target.key.row(row).key)).await {
                Ok(key_lock) => Some(key_lock),
                Err(_) => return failed(ClusterError::NoQuorum),
            },
            None => None,
        };
        let spread = if options.needs_all_replicas { Spread::AllReplicas } else { Spread::Majorities };
        let place = self.place_key(target.key.bucket, &target.key.key, spread);
        if matches!(command, KeyCommand::Put(_) | KeyCommand::PutNull(_)) {
            return self.run_put(target, command, place, options).await;
        }
        // A conditional PUT of the null version needs four round trips without interference, so competing ones would
        // preempt each other indefinitely.
        let hold = if matches!(command, KeyCommand::PutNullIf(..)) {
            Some(Hold::of_writer(self))
        } else {
            (is_read(&command) || matches!(command, KeyCommand::Amend(..))).then(|| Hold::new(self))
        };
        // Writers replace the null version. If its change held the key only after a rejection, it would wait for them twice:
        // first as a delayed request, and then as the youngest holder.
        let is_holding = options.is_contended || matches!(command, KeyCommand::Amend(VersionId::Null, _));
        let reread = is_read(&command).then(|| command.clone());
        let operation = Operation::new(command, place.sets.clone(), options.op, options.until_us);
        let operation = operation.with_clause(options.clause).delegating();
        let driver = Driver {
            hold: hold.as_ref(),
            escalation: Escalation::new(is_holding),
            reread,
            changes_version: matches!(contended_row, Some(RowId::Version(_))),
            ..Driver::new(self, target, operation, place, options)
        };
        driver.run().await
    }

    /// Replaces a version with a tombstone if its sole replica has lost its metadata. Returns whether it did.
    #[boxed]
    pub async fn discard_version<'a>(&'a self, target: &'a KeyTarget, id: VersionId) -> bool {
        let place = self.place_key(target.key.bucket, &target.key.key, Spread::Majorities);
        let Some(node) = self.replica.sole_replica(place.partition) else {
            return false;
        };
        let timeout = Duration::from_millis(self.limits.request_deadline_ms);
        let mut above = Stamp::ZERO;
        // The replica rejects the first write, and thereby reports the stamp that the second one must exceed.
        for _ in 0..2 {
            let tombstone =
                RowRequest::Write(unconditional(self.stamp(above), OpId(self.env.random_id()), Content::Tombstone));
            let key = target.key.clone();
            let gate = target.gate;
            let request = Request::Row(RowId::Version(id), tombstone);
            let pending_reply = self.call_member(&place, node, Lane::Control, Call::Key { key, gate, request });
            let Ok((CallReply::Key { response, .. }, _)) = self.env.timeout(timeout, pending_reply).await else {
                return false;
            };
            let Response::Version { reply, .. } = response else {
                return false;
            };
            let Reply::Nack { seen: highest_stamp } = reply else {
                return reply == Reply::Accept;
            };
            above = highest_stamp;
        }
        false
    }
}

/// Whether a command changes the key on behalf of a client, and the row on which it runs a compare-and-swap.
fn classify(command: &KeyCommand) -> (bool, Option<RowId>) {
    match command {
        KeyCommand::Put(_) | KeyCommand::PutNull(_) => (true, None),
        KeyCommand::PutIf(..) | KeyCommand::PutNullIf(..) => (true, Some(RowId::Current)),
        KeyCommand::DeleteVersion(id, _)
        | KeyCommand::DeleteVersionIf(id, ..)
        | KeyCommand::ChangeLock(id, _)
        | KeyCommand::Amend(id, _) => (true, Some(RowId::Version(*id))),
        KeyCommand::Get(_) | KeyCommand::GetVersion(..) | KeyCommand::List(_) | KeyCommand::Reconcile => (false, None),
    }
}

fn is_read(command: &KeyCommand) -> bool {
    matches!(command, KeyCommand::Get(_) | KeyCommand::GetVersion(..) | KeyCommand::List(_))
}

impl<'a> Driver<'a> {
    fn new(
        coordinator: &'a Coordinator,
        target: &'a KeyTarget,
        operation: KeyOperation,
        place: Place,
        options: KeyOptions<'a>,
    ) -> Self {
        Driver {
            coordinator,
            target,
            operation,
            // The deadline is strict, because an operation that repairs its key again and again would otherwise
            // postpone it.
            quorum: Quorum::new(coordinator, place).with_strict_deadline(),
            hold: None,
            escalation: Escalation::default(),
            promises: PromiseOrder::default(),
            reread: None,
            changes_version: false,
            retries_max: u32::MAX,
            options,
            stamp: Stamp::ZERO,
            failure: None,
        }
    }

    async fn run(mut self) -> KeyResult {
        let coordinator = self.coordinator;
        let mut retries = Retries::new(coordinator.env.clock.monotonic());
        let mut step = self.supply_stamp(Stamp::ZERO, true, Input::Start).await;
        let outcome = loop {
            step = match step {
                Step::Done(outcome) => break outcome,
                Step::Send { round, audience, request } => {
                    let is_deferred =
                        matches!(&request, Request::Row(_, row) if coordinator.defers(&self.quorum.place, row));
                    if is_deferred && coordinator.await_reconciliation().await.is_err() {
                        step = self.operation.on(Input::Deadline);
                        continue;
                    }
                    self.escalate(audience, &request);
                    if matches!(request, Request::Scan(_))
                        && let Some(replacement) = self.prepare_scan().await
                    {
                        step = replacement;
                        continue;
                    }
                    self.promises.on_request(round, &request);
                    self.send(round, audience, &request);
                    Step::Wait
                }
                Step::NeedStamp { is_retry: true, .. } if retries.count >= self.retries_max => {
                    break KeyOutcome::Completed;
                }
                Step::NeedStamp { above, is_retry, is_creation } => {
                    if is_retry {
                        self.prepare_retry(&mut retries).await;
                    }
                    self.supply_stamp(above, is_creation, Input::Stamp).await
                }
                Step::Wait => {
                    if let Some(event) = self.promises.take_released() {
                        step = self.on_event(event);
                        continue;
                    }
                    let key = &self.target.key;
                    let event = self.quorum.next(&|| key.row(RowId::Current).key).await;
                    let admitted = self.promises.admit(event, &self.quorum.place.sets);
                    admitted.map_or(Step::Wait, |event| self.on_event(event))
                }
            };
        };
        self.finish(outcome)
    }

    /// Makes a request hold the key if the operation has had to repeat itself.
    fn escalate(&mut self, audience: Audience, request: &Request<Object>) {
        match request {
            Request::Row(_, request) => self.escalation.on_request(audience, request),
            Request::Scan(_) => self.escalation.on_scan(),
        }
        if let Some(hold) = self.hold.filter(|_| self.escalation.is_holding()) {
            hold.attach(&mut self.quorum.place);
        }
    }

    /// Backs off after a rejection, unless the key is about to be held. A read may instead be replaced by a new read,
    /// which starts when the next stamp is supplied.
    async fn prepare_retry(&mut self, retries: &mut Retries) {
        let next = self.hold.and_then(|hold| hold.on_rejection(&mut self.escalation));
        if next.is_none_or(|next| next.needs_backoff) {
            // The repairs of a holder carry its hold too.
            let contention = self.quorum.place.holder.as_ref().map_or(Contention::Expected, |_| Contention::Queued);
            self.coordinator.back_off(retries, contention).await;
        }
        if let Some(command) = &self.reread
            && next.is_some_and(|next| next.retry == Retry::Reread)
        {
            let sets = self.quorum.place.sets.clone();
            let options = &self.options;
            self.operation = Operation::new(command.clone(), sets, options.op, options.until_us).delegating();
            self.quorum.restart();
            self.promises = PromiseOrder::default();
        }
    }

    async fn supply_stamp(
        &mut self,
        above: Stamp,
        is_creation: bool,
        input: fn(Stamp) -> Input<Object>,
    ) -> Step<Object> {
        let above = above.max(self.stamp);
        let stamp = if is_creation {
            self.options.creation_stamp(self.coordinator, self.target, above).await
        } else {
            Ok(self.coordinator.stamp(above))
        };
        match stamp {
            Ok(stamp) if stamp.time <= self.options.until_us => {
                self.stamp = stamp;
                self.operation.on(input(stamp))
            }
            failed => {
                self.failure = Some(failed.err().unwrap_or(ClusterError::NoQuorum));
                self.operation.on(Input::Deadline)
            }
        }
    }

    fn send(&mut self, round: u32, audience: Audience, request: &Request<Object>) {
        let target = self.target;
        let is_proposal = matches!(request, Request::Row(_, request) if proposes(request));
        self.quorum.send(round, is_proposal, audience, &mut |_, needs_body| Call::Key {
            key: target.key.clone(),
            gate: target.gate,
            request: match request {
                Request::Row(row, request) => Request::Row(*row, request_for(request, needs_body)),
                Request::Scan(_) => request.clone(),
            },
        });
    }

    fn on_event(&mut self, event: Event) -> Step<Object> {
        if self.quorum.is_held_up_by_corruption(&event)
            && let Some(step) = self.operation.settle_instead()
        {
            return step;
        }
        match event {
            Event::Reply(round, node, CallReply::Key { response, .. }) => {
                if let Response::Current { reply, .. } | Response::Version { reply, .. } = &response {
                    self.coordinator.observe(reply);
                }
                self.operation.on(Input::Response(round, node, response))
            }
            Event::Reply(..) => Step::Wait,
            Event::View(sets) => self.operation.on(Input::View(sets)),
            Event::Rejected => self.operation.on_abstention(),
            Event::Timeout(Timeout::Stragglers) => self.operation.on(Input::Timeout),
            Event::Timeout(Timeout::Deadline) => self.operation.on(Input::Deadline),
        }
    }

    fn finish(self, outcome: KeyOutcome) -> KeyResult {
        let is_gated = self.quorum.tracker.is_gated;
        let has_proposed = self.quorum.tracker.has_proposed();
        let result = self.quorum.finish(outcome);
        let rejections = result.rejections;
        let outcome = match result.outcome {
            // The gates closed after the promises, so a minority may hold the change. The caller repeats a gated command if
            // the bucket is still active, which could undo a later change of the version.
            KeyOutcome::Gated if self.changes_version => Err(ClusterError::Unknown),
            KeyOutcome::Gated => Err(ClusterError::Gated),
            KeyOutcome::Unknown | KeyOutcome::Unavailable if rejections.by_all => Err(rejections.or_no_quorum()),
            KeyOutcome::Unknown if has_proposed => Err(ClusterError::Unknown),
            KeyOutcome::Unknown | KeyOutcome::Unavailable if is_gated => Err(ClusterError::Gated),
            KeyOutcome::Unknown | KeyOutcome::Unavailable => Err(self.failure.unwrap_or(rejections.or_no_quorum())),
            outcome @ (KeyOutcome::Written(_)
            | KeyOutcome::PreconditionFailed(_)
            | KeyOutcome::Found(_)
            | KeyOutcome::Listed(_)
            | KeyOutcome::Deleted(_)
            | KeyOutcome::Amended(_)
            | KeyOutcome::Completed
            | KeyOutcome::Denied(_)
            | KeyOutcome::NoSuchVersion) => Ok(outcome),
        };
        KeyResult { outcome, gate: result.gate, stamp: self.stamp, chosen: self.operation.chosen() }
    }
}
