//! Tests of complete operations on a versioned key. The [protocol](crate::version) defines the terms.

use alloc::vec;
use alloc::vec::Vec;

use super::{Cluster, ExpectName, Object, name, new_version, object};
use crate::register::{self, Accepted, Cell, Content, Fetch, OpId};
use crate::stamp::Stamp;
use crate::version::lock::{Bypass, LockChange, Mode, Retention};
use crate::version::{Body, Command, NewVersion, Outcome, Request, RowId, Version, VersionId, Window};

impl Cluster {
    pub(super) fn with_legacy_object() -> Self {
        let mut cluster = Cluster::new();
        let promised = Stamp::new(1, 1);
        for replica in &mut cluster.replicas {
            let accepted = Some(Accepted::anonymous(promised, Content::Value(Version::legacy(object("legacy")))));
            replica.versions.insert(VersionId::Null, Cell { promised, accepted });
        }
        cluster
    }

    pub(super) fn write(&mut self, command: Command<Object, ExpectName>) -> VersionId {
        let Outcome::Written(stamp) = self.run(command) else {
            panic!("the write was not acknowledged");
        };
        assert!(self.op.is_some() || self.creation_stamps.contains(&stamp));
        VersionId::Stamped(stamp)
    }

    /// Runs a read, and checks that an object is returned with its body.
    pub(super) fn read(&mut self, command: Command<Object, ExpectName>) -> Option<&'static str> {
        let Outcome::Found(version) = self.run(command) else {
            panic!("the read failed");
        };
        let version = version?;
        assert!(version.is_live() && version.body.object().is_none_or(|object| object.has_body));
        Some(name(&version))
    }

    pub(super) fn get(&mut self) -> Option<&'static str> {
        self.read(Command::Get(Fetch::Full))
    }

    pub(super) fn list(&mut self) -> Vec<&'static str> {
        let Outcome::Listed(listed) = self.run(Command::List(Window::newest(100))) else {
            panic!("the listing failed");
        };
        listed.versions.iter().map(name).collect()
    }

    pub(super) fn delete(&mut self, id: VersionId) -> Outcome<Object> {
        self.run(Command::DeleteVersion(id, Bypass::None))
    }
}

#[test]
fn uncontended_operations_take_the_documented_round_trips() {
    let mut cluster = Cluster::new();
    let first = cluster.write(Command::Put(new_version("a")));
    assert_eq!(cluster.rounds, 1);
    assert_eq!((cluster.get(), cluster.rounds), (Some("a"), 1));
    cluster.write(Command::PutIf(new_version("b"), ExpectName(Some("a"))));
    assert_eq!(cluster.rounds, 3);
    let failed = cluster.run(Command::PutIf(new_version("c"), ExpectName(Some("a"))));
    assert!(matches!(failed, Outcome::PreconditionFailed(Some(current)) if name(&current) == "b"));
    assert_eq!(cluster.rounds, 1);
    let by_id = cluster.read(Command::GetVersion(first, Fetch::Full));
    assert_eq!((by_id, cluster.rounds), (Some("a"), 1));
    assert_eq!((cluster.list(), cluster.rounds), (vec!["b", "a"], 1));
    assert!(matches!(cluster.delete(first), Outcome::Deleted(Some(removed)) if name(&removed) == "a"));
    assert_eq!(cluster.rounds, 2);
    assert_eq!(cluster.delete(first), Outcome::Deleted(None));
    assert_eq!((cluster.get(), cluster.rounds), (Some("b"), 1));
}

#[test]
fn deleting_the_current_version_restores_the_previous_one_with_its_body() {
    let mut cluster = Cluster::new();
    let first = cluster.write(Command::Put(new_version("a")));
    let marker = cluster.write(Command::Put(NewVersion::unlocked(Body::DeleteMarker)));
    assert_eq!(cluster.list(), ["marker", "a"]);
    cluster.delete(marker);
    assert_eq!(cluster.get(), Some("a"));
    assert_eq!((cluster.get(), cluster.rounds), (Some("a"), 1));
    cluster.delete(first);
    assert_eq!(cluster.run(Command::Reconcile), Outcome::Completed);
    assert_eq!((cluster.get(), cluster.rounds), (None, 1));
}

