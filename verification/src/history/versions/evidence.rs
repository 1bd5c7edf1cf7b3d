//! What the operations on a key show about its versions, and which writes and deletions can explain that. A version's
//! *stamp* is the number in its ID, which orders the versions.

use std::collections::{BTreeMap, BTreeSet};

use trellis_s3api::object::Timestamp;
use trellis_s3api::object::lock::{Bypass, Lock, LockChange, Retention};
use trellis_s3api::settings::versioning::Versioning;

use super::creators::{self, Candidates};
use super::lifetime::{Lifetime, lifetimes};
use super::register::Register;
use super::{Action, Attributes, Content, Id, KeyHistory, Operation, Outcome, Source, Span, Window};

const NS_PER_MS: u64 = 1_000_000;

/// The history of a key, indexed by version.
pub(super) struct Evidence<'a> {
    pub(super) history: &'a KeyHistory,
    pub(super) versions: BTreeMap<u128, Lifetime<'a>>,
    /// The start of the first write that can have created each version.
    pub(super) created_after: BTreeMap<u128, u64>,
    /// The versions for which no write remains, because each write creates at most one.
    pub(super) surplus: BTreeSet<u128>,
    /// The earliest time at which each version can have been deleted.
    pub(super) deletable_after: BTreeMap<u128, u64>,
    /// The content of the null version.
    pub(super) null: Register<Option<Content>>,
    pub(super) attributes: BTreeMap<Id, AttributeRegisters>,
}

/// The attributes of one version, which change independently of each other.
#[derive(Default)]
pub(super) struct AttributeRegisters {
    pub(super) tags: Register<Option<String>>,
    pub(super) retention: Register<Option<Retention>>,
    pub(super) legal_hold: Register<bool>,
}

impl<'a> Evidence<'a> {
    pub(super) fn of(history: &'a KeyHistory) -> Self {
        let mut evidence = Evidence {
            history,
            versions: lifetimes(&history.operations),
            created_after: BTreeMap::new(),
            surplus: BTreeSet::new(),
            deletable_after: BTreeMap::new(),
            null: Register::default(),
            attributes: BTreeMap::new(),
        };
        evidence.add_creations();
        evidence.add_null_writes();
        evidence.add_attribute_changes();
        evidence.add_null_reads_and_deletions();
        let deletable = |stamp: &u128| Some((*stamp, evidence.earliest_deletion(*stamp)?));
        evidence.deletable_after = evidence.versions.keys().filter_map(deletable).collect();
        evidence
    }

    /// The writes that were acknowledged or have an unknown outcome.
    pub(super) fn writes(&self) -> impl Iterator<Item = &'a Operation> + use<'a> {
        self.history.operations.iter().filter(|operation| {
            let may_have_effect =
                matches!(operation.outcome, Outcome::Written(..) | Outcome::Done | Outcome::Unknown(_));
            may_have_effect && matches!(operation.action, Action::Write(..))
        })
    }

    /// The contents that a write can have stored.
    pub(super) fn contents(&self, write: &Operation) -> Vec<Content> {
        match (&write.action, &write.outcome) {
            (Action::Write(Source::Upload(etag, _), ..), _) => vec![Content::Object(etag.clone())],
            (Action::Write(Source::Marker, ..), _) => vec![Content::Marker],
            (_, Outcome::Written(_, content)) => vec![content.clone()],
            (Action::Write(Source::Restore(Id::Stamped(source)), ..), _) => {
                let source = self.versions.get(source);
                source.and_then(|source| source.content.cloned()).into_iter().collect()
            }
            _ => self.uploads().map(|(etag, _)| Content::Object(etag.clone())).collect(),
        }
    }

