//! The histories of all keys, and the versioning state that clients can rely on.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use trellis_locks::Mutex;
use trellis_s3api::bucket::BucketInfo;
use trellis_s3api::settings::versioning::Versioning;

use crate::allowances::Allowance;
use crate::history::Condition;
use crate::history::versions::{self, Action, Content, Id, KeyHistory, Operation, Outcome, Source, Span, Violation};
use crate::k2v::nanos;
use crate::simulation::clients::session::ObjectPath;
use crate::simulation::faults::inject;
use crate::simulation::lifecycle::{DAY, EXPIRING};
use crate::simulation::records::reporter::Reporter;
use crate::simulation::{Feature, World};

/// The name under which [`Counters`](crate::simulation::Counters) counts the operations of the versioned workload.
pub const OPERATIONS: &str = "operations on versioned keys";
/// The number of operations that a report shows.
const SHOWN_MAX: usize = 40;

/// The log of a run. Clones share their state.
#[derive(Clone)]
pub(super) struct Log {
    world: World,
    start_ms: u64,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    keys: BTreeMap<String, (ObjectPath, Vec<Operation>)>,
    /// The state of each bucket that is not being changed, and the time since which it applies.
    versioning: BTreeMap<String, (Versioning, u64)>,
    /// The buckets for which Object Lock has been enabled.
    object_lock: BTreeSet<String>,
}

impl Log {
    pub(super) fn new(world: &World) -> Self {
        Log {
            world: world.clone(),
            start_ms: (world.cluster.correct_time_us() - world.journal.now() / 1000) / 1000,
            state: Arc::default(),
        }
    }

    /// The time of the history, in nanoseconds.
    pub(super) fn now(&self) -> u64 {
        self.world.journal.advanced_now()
    }

    /// Records that a change of a bucket's versioning state has been acknowledged or, with `None`, has started.
    pub(super) fn set_versioning(&self, bucket: &BucketInfo, versioning: Option<Versioning>) {
        let name = bucket.name.to_string();
        let now = self.now();
        self.world.journal.log_fault(format!("versioning of {name}: {versioning:?}"));
        match versioning {
            Some(versioning) => self.state.lock().versioning.insert(name, (versioning, now)),
            None => self.state.lock().versioning.remove(&name),
        };
    }

    /// The state of a bucket, if it has not changed since `start`.
    pub(super) fn versioning_since(&self, bucket: &BucketInfo, start: u64) -> Option<Versioning> {
        let (versioning, since) = *self.state.lock().versioning.get(bucket.name.as_str())?;
        (since < start).then_some(versioning)
    }

    pub(super) fn set_object_lock(&self, bucket: &BucketInfo) {
        self.state.lock().object_lock.insert(bucket.name.to_string());
    }

    pub(super) fn has_object_lock(&self, bucket: &BucketInfo) -> bool {
        self.state.lock().object_lock.contains(bucket.name.as_str())
    }

    pub(super) fn record(&self, path: &ObjectPath, span: Span, action: Action, outcome: Outcome) {
        self.world.counters.count(OPERATIONS);
        self.world.counters.count(event(&action, &outcome));
        if let Outcome::Written(Id::Stamped(_), _) = outcome {
            self.world.journal.record_use(Feature::Versions, &path.bucket);
        } else if outcome == Outcome::Locked {
            self.world.journal.record_use(Feature::Locks, &path.bucket);
        }
        let name = format!("{}/{}", path.bucket.name, path.key);
        let mut state = self.state.lock();
        let (_, operations) = state.keys.entry(name).or_insert_with(|| (path.clone(), Vec::new()));
        operations.push(Operation { span, action, outcome });
    }

    /// The keys that have a history.
    pub(super) fn paths(&self) -> Vec<ObjectPath> {
        self.state.lock().keys.values().map(|(path, _)| path.clone()).collect()
    }