#[test]
fn legacy_object_is_current_until_a_version_is_added() {
    let mut cluster = Cluster::with_legacy_object();
    assert_eq!((cluster.get(), cluster.rounds), (Some("legacy"), 1));
    assert_eq!(cluster.list(), ["legacy"]);
    assert!(cluster.replicas.iter().all(|rows| rows.current == Cell::default()));
    let added = cluster.write(Command::PutIf(new_version("a"), ExpectName(Some("legacy"))));
    assert_eq!(cluster.list(), ["a", "legacy"]);
    cluster.delete(added);
    assert_eq!(cluster.get(), Some("legacy"));
}

#[test]
fn suspended_put_replaces_only_the_null_version() {
    let mut cluster = Cluster::with_legacy_object();
    cluster.write(Command::Put(new_version("a")));
    cluster.write(Command::PutNull(new_version("null")));
    assert_eq!(cluster.list(), ["null", "a"]);
    assert_eq!(cluster.read(Command::GetVersion(VersionId::Null, Fetch::Full)), Some("null"));
}

#[test]
fn rejected_attempt_leaves_no_version() {
    let mut cluster = Cluster::new();
    cluster.reachable = vec![1, 2];
    cluster.write(Command::Put(new_version("a")));
    cluster.reachable = vec![0, 1, 2];
    cluster.clock_us = 0;
    cluster.write(Command::Put(new_version("b")));
    assert_eq!(cluster.creation_stamps.len(), 2, "a slow clock causes one rejection");
    assert_eq!(cluster.list(), ["b", "a"]);
}

#[test]
fn retention_expires_only_when_every_clock_of_the_quorum_has_passed_it() {
    let mut cluster = Cluster::new();
    let id = cluster.write(Command::Put(new_version("a")));
    let retention = Some(Retention { mode: Mode::Compliance, until_ms: 100 });
    let lock = || Command::ChangeLock(id, LockChange::Retention(retention, Bypass::None));
    assert_eq!(cluster.run(lock()), Outcome::Completed);
    for clocks_ms in [[100, 99, 99], [99, 100, 99]] {
        cluster.clocks_ms = clocks_ms;
        assert!(matches!(cluster.delete(id), Outcome::Denied(version) if version.lock.retention == retention));
    }
    cluster.clocks_ms = [100, 100, 99];
    assert!(matches!(cluster.delete(id), Outcome::Deleted(Some(_))));
    assert_eq!(cluster.run(lock()), Outcome::NoSuchVersion);
}

#[test]
fn without_a_quorum_only_a_sent_value_makes_the_outcome_unknown() {
    let mut cluster = Cluster::new();
    let id = cluster.write(Command::Put(new_version("a")));
    cluster.reachable = vec![0];
    assert_eq!(cluster.delete(id), Outcome::Unavailable);
    assert_eq!(cluster.run(Command::PutIf(new_version("b"), ExpectName(Some("a")))), Outcome::Unavailable);
    assert_eq!(cluster.run(Command::List(Window::newest(100))), Outcome::Unavailable);
    assert_eq!(cluster.run(Command::Put(new_version("c"))), Outcome::Unknown);
}

#[test]
fn only_stamps_that_can_create_a_version_are_marked() {
    let mut cluster = Cluster::new();
    cluster.write(Command::Put(new_version("a")));
    let deleted = cluster.write(Command::Put(new_version("b")));
    cluster.delete(deleted);
    cluster.write(Command::PutIf(new_version("c"), ExpectName(Some("a"))));
    assert_eq!(cluster.creation_stamps.len(), 2, "the stamp of the repair is not among them");
}

#[test]
fn conditional_suspended_put_replaces_the_null_version_only_if_the_condition_holds() {
    let mut cluster = Cluster::with_legacy_object();
    let failed = cluster.run(Command::PutNullIf(new_version("a"), ExpectName(None)));
    assert!(matches!(failed, Outcome::PreconditionFailed(Some(current)) if name(&current) == "legacy"));
    cluster.write(Command::Put(new_version("b")));
    cluster.write(Command::PutNullIf(new_version("c"), ExpectName(Some("b"))));
    assert_eq!(cluster.rounds, 4);
    assert_eq!((cluster.get(), cluster.rounds), (Some("c"), 1));
    assert_eq!(cluster.list(), ["c", "b"]);
}