    fn uploads(&self) -> impl Iterator<Item = (&'a String, &'a Attributes)> + use<'a> {
        self.writes().filter_map(|write| match &write.action {
            Action::Write(Source::Upload(etag, attributes), ..) => Some((etag, attributes)),
            _ => None,
        })
    }

    fn add_creations(&mut self) {
        let writes: Vec<_> = self.writes().map(|write| (write, self.contents(write))).collect();
        let mut candidates = Candidates::new();
        for stamp in self.versions.keys().copied().collect::<Vec<_>>() {
            let version = &self.versions[&stamp];
            let content = version.content;
            let acknowledged = version.acknowledged;
            let end = version.created_by.0;
            let creators = candidates.entry(stamp).or_default();
            for (number, (write, contents)) in writes.iter().enumerate() {
                let is_creator = match acknowledged {
                    Some(acknowledged) => acknowledged == *write,
                    None => may_leave_unnamed_version(write),
                };
                if is_creator && write.span.start < end && content.is_some_and(|content| contents.contains(content)) {
                    creators.push(number);
                    let start = self.created_after.entry(stamp).or_insert(u64::MAX);
                    *start = write.span.start.min(*start);
                    self.add_initial_attributes(Id::Stamped(stamp), write, Span { end, ..write.span });
                }
            }
        }
        self.surplus = creators::unmatched(&candidates);
    }

    fn add_null_writes(&mut self) {
        self.null.write(None, Span { start: 0, end: 0 });
        if self.history.noncurrent_expiry.is_some() {
            self.null.may_write(None, Span { start: 0, end: u64::MAX });
        }
        // Once the null version has been locked, an earlier write with an unknown outcome can no longer replace it.
        let locks = self.history.operations.iter().filter(|operation| {
            matches!(operation.action, Action::ChangeLock(Id::Null, _)) && operation.outcome == Outcome::Done
        });
        let end = locks.map(|lock| lock.span.end).min().unwrap_or(u64::MAX);
        for write in self.writes() {
            let Action::Write(source, _, versioning) = &write.action else {
                continue;
            };
            let delayed = Span { end, ..write.span };
            match &write.outcome {
                Outcome::Written(Id::Null, content) => {
                    self.null.write(Some(content.clone()), write.span);
                    self.add_initial_attributes(Id::Null, write, write.span);
                }
                Outcome::Done => self.null.write(None, write.span),
                Outcome::Written(Id::Stamped(_), _) => {}
                _ if *versioning == Some(Versioning::Enabled) => {}
                _ => {
                    for content in self.contents(write) {
                        self.null.may_write(Some(content), delayed);
                    }
                    self.add_initial_attributes(Id::Null, write, delayed);
                    if *source == Source::Marker && *versioning != Some(Versioning::Suspended) {
                        self.null.may_write(None, delayed);
                    }
                }
            }
        }
    }

    fn add_initial_attributes(&mut self, id: Id, write: &Operation, span: Span) {
        let (tags, lock) = match &write.action {
            Action::Write(Source::Upload(_, attributes), ..) => (vec![attributes.tags.clone()], attributes.lock),
            // A restored version has the tags of its source, but not its lock.
            Action::Write(Source::Restore(_), ..) => (self.all_tags(), Lock::default()),
            _ => (Vec::new(), Lock::default()),
        };
        let registers = self.attributes.entry(id).or_default();
        for tags in tags {
            registers.tags.may_write(tags, span);
        }
        registers.retention.may_write(lock.retention, span);
        registers.legal_hold.may_write(lock.legal_hold, span);
    }

    fn all_tags(&self) -> Vec<Option<String>> {
        let changes = self.history.operations.iter().filter_map(|operation| match &operation.action {
            Action::SetTags(_, tags) => Some(Some(tags.clone())),
            _ => None,
        });
        let uploaded = self.uploads().map(|(_, attributes)| attributes.tags.clone());
        uploaded.chain(changes).collect()
    }

    fn add_attribute_changes(&mut self) {
        for operation in &self.history.operations {
            if let Outcome::Found(id, _, Some(Attributes { tags, lock })) = &operation.outcome {
                let registers = self.attributes.entry(*id).or_default();
                registers.tags.read(tags.clone(), operation.span);
                registers.retention.read(lock.retention, operation.span);
                registers.legal_hold.read(lock.legal_hold, operation.span);
            }
            let Some(id) = operation.target() else { continue };
            let registers = self.attributes.entry(id).or_default();
            match &operation.action {
                Action::SetTags(_, tags) => add_change(&mut registers.tags, Some(tags.clone()), operation),
                Action::ChangeLock(_, LockChange::Retention(new, _)) => {
                    add_change(&mut registers.retention, *new, operation)
                }
                Action::ChangeLock(_, LockChange::LegalHold(new)) => {
                    add_change(&mut registers.legal_hold, *new, operation)
                }
                _ => {}
            }
        }
    }

    fn add_null_reads_and_deletions(&mut self) {
        for operation in &self.history.operations {
            if let Action::Delete(Id::Null, bypass) = operation.action
                && (operation.is_unknown() || operation.outcome == Outcome::Done)
                && self.may_be_unlocked(Id::Null, operation.effect(), bypass)
            {
                self.null.may_write(None, operation.effect());
            }
            if let Some(content) = null_content(operation) {
                self.null.read(content, operation.span);
            }
        }
    }

    /// Whether the lock of a version can have permitted its deletion at some time during `span`.
    pub(super) fn may_be_unlocked(&self, id: Id, span: Span, bypass: Bypass) -> bool {
        let (Some(registers), now) = (self.attributes.get(&id), self.latest_clock(span)) else {
            return true;
        };
        let permits = |retention: &Option<Retention>| retention_lock(*retention).check_delete(now, bypass).is_ok();
        registers.legal_hold.may_hold(span, |is_held| !is_held) && registers.retention.may_hold(span, permits)
    }

    /// The latest time that a node's clock can show during `span`.
    pub(super) fn latest_clock(&self, span: Span) -> Timestamp {
        let elapsed = span.end.saturating_add(self.history.clock_error);
        Timestamp::from_ms(self.history.start_ms + elapsed / NS_PER_MS + 1)
    }

    /// The earliest time that a node's clock can show during `span`.
    pub(super) fn earliest_clock(&self, span: Span) -> Timestamp {
        if self.history.has_wrong_clocks {
            return Timestamp::from_ms(0);
        }
        let now_ms = self.history.start_ms + span.start / NS_PER_MS;
        Timestamp::from_ms(now_ms.saturating_sub(self.history.clock_error / NS_PER_MS + 1))
    }

    /// The times at which requests and lifecycle rules can have tried to delete a version, until it was found missing.
    pub(super) fn deletions(&self, stamp: u128) -> Vec<(Span, Bypass)> {
        let version = &self.versions[&stamp];
        let requests = self.history.operations.iter().filter_map(|operation| match operation.action {
            Action::Delete(id, bypass) if id == Id::Stamped(stamp) => {
                (operation.is_unknown() || operation.outcome == Outcome::Done).then_some((operation.effect(), bypass))
            }
            _ => None,
        });
        let expiry = self.expiry(stamp).map(|start| (Span { start, end: u64::MAX }, Bypass::None));
        let deleted_by = version.deleted_by.map_or(u64::MAX, |(time, _)| time);
        let bounded = requests.chain(expiry).map(|(span, bypass)| {
            let end = span.end.min(deleted_by);
            (Span { end, ..span }, bypass)
        });
        bounded.filter(|(span, _)| span.start < span.end).collect()
    }

    fn earliest_deletion(&self, stamp: u128) -> Option<u64> {
        let deletions = self.deletions(stamp).into_iter();
        let permitted = deletions.filter(|(span, bypass)| self.may_be_unlocked(Id::Stamped(stamp), *span, *bypass));
        permitted.map(|(span, _)| span.start).min()
    }

    /// The earliest time at which a lifecycle rule can have applied to a version.
    fn expiry(&self, stamp: u128) -> Option<u64> {
        let age = (self.history.noncurrent_expiry?).saturating_sub(2 * self.history.clock_error);
        let version = &self.versions[&stamp];
        let newer = self.created_after.range(stamp + 1..).map(|(_, start)| *start);
        // These writes may have created a version without a known stamp, which can be newer than this one.
        let is_unordered =
            |write: &&Operation| matches!(write.outcome, Outcome::Written(Id::Null, _) | Outcome::Unknown(_));
        let unordered = self.writes().filter(is_unordered);
        let successors = newer.chain(unordered.map(|write| write.span.start));
        let noncurrent = successors.min().map(|start| start + age);

        // A current delete marker expires only after the versions that it hid.
        let created_after = *self.created_after.get(&stamp)?;
        let hidden = self.versions.range(..stamp).map(|(_, older)| older);
        let hidden = hidden.filter(|older| older.created_by.0 < created_after);
        let last_version_since = hidden.map(|older| older.last_seen.0).fold(created_after, u64::max);
        let marker_expiry = (version.content == Some(&Content::Marker)).then_some(last_version_since);
        noncurrent.into_iter().chain(marker_expiry).min()
    }
}

