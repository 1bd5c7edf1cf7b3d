//! The sequential specification of a versioned key, and a linearizability checker that tries every order.
//!
//! The state of the key is a set of versions, and the current version is the one with the highest stamp. An
//! acknowledged PUT adds a version that becomes current. An unconditional PUT whose outcome is unknown may add one
//! version at any time after it started, in the position of its stamp. An unacknowledged unversioned PUT may
//! become the oldest version at any time, unless the key has a null version with a stamp. Any other operation with an
//! unknown outcome takes effect at most once. The lock rules are restated here, so that they are checked against the
//! implementation in `spec`.
//!
//! [`versions`](crate::worlds::versions) defines *stamp* and *legacy*.

use std::collections::BTreeSet;

use trellis_spec::stamp::Stamp;
use trellis_spec::version::lock::{Bypass, Lock, LockChange, Mode};
use trellis_spec::version::{self, Body, Listed, Outcome, Version, VersionId};

use super::check::version_id;
use super::script::{Kind, NOW_MS, Object, Unversioned};
use super::state::{Call, State};
use super::{REPLICAS, VersionWorld};
use crate::worlds::exception::Exception;

/// Whether listings are part of the history.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Listings {
    Ignored,
    Checked,
}

/// The versions of the key, newest first.
type Key = Vec<Version<Object>>;

/// An effect that the linearization must or may contain.
struct Event<'a> {
    kind: Kind,
    target: Option<VersionId>,
    /// The version that it adds.
    version: Option<Version<Object>>,
    /// The response that it must produce. An event without a response is optional.
    response: Option<&'a Outcome<Object>>,
    /// The operation's bit, if at most one event of the operation can take effect; otherwise zero.
    op: u16,
    /// The operations whose responses preceded it.
    after: u16,
}

pub(super) fn is_linearizable(world: &VersionWorld, state: &State, listings: Listings) -> bool {
    let mut events = Vec::new();
    for (op, (line, call)) in world.script.lines.iter().zip(&state.calls).enumerate() {
        if call.has_started() && (!line.kind.is_listing() || listings == Listings::Checked) {
            add_events(world, op, line.kind, call, &mut events);
        }
    }
    // A legacy object on a minority was never acknowledged, so it may appear at any time.
    let mut key = Key::new();
    match world.setup.legacy_replicas {
        0 => {}
        replicas if 2 * replicas > REPLICAS => key.push(Version::legacy(Object::LEGACY)),
        _ => events.push(Event {
            kind: Kind::PutNull,
            target: None,
            version: Some(Version::legacy(Object::LEGACY)),
            response: None,
            op: 0,
            after: 0,
        }),
    }
    events.retain(|event| can_matter(world, state, event));
    events.sort_by_key(|event| event.response.is_none());
    let required = events.iter().filter(|event| event.response.is_some());
    let required = required.map(|event| event.op).sum();
    can_extend(&events, &key, (required, 0, 0), &mut BTreeSet::new())
}

/// Whether an event can be needed to explain the history. An unacknowledged attempt with a stamped ID is needed only if
/// a response returned it, or if a successful condition can rest on it. Omitting an optional event can only reject more
/// histories, so this optimisation cannot hide a violation.
fn can_matter(world: &VersionWorld, state: &State, event: &Event<'_>) -> bool {
    let (Kind::Put | Kind::PutMarker, None, Some(version)) = (event.kind, event.response, &event.version) else {
        return true;
    };
    world.started(state).any(|(kind, call)| {
        let may_rest_on_it =
            matches!(kind, Kind::PutIf(expect) | Kind::PutNullIf(expect) if expect.0.as_ref() == version.body.object());
        (may_rest_on_it && call.attempts.iter().any(|attempt| *attempt > version.stamp))
            || matches!(call.outcome(), Some(Outcome::Listed(listed)) if listed.current == Some(version.stamp))
            || call.returned().iter().any(|returned| returned.stamp == version.stamp)
    })
}