#[test]
fn null_version_that_was_chosen_but_not_activated_leaves_the_previous_one() {
    let mut cluster = Cluster::new();
    cluster.write(Command::PutNull(new_version("a")));
    cluster.rounds_max = 3;
    assert_eq!(cluster.run(Command::PutNullIf(new_version("b"), ExpectName(Some("a")))), Outcome::Unknown);
    cluster.rounds_max = u32::MAX;
    assert_eq!(cluster.get(), Some("a"));
    assert_eq!(cluster.list(), ["a"]);
}

#[test]
fn overtaken_null_version_on_a_minority_does_not_appear_after_a_listing() {
    let mut cluster = Cluster::new();
    cluster.rounds_max = 3;
    let outcome = cluster.run(Command::PutNullIf(new_version("a"), ExpectName(None)));
    assert_eq!(outcome, Outcome::Unknown);
    let proposal = cluster.replicas[2].current.accepted.clone().expect("the proposal was chosen");
    let activation = register::Request::Write(proposal);
    cluster.serve(2, Request::Row(RowId::Current, activation));
    assert!(cluster.replicas[2].versions[&VersionId::Null].accepted.is_some());

    cluster.rounds_max = u32::MAX;
    cluster.reachable = vec![0, 1];
    cluster.write(Command::Put(new_version("b")));
    assert_eq!(cluster.list(), ["b"]);
    assert_eq!((cluster.list(), cluster.rounds), (vec!["b"], 1));
    cluster.reachable = vec![2, 1];
    assert_eq!(cluster.list(), ["b"]);
}

#[test]
fn retried_conditional_put_returns_its_version_unless_that_was_deleted() {
    for (put, is_null) in [(Command::PutIf as fn(_, _) -> _, false), (Command::PutNullIf, true)] {
        let mut cluster = Cluster::new();
        cluster.op = Some(OpId([7; 16]));
        let first = cluster.write(put(new_version("a"), ExpectName(None)));
        assert_eq!(cluster.write(put(new_version("a"), ExpectName(None))), first);
        assert_eq!(cluster.list(), ["a"]);

        cluster.delete(if is_null { VersionId::Null } else { first });
        let second = cluster.write(put(new_version("a"), ExpectName(None)));
        assert!(second > first);
        assert_eq!(cluster.list(), ["a"]);
        assert_eq!(cluster.read(Command::GetVersion(first, Fetch::Full)), None);
    }
}

/// The first two replicas have a version that needs a repair, and a forced layout declares them lost. The test tries
/// this in each round of the repair.
#[test]
fn repair_carries_no_version_to_a_new_quorum() {
    let on_minority = |cluster: &mut Cluster| cluster.put_on_minority("lost");
    let pending = |cluster: &mut Cluster| {
        cluster.rounds_max = 2;
        cluster.run(Command::PutIf(new_version("lost"), ExpectName(None)));
    };
    let without_current_row = |cluster: &mut Cluster| {
        cluster.write(Command::Put(new_version("lost")));
        (cluster.replicas.iter_mut()).for_each(|rows| rows.current = Cell::default());
    };
    let preparations: [fn(&mut Cluster); 3] = [on_minority, pending, without_current_row];
    for (case, prepare) in preparations.into_iter().enumerate() {
        for round in 1.. {
            let mut cluster = Cluster::new();
            cluster.reachable = vec![0, 1];
            prepare(&mut cluster);
            (cluster.reachable, cluster.rounds_max, cluster.forced_at) = (vec![0, 1], u32::MAX, Some(round));
            let found = cluster.get();
            if cluster.reachable != [2] {
                assert!(found == Some("lost") && round > 2, "case {case} needs a repair");
                break;
            }
            assert_eq!(found, None, "case {case}, round {round}");
            assert_eq!(cluster.replicas[2], Default::default(), "case {case}, round {round}");
        }
    }
}
