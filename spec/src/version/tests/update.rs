//! Tests of changes to one version: of its payload, of its lock, and conditional deletion.

use super::{Cluster, ExpectName, name, new_version};
use crate::register::Fetch;
use crate::version::lock::{Bypass, LockChange};
use crate::version::pin::Clause;
use crate::version::{Body, Command, NewVersion, Outcome, RowId, VersionId};

#[test]
fn get_returns_the_amended_payload_and_the_changed_lock() {
    let mut versioned = Cluster::new();
    let id = versioned.write(Command::Put(new_version("a")));
    for (mut cluster, id) in [(versioned, id), (Cluster::with_legacy_object(), VersionId::Null)] {
        // The second pass changes a version from before versioning, which the key's current row now copies.
        for (new_name, has_hold) in [("b", true), ("c", false)] {
            let amended = cluster.run(Command::Amend(id, ExpectName(Some(new_name))));
            assert!(matches!(amended, Outcome::Amended(head) if name(&head) == new_name));
            assert_eq!(cluster.get(), Some(new_name));
            cluster.run(Command::ChangeLock(id, LockChange::LegalHold(has_hold)));
            let found = cluster.run(Command::Get(Fetch::Metadata));
            assert!(matches!(found, Outcome::Found(Some(version)) if version.lock.legal_hold == has_hold));
            assert_eq!((cluster.get(), cluster.rounds), (Some(new_name), 1));
            let added = cluster.write(Command::PutIf(new_version("d"), ExpectName(Some(new_name))));
            cluster.delete(added);
            assert_eq!(cluster.list(), [new_name]);
        }
    }
}

#[test]
fn amend_fails_for_a_rejected_change_a_delete_marker_and_a_missing_version() {
    let mut cluster = Cluster::new();
    let object = cluster.write(Command::Put(new_version("a")));
    let marker = cluster.write(Command::Put(NewVersion::unlocked(Body::DeleteMarker)));
    for id in [object, marker] {
        let outcome = cluster.run(Command::Amend(id, ExpectName(Some("a"))));
        assert!(matches!(outcome, Outcome::PreconditionFailed(Some(version)) if version.id == id));
    }
    let missing = cluster.run(Command::Amend(VersionId::Null, ExpectName(Some("b"))));
    assert_eq!(missing, Outcome::NoSuchVersion);
}

#[test]
fn conditional_deletion_checks_the_addressed_version_and_its_lock() {
    let mut cluster = Cluster::new();
    let object = cluster.write(Command::Put(new_version("a")));
    let marker = cluster.write(Command::Put(NewVersion::unlocked(Body::DeleteMarker)));
    let delete = |id, expected| Command::DeleteVersionIf(id, Bypass::None, ExpectName(expected));
    assert!(
        matches!(cluster.run(delete(object, None)), Outcome::PreconditionFailed(Some(version)) if version.id == object)
    );
    assert!(matches!(cluster.run(delete(marker, None)), Outcome::Deleted(Some(removed)) if removed.id == marker));
    assert_eq!(cluster.run(delete(marker, Some("a"))), Outcome::Deleted(None));
    cluster.run(Command::ChangeLock(object, LockChange::LegalHold(true)));
    assert!(matches!(cluster.run(delete(object, Some("a"))), Outcome::Denied(_)));
    assert_eq!(cluster.list(), ["a"]);
}

#[test]
fn pinned_marker_is_deleted_only_in_the_revision_that_was_found() {
    let mut cluster = Cluster::new();
    let id = cluster.write(Command::Put(NewVersion::unlocked(Body::DeleteMarker)));
    let mut run = |clause, command| {
        cluster.clause = clause;
        cluster.run(command)
    };
    let pin = Command::Amend(id, ExpectName(None));
    let delete = Command::DeleteVersion(id, Bypass::None);
    let (Outcome::Amended(first), Outcome::Amended(second)) = (run(Clause::Pin, pin.clone()), run(Clause::Pin, pin))
    else {
        panic!("the marker was not pinned");
    };
    for clause in [Clause::IfUnpinned, Clause::if_unchanged(&first)] {
        assert_eq!(run(clause, delete.clone()), Outcome::PreconditionFailed(Some(second.clone())));
    }
    assert_eq!(run(Clause::if_unchanged(&second), delete), Outcome::Deleted(Some(second)));
}

#[test]
fn only_gets_and_unconditional_puts_report_a_chosen_ballot() {
    let mut cluster = Cluster::with_legacy_object();
    assert_eq!(cluster.get(), Some("legacy"));
    assert!(matches!(cluster.chosen, Some((RowId::Version(VersionId::Null), _))));
    let id = cluster.write(Command::Put(new_version("a")));
    let chosen = id.stamp().map(|stamp| (RowId::Current, stamp));
    assert_eq!(cluster.chosen, chosen);
    assert_eq!((cluster.get(), cluster.chosen), (Some("a"), chosen));
    cluster.run(Command::GetVersion(id, Fetch::Metadata));
    assert_eq!(cluster.chosen, None);
    cluster.write(Command::PutIf(new_version("b"), ExpectName(Some("a"))));
    assert_eq!(cluster.chosen, None);
}
