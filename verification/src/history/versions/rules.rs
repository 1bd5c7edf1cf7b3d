//! The rules that the evidence about a key must satisfy. A version's *stamp* is the number in its ID, which orders the
//! versions.

use trellis_s3api::object::lock::LockChange;
use trellis_s3api::settings::versioning::Versioning;

use super::evidence::{Evidence, may_leave_unnamed_version, null_content, retention_lock};
use super::lifetime::Lifetime;
use super::{Action, Attributes, Content, Id, Operation, Outcome, Rule, Span, Violation, Window};

/// A condition on the current version, which is `None` if the key has no versions.
type Accepts<'a> = &'a dyn Fn(Option<(Id, &Content)>) -> bool;

pub(super) fn violations(evidence: &Evidence<'_>) -> Vec<Violation> {
    let mut violations = Vec::new();
    for (stamp, version) in &evidence.versions {
        violations.extend(evidence.check_lifetime(*stamp, version).map(|(rule, operation)| Violation {
            rule,
            version: Some(Id::Stamped(*stamp)),
            operation,
        }));
    }
    for (index, operation) in evidence.history.operations.iter().enumerate() {
        let rules = [
            (Rule::UnwrittenVersion, evidence.has_known_contents(operation)),
            (Rule::WrongVersioningState, follows_versioning(operation)),
            (Rule::MalformedPage, is_well_formed(operation)),
            (Rule::OutOfOrder, evidence.is_in_order(operation)),
            (Rule::WrongNullVersion, evidence.has_valid_null(operation)),
            (Rule::RepeatedWrite, !evidence.has_returned_null(operation)),
            (Rule::WrongCurrentVersion, evidence.has_valid_current(operation)),
            (Rule::WrongAttributes, evidence.has_valid_attributes(operation)),
            (Rule::LockIgnored, evidence.respects_retention(operation)),
            (Rule::DeniedWithoutLock, evidence.is_denial_justified(operation)),
        ];
        violations.extend(rules.into_iter().find(|(_, holds)| !holds).map(|(rule, _)| Violation {
            rule,
            version: operation.target(),
            operation: index,
        }));
    }
    violations.sort_by_key(|violation| evidence.history.operations[violation.operation].span.end);
    violations
}