fn add_events<'a>(world: &VersionWorld, op: usize, kind: Kind, call: &'a Call, events: &mut Vec<Event<'a>>) {
    // A retry that reports the version of another request reveals nothing about its own attempts.
    let outcome = call.outcome().filter(|_| call.created() == call.acknowledged());
    let response = outcome.filter(|outcome| !matches!(outcome, Outcome::Unknown | Outcome::Unavailable));
    let may_take_effect = matches!(outcome, None | Some(Outcome::Unknown));
    let version = |stamp: Stamp| Version {
        id: version_id(kind, stamp),
        stamp: if kind.writes_legacy() { Stamp::ZERO } else { stamp },
        state: version::State::Live,
        body: if kind == Kind::PutMarker { Body::DeleteMarker } else { Body::Object(Object(op as u8)) },
        lock: Lock::default(),
        revision: 0,
    };
    let mut add = |stamp: Option<Stamp>, response: Option<_>, op| {
        events.push(Event {
            // Once a conditional unversioned PUT is left on a minority, its condition is not evaluated again.
            kind: if kind.writes_legacy() && response.is_none() && world.tolerates(Exception::LateUnversionedPut) {
                Kind::Unversioned(Unversioned::Put)
            } else {
                kind
            },
            target: call.target,
            version: stamp.map(version),
            response,
            op,
            after: call.after,
        });
    };
    let is_legacy_ack = kind.writes_legacy() && response == Some(&Outcome::Completed);
    let created = call.created().or(call.attempts.last().copied().filter(|_| is_legacy_ack));
    if response.is_some() && !matches!(kind, Kind::Settle(_) | Kind::PrepareNullLock) {
        add(created, response, 1 << op);
    }
    let unacknowledged = call.attempts.iter().filter(|stamp| Some(**stamp) != created);
    match kind {
        _ if !may_take_effect => {}
        Kind::Put | Kind::PutMarker | Kind::PutNull | Kind::Unversioned(Unversioned::Put) => {
            if let Some(last) = call.attempts.last() {
                add(Some(*last), None, 0);
            }
        }
        Kind::Unversioned(_) => unacknowledged.for_each(|stamp| add(Some(*stamp), None, 0)),
        Kind::PutIf(_) | Kind::PutNullIf(_) => unacknowledged.for_each(|stamp| add(Some(*stamp), None, 1 << op)),
        Kind::Delete(..) | Kind::Lock(..) | Kind::Amend(_) => add(None, None, 1 << op),
        Kind::Get | Kind::GetVersion(_) | Kind::List | Kind::Page(_) | Kind::Settle(_) | Kind::PrepareNullLock => {}
    }
}