    /// The versions of a key in its last `limit` responses that named any, latest first.
    pub(super) fn recent_versions(&self, path: &ObjectPath, limit: usize) -> Vec<(Id, Option<Content>)> {
        let state = self.state.lock();
        let key = state.keys.get(&format!("{}/{}", path.bucket.name, path.key));
        let responses = key.into_iter().flat_map(|(_, operations)| operations).rev();
        let sightings = responses.map(Operation::sightings).filter(|versions| !versions.is_empty());
        let sightings = sightings.take(limit).flatten();
        sightings.map(|(id, content)| (id, content.cloned())).collect()
    }

    /// The acknowledged versions of a key that no client has tried to delete.
    pub(super) fn undeleted_versions(&self, path: &ObjectPath) -> BTreeSet<Id> {
        let state = self.state.lock();
        let mut versions = BTreeSet::new();
        let key = state.keys.get(&format!("{}/{}", path.bucket.name, path.key));
        let operations = || key.into_iter().flat_map(|(_, operations)| operations);
        for operation in operations() {
            if let Outcome::Written(id @ Id::Stamped(_), _) = operation.outcome
                && !operations().any(|other| matches!(other.action, Action::Delete(target, _) if target == id))
            {
                versions.insert(id);
            }
        }
        versions
    }

    /// Whether a client has removed a version during a download that began at `start`, at least a grace period ago.
    pub(super) fn has_outlasted_grace(&self, path: &ObjectPath, version: Id, start: u64) -> bool {
        let grace = Duration::from_millis(self.world.params.limits.gc_grace_ms);
        let end = self.now().saturating_sub(nanos(grace));
        let state = self.state.lock();
        let key = state.keys.get(&format!("{}/{}", path.bucket.name, path.key));
        let mut operations = key.into_iter().flat_map(|(_, operations)| operations);
        let is_removed = operations.any(|operation| removes_within(operation, version, Span { start, end }));
        (self.world.counters).allow_if(is_removed, Allowance::DownloadOutlastedGrace)
    }

    /// Describes the first violation of each key.
    pub(super) fn violations(&self, reporter: &Reporter<'_>) -> Vec<String> {
        let keys = std::mem::take(&mut self.state.lock().keys);
        let describe = |(name, (path, operations)): (String, (ObjectPath, Vec<Operation>))| {
            let params = &self.world.params;
            let is_expiring = params.has(Feature::Lifecycle) && path.key.starts_with(EXPIRING);
            let history = KeyHistory {
                operations,
                noncurrent_expiry: is_expiring.then_some(nanos(DAY)),
                start_ms: self.start_ms,
                clock_error: nanos(inject::clock_error_max(params)),
                has_wrong_clocks: params.has(Feature::WrongClocks),
            };
            versions::allowances(&history).for_each(|allowance| self.world.counters.allow(allowance));
            let violation = versions::check(&history).into_iter().next()?;
            let end = Duration::from_nanos(history.operations[violation.operation].span.end);
            let operations = format_history(&history.operations, &violation);
            let faults = reporter.faults_until(end);
            Some(format!("{:?} on {name}, version {:?}\n{operations}{faults}", violation.rule, violation.version))
        };
        keys.into_iter().filter_map(describe).collect()
    }
}

/// Whether an acknowledged operation has deleted or replaced a version, and can have done so within `span`.
fn removes_within(operation: &Operation, version: Id, span: Span) -> bool {
    let removed = match (&operation.action, &operation.outcome) {
        (Action::Delete(id, _), Outcome::Done) => *id,
        // Without versioning, the deletion of a key creates no marker.
        (Action::Write(..), Outcome::Written(Id::Null, _) | Outcome::Done) => Id::Null,
        _ => return false,
    };
    removed == version && operation.span.start.max(span.start) <= operation.span.end.min(span.end)
}