impl Evidence<'_> {
    fn check_lifetime(&self, stamp: u128, version: &Lifetime<'_>) -> Option<(Rule, usize)> {
        if self.surplus.contains(&stamp) {
            let (created_by, sighting) = version.created_by;
            let has_content = |write| version.content.is_some_and(|content| self.contents(write).contains(content));
            let is_written = self.writes().any(|write| write.span.start < created_by && has_content(write));
            return Some(if is_written { (Rule::RepeatedWrite, sighting) } else { (Rule::UnwrittenVersion, sighting) });
        }
        let (deleted_by, proof) = version.deleted_by?;
        if !self.deletable_after.contains_key(&stamp) {
            return Some(if self.deletions(stamp).is_empty() {
                (Rule::LostVersion, proof)
            } else {
                (Rule::LockIgnored, proof)
            });
        }
        (deleted_by < version.last_seen.0).then_some((Rule::DeletedVersionReturned, version.last_seen.1))
    }

    fn has_known_contents(&self, operation: &Operation) -> bool {
        let is_known = |(id, content): (Id, Option<&Content>)| match id {
            Id::Stamped(stamp) => content.is_none() || content == self.versions[&stamp].content,
            Id::Null => true,
        };
        let is_as_requested = match &operation.outcome {
            Outcome::Written(_, content) => self.contents(operation).contains(content),
            Outcome::Found(id, ..) => operation.target().is_none_or(|target| target == *id),
            _ => true,
        };
        is_as_requested && operation.sightings().into_iter().all(is_known)
    }

    /// Whether a write created a version that is newer than all that existed before it started (claim V3). Versions
    /// that may have been deleted are not compared.
    fn is_in_order(&self, operation: &Operation) -> bool {
        let Outcome::Written(Id::Stamped(stamp), _) = operation.outcome else {
            return true;
        };
        let mut newer = self.versions.range(stamp + 1..);
        !newer.any(|(stamp, newer)| newer.created_by.0 < operation.span.start && self.outlives(*stamp, operation.span))
    }

    /// Whether a version was certainly not deleted before the end of `span`.
    fn outlives(&self, stamp: u128, span: Span) -> bool {
        let is_deletable = self.deletable_after.get(&stamp).is_some_and(|after| *after < span.end);
        !is_deletable || self.versions[&stamp].last_seen.0 > span.end
    }

    fn has_valid_null(&self, operation: &Operation) -> bool {
        null_content(operation).is_none_or(|found| self.null.may_hold(operation.span, |content| *content == found))
    }

    /// Whether the operation found a null version that was written only once, and had been replaced since.
    fn has_returned_null(&self, operation: &Operation) -> bool {
        null_content(operation).is_some_and(|found| found.is_some() && self.null.has_returned(&found, operation.span))
    }

    fn has_valid_current(&self, operation: &Operation) -> bool {
        let may_be = |accepts: Accepts<'_>| self.may_be_current(operation, accepts);
        let may_have_etag = |accepts: &dyn Fn(Option<&str>) -> bool| {
            may_be(&|current| accepts(current.and_then(|(_, content)| content.etag())))
                || self.may_be_unobserved(operation.span, accepts)
        };
        match (&operation.action, &operation.outcome) {
            (Action::Get(None), Outcome::Missing) => may_be(&|current| current.is_none()),
            (Action::Get(None), Outcome::Found(id, content, _)) => may_be(&|current| current == Some((*id, content))),
            (_, Outcome::Current(etag)) => may_have_etag(&|current| current == etag.as_deref()),
            (_, Outcome::Versions(listed)) => (listed.iter().filter(|(.., is_latest)| *is_latest))
                .all(|(id, content, _)| may_be(&|current| current == Some((*id, content)))),
            (Action::Write(_, condition, _), Outcome::Written(..) | Outcome::Done) => {
                condition.is_always() || may_have_etag(&|current| condition.holds(current))
            }
            (Action::Write(_, condition, _), Outcome::Refused) => may_have_etag(&|current| !condition.holds(current)),
            _ => true,
        }
    }

    /// Whether a version that satisfies `accepts` can have been current when the operation took effect.
    fn may_be_current(&self, operation: &Operation, accepts: Accepts<'_>) -> bool {
        let span = operation.span;
        let written_stamp = match operation.outcome {
            Outcome::Written(Id::Stamped(stamp), _) => Some(stamp),
            _ => None,
        };
        let null_may_be_missing = self.null.may_hold(span, Option::is_none);
        let null_writes = self.writes().filter(|write| matches!(write.outcome, Outcome::Written(Id::Null, _)));
        let null_writes = null_writes.filter(|write| write.span.end < span.start && !null_may_be_missing);
        let null_written_after = null_writes.map(|write| write.span.start).max().unwrap_or(0);

        for (stamp, version) in self.versions.range(..written_stamp.unwrap_or(u128::MAX)).rev() {
            let may_exist = self.created_after.get(stamp).is_none_or(|after| *after < span.end)
                && version.deleted_by.is_none_or(|(time, _)| time > span.start);
            let is_older_than_null = version.created_by.0 < null_written_after;
            let is_accepted = version.content.is_some_and(|content| accepts(Some((Id::Stamped(*stamp), content))));
            if may_exist && !is_older_than_null && is_accepted {
                return true;
            }
            // An acknowledged version was created before a newer one, even if their writes were concurrent.
            let existed =
                version.created_by.0 < span.start || (written_stamp.is_some() && version.acknowledged.is_some());
            if existed && self.outlives(*stamp, span) {
                // This version hides all older ones, and any null version that was complete before its write started.
                let started = version.acknowledged.map_or(0, |write| write.span.start);
                return self.null.may_show(span, |null, written| {
                    written.end > started && null.as_ref().is_some_and(|null| accepts(Some((Id::Null, null))))
                });
            }
        }
        self.null.may_hold(span, |null| accepts(null.as_ref().map(|null| (Id::Null, null))))
    }

    /// Whether a write with an unknown outcome can have left a version whose ETag satisfies `accepts`, which was current
    /// during `span`, and which a lifecycle rule removed before any response named its ID.
    fn may_be_unobserved(&self, span: Span, accepts: &dyn Fn(Option<&str>) -> bool) -> bool {
        self.history.noncurrent_expiry.is_some()
            && self.writes().any(|write| {
                let may_exist = write.span.start < span.end && may_leave_unnamed_version(write);
                may_exist && self.contents(write).iter().any(|content| accepts(content.etag()))
            })
    }

    fn has_valid_attributes(&self, operation: &Operation) -> bool {
        let Outcome::Found(id, _, Some(Attributes { tags, lock })) = &operation.outcome else {
            return true;
        };
        let registers = &self.attributes[id];
        let span = operation.span;
        registers.tags.may_hold(span, |value| value == tags)
            && registers.retention.may_hold(span, |value| *value == lock.retention)
            && registers.legal_hold.may_hold(span, |value| *value == lock.legal_hold)
    }

    /// Whether an acknowledged change of a retention period was permitted by any retention that the version can have
    /// had just before.
    fn respects_retention(&self, operation: &Operation) -> bool {
        let (Action::ChangeLock(id, change @ LockChange::Retention(..)), Outcome::Done) =
            (&operation.action, &operation.outcome)
        else {
            return true;
        };
        let span = operation.span;
        let now = self.latest_clock(operation.span);
        let retention = &self.attributes[id].retention;
        retention.may_show(span, |old, written| written != span && retention_lock(*old).changed(*change, now).is_ok())
    }

    fn is_denial_justified(&self, operation: &Operation) -> bool {
        let (Some(id), Outcome::Locked) = (operation.target(), &operation.outcome) else {
            return true;
        };
        let registers = &self.attributes[&id];
        let span = operation.span;
        let now = self.earliest_clock(operation.span);
        match operation.action {
            Action::Delete(_, bypass) => {
                registers.legal_hold.may_hold(span, |is_held| *is_held)
                    || (registers.retention)
                        .may_hold(span, |value| retention_lock(*value).check_delete(now, bypass).is_err())
            }
            Action::ChangeLock(_, change) => {
                (registers.retention).may_hold(span, |value| retention_lock(*value).changed(change, now).is_err())
            }
            _ => false,
        }
    }
}

fn follows_versioning(operation: &Operation) -> bool {
    match (&operation.action, &operation.outcome) {
        (Action::Write(.., Some(versioning)), Outcome::Written(id, _)) => {
            (*versioning == Versioning::Enabled) == (*id != Id::Null)
        }
        (Action::Write(.., Some(versioning)), Outcome::Done) => *versioning == Versioning::Unversioned,
        _ => true,
    }
}

fn is_well_formed(operation: &Operation) -> bool {
    let (Action::ListVersions(window), Outcome::Versions(listed)) = (&operation.action, &operation.outcome) else {
        return true;
    };
    let stamp = |(id, ..): &(Id, Content, bool)| match id {
        Id::Stamped(stamp) => Some(*stamp),
        Id::Null => None,
    };
    let stamps: Vec<u128> = listed.iter().filter_map(stamp).collect();
    let is_first_latest = listed.first().is_none_or(|(.., is_latest)| *is_latest);
    stamps.is_sorted_by(|newer, older| newer > older)
        && stamps.iter().all(|stamp| Window::contains(*window, *stamp))
        && listed.len() <= stamps.len() + 1
        && listed.iter().skip(1).all(|(.., is_latest)| !is_latest)
        && (is_first_latest || window.below.is_some())
}