/// Whether a prefix can be extended to a linearization. The prefix leaves `key`, and contains the operations in `done`
/// and the events in `used`. `dead_ends` caches the prefixes that cannot be extended.
fn can_extend(
    events: &[Event<'_>],
    key: &Key,
    (required, done, used): (u16, u16, u128),
    dead_ends: &mut BTreeSet<(u128, Key)>,
) -> bool {
    let outstanding = required & !done;
    if outstanding == 0 {
        return true;
    }
    for (index, event) in events.iter().enumerate() {
        if used & 1 << index != 0 || event.op & done != 0 || event.after & outstanding != 0 {
            continue;
        }
        let mut next = key.clone();
        let outcome = event.execute(&mut next);
        let is_valid = match event.response {
            Some(response) => outcome.as_ref() == Some(response),
            None => next != *key,
        };
        let prefix = (used | 1 << index, next);
        if is_valid && !dead_ends.contains(&prefix) {
            if can_extend(events, &prefix.1, (required, done | event.op, prefix.0), dead_ends) {
                return true;
            }
            dead_ends.insert(prefix);
        }
    }
    false
}

impl Event<'_> {
    /// Applies the event to the key. Returns `None`, and changes nothing, if the event cannot happen in this state.
    fn execute(&self, key: &mut Key) -> Option<Outcome<Object>> {
        let target = key.iter().position(|version| Some(version.id) == self.target);
        let current = key.first().and_then(|current| current.body.object());
        Some(match (self.kind, target) {
            (Kind::PutIf(expect) | Kind::PutNullIf(expect) | Kind::Unversioned(Unversioned::PutIf(expect)), _)
                if current != expect.0.as_ref() =>
            {
                Outcome::PreconditionFailed(key.first().cloned())
            }
            (Kind::Put | Kind::PutMarker | Kind::PutNull | Kind::PutIf(_) | Kind::PutNullIf(_), _) => {
                return self.insert(key);
            }
            (Kind::Unversioned(Unversioned::Put | Unversioned::PutIf(_)), _) => return self.insert_legacy(key),
            (Kind::Get | Kind::Unversioned(Unversioned::Get), _) => Outcome::Found(key.first().cloned()),
            (Kind::GetVersion(_), _) => Outcome::Found(target.map(|index| key[index].clone())),
            (Kind::List | Kind::Page(_), _) => return self.list(key),
            (Kind::Delete(_, _, Some(expect)), Some(index)) if key[index].body.object() != expect.0.as_ref() => {
                Outcome::PreconditionFailed(Some(key[index].clone()))
            }
            (Kind::Delete(_, bypass, _), Some(index))
                if key[index].lock.legal_hold || is_retained(key[index].lock, bypass) =>
            {
                Outcome::Denied(key[index].clone())
            }
            (Kind::Delete(..), _) => Outcome::Deleted(target.map(|index| key.remove(index))),
            (Kind::Lock(_, change), Some(index)) => change_lock(&mut key[index], change),
            (Kind::Amend(_), Some(index)) => amend(&mut key[index]),
            (Kind::Lock(..) | Kind::Amend(_), None) => Outcome::NoSuchVersion,
            (Kind::Settle(_) | Kind::PrepareNullLock, _) => Outcome::Completed,
        })
    }

    /// A listing may stop anywhere, and must return all versions between its target and the bound that it reports.
    fn list(&self, key: &Key) -> Option<Outcome<Object>> {
        let Some(&Outcome::Listed(Listed { bound, .. })) = self.response else {
            return None;
        };
        let below = self.target.and_then(VersionId::stamp);
        let is_covered = |stamp| below.is_none_or(|below| stamp < below) && bound.is_none_or(|bound| stamp > bound);
        Some(Outcome::Listed(Listed {
            versions: key.iter().filter(|version| is_covered(version.stamp)).cloned().collect(),
            current: key.first().map(|current| current.stamp),
            bound,
        }))
    }

    /// An acknowledged unversioned PUT precedes every versioned write, and no unversioned PUT replaces one.
    fn insert_legacy(&self, key: &mut Key) -> Option<Outcome<Object>> {
        let new = self.version.clone()?;
        if self.response.is_some() && !key.iter().all(Version::is_legacy) {
            return None;
        }
        if key.iter().any(|old| old.id == VersionId::Null && !old.is_legacy()) {
            return None;
        }
        key.retain(|old| old.id != VersionId::Null);
        key.push(new);
        Some(Outcome::Completed)
    }

    fn insert(&self, key: &mut Key) -> Option<Outcome<Object>> {
        let new = self.version.clone()?;
        let must_become_current = self.op != 0;
        if (key.iter()).any(|old| old.stamp > new.stamp && (must_become_current || old.id == new.id)) {
            return None;
        }
        key.retain(|old| old.id != new.id);
        let stamp = new.stamp;
        key.insert(key.partition_point(|old| old.stamp > stamp), new);
        Some(Outcome::Written(stamp))
    }
}

fn is_retained(lock: Lock, bypass: Bypass) -> bool {
    let active = lock.retention.filter(|retention| retention.until_ms > NOW_MS);
    active.is_some_and(|retention| retention.mode == Mode::Compliance || bypass == Bypass::None)
}

fn amend(version: &mut Version<Object>) -> Outcome<Object> {
    let Body::Object(object) = version.body else {
        return Outcome::PreconditionFailed(Some(version.clone()));
    };
    version.body = Body::Object(object.toggled());
    version.revision += 1;
    Outcome::Amended(version.clone())
}

fn change_lock(version: &mut Version<Object>, change: LockChange) -> Outcome<Object> {
    let old = version.lock;
    match change {
        _ if version.body == Body::DeleteMarker => return Outcome::Denied(version.clone()),
        LockChange::LegalHold(is_placed) => version.lock.legal_hold = is_placed,
        LockChange::Retention(new, bypass) => {
            let pair = old.retention.zip(new);
            let is_extension = pair.is_some_and(|(old, new)| old.mode == new.mode && old.until_ms <= new.until_ms);
            if is_retained(old, bypass) && !is_extension {
                return Outcome::Denied(version.clone());
            }
            version.lock.retention = new;
        }
    }
    version.revision += 1;
    Outcome::Completed
}