/// Whether a write can have created a version that its response did not name.
pub(super) fn may_leave_unnamed_version(write: &Operation) -> bool {
    write.is_unknown() && matches!(write.action, Action::Write(_, _, None | Some(Versioning::Enabled)))
}

/// A lock with only this retention.
pub(super) fn retention_lock(retention: Option<Retention>) -> Lock {
    let legal_hold = false;
    Lock { retention, legal_hold }
}

/// The content that a read or a deletion found in the null version, if its response shows that.
pub(super) fn null_content(operation: &Operation) -> Option<Option<Content>> {
    let is_target = operation.target() == Some(Id::Null);
    match (&operation.action, &operation.outcome) {
        (_, Outcome::Written(_, content)) if is_target => Some(Some(content.clone())),
        (_, Outcome::Found(Id::Null, content, _)) => Some(Some(content.clone())),
        (Action::Get(None), Outcome::Missing) => Some(None),
        // A failed restore proves nothing, because it also reports its source as missing if that was only replaced.
        (Action::Write(..), _) => None,
        (Action::Delete(..), Outcome::Done) | (_, Outcome::Missing) if is_target => Some(None),
        (Action::ListVersions(window), Outcome::Versions(listed)) => {
            let null = listed.iter().find(|(id, ..)| *id == Id::Null);
            (null.is_some() || *window == Window::default()).then(|| null.map(|(_, content, _)| content.clone()))
        }
        _ => None,
    }
}

fn add_change<V: Clone + PartialEq>(register: &mut Register<V>, value: V, operation: &Operation) {
    match operation.outcome {
        Outcome::Done => register.write(value, operation.span),
        Outcome::Unknown(_) => register.may_write(value, operation.effect()),
        _ => {}
    }
}