/// Formats the operations that started before the wrong response ended: the latest ones, and all that concern the
/// violation's version.
fn format_history(operations: &[Operation], violation: &Violation) -> String {
    let culprit = &operations[violation.operation];
    let mut shown: Vec<&Operation> = operations.iter().filter(|other| other.span.start < culprit.span.end).collect();
    shown.sort_by_key(|operation| operation.span.start);
    let first_recent = shown.len().saturating_sub(SHOWN_MAX);
    let is_related = |operation: &Operation| {
        let concerns =
            |id| operation.target() == Some(id) || matches!(operation.outcome, Outcome::Written(new, _) if new == id);
        operation == culprit || violation.version.is_some_and(concerns)
    };
    let line = |(_, operation): (usize, &Operation)| {
        let Operation { span, action, outcome } = operation;
        let [start, end] = [span.start, span.end].map(|time| Duration::from_nanos(time).as_secs_f64());
        let mark = if operation == culprit { '>' } else { ' ' };
        format!("{mark}{start:>10.6} {end:>10.6}  {action:?}: {outcome:?}\n")
    };
    let shown = shown.into_iter().enumerate();
    shown.filter(|(index, operation)| *index >= first_recent || is_related(operation)).map(line).collect()
}

/// The name under which an operation is counted.
fn event(action: &Action, outcome: &Outcome) -> &'static str {
    match (action, outcome) {
        (Action::Write(..), Outcome::Unknown(_)) => "versions: a write had an unknown outcome",
        (Action::Get(_) | Action::ListObjects | Action::ListVersions(_), Outcome::Unknown(_)) => {
            "versions: a read failed"
        }
        (_, Outcome::Unknown(_)) => "versions: a change had an unknown outcome",
        (Action::Write(Source::Restore(Id::Null), ..), Outcome::Written(..)) => "versions: a null version was restored",
        (Action::Write(Source::Restore(_), ..), Outcome::Written(..)) => "versions: a version was restored",
        (Action::Write(Source::Marker, ..), Outcome::Written(..)) => "versions: a delete marker was created",
        (Action::Write(_, Condition::Always, Some(Versioning::Suspended)), Outcome::Written(..)) => {
            "versions: the null version was replaced"
        }
        (Action::Write(.., Some(Versioning::Suspended)), Outcome::Written(..)) => {
            "versions: the null version was replaced conditionally"
        }
        (Action::Write(.., None), Outcome::Written(..)) => "versions: a write raced with a change of versioning",
        (Action::Write(_, Condition::Always, _), Outcome::Written(..)) => "versions: an object was written",
        (_, Outcome::Written(..)) => "versions: an object was written conditionally",
        (_, Outcome::Refused) => "versions: a precondition failed",
        (Action::Delete(..), Outcome::Locked) => "versions: a lock prevented a deletion",
        (_, Outcome::Locked) => "versions: a lock prevented a change",
        (Action::Delete(..), Outcome::Done) => "versions: a version was deleted",
        (Action::SetTags(..), Outcome::Done) => "versions: tags were changed",
        (Action::ChangeLock(Id::Null, _), Outcome::Done) => "versions: the lock of a null version was changed",
        (Action::ChangeLock(..), Outcome::Done) => "versions: a lock was changed",
        (Action::ListVersions(window), _) if window.below.is_some() => "versions: a page started within a key",
        (Action::ListVersions(_) | Action::ListObjects, _) => "versions: a key was listed",
        (_, Outcome::Found(..)) => "versions: a version was read",
        _ => "versions: other responses",
    }
}

#[cfg(test)]
mod tests {
    use trellis_s3api::object::lock::Bypass;

    use super::*;

    #[test]
    fn only_a_removal_of_the_same_version_within_the_span_counts() {
        let deletion = |outcome| Operation {
            span: Span { start: 10, end: 20 },
            action: Action::Delete(Id::Stamped(7), Bypass::None),
            outcome,
        };
        let counts = |outcome, version, start, end| removes_within(&deletion(outcome), version, Span { start, end });
        assert!(counts(Outcome::Done, Id::Stamped(7), 5, 15));
        assert!(!counts(Outcome::Done, Id::Stamped(8), 5, 15), "another version");
        assert!(!counts(Outcome::Locked, Id::Stamped(7), 5, 15), "not deleted");
        assert!(!counts(Outcome::Done, Id::Stamped(7), 5, 9), "within the grace period");
        assert!(!counts(Outcome::Done, Id::Stamped(7), 21, 30), "before the download");
        assert!(!counts(Outcome::Done, Id::Stamped(7), 15, 12), "a short download");
    }
}
