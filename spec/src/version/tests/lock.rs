//! Tests of the Object Lock rules: retention periods and legal holds.

use super::new_version;
use crate::stamp::Stamp;
use crate::version::lock::{Bypass, DefaultRetention, Lock, LockChange, Mode, Retention};
use crate::version::{Body, NewVersion, State, VersionId};

fn retention(mode: Mode, until_ms: u64) -> Option<Retention> {
    Some(Retention { mode, until_ms })
}

fn lock(mode: Mode) -> Lock {
    Lock { retention: retention(mode, 100), legal_hold: false }
}

#[test]
fn retention_prevents_deletion_until_it_expires() {
    for mode in [Mode::Governance, Mode::Compliance] {
        assert!(!lock(mode).permits_deletion(99, Bypass::None));
        assert!(lock(mode).permits_deletion(100, Bypass::None));
    }
    assert!(lock(Mode::Governance).permits_deletion(99, Bypass::Governance));
    assert!(!lock(Mode::Compliance).permits_deletion(99, Bypass::Governance));
}

#[test]
fn legal_hold_prevents_deletion_until_it_is_removed() {
    let on_hold = lock(Mode::Governance).changed(LockChange::LegalHold(true), 0).unwrap();
    assert!(!on_hold.permits_deletion(u64::MAX, Bypass::Governance));
    assert_eq!(on_hold.changed(LockChange::LegalHold(false), 0), Some(lock(Mode::Governance)));
}

#[test]
fn active_retention_can_only_be_extended_unless_it_is_bypassed() {
    for (mode, other) in [(Mode::Governance, Mode::Compliance), (Mode::Compliance, Mode::Governance)] {
        let change = |new, bypass, now_ms| {
            let changed = lock(mode).changed(LockChange::Retention(new, bypass), now_ms);
            changed.map(|lock| lock.retention)
        };
        for extension in [retention(mode, 100), retention(mode, 101)] {
            assert_eq!(change(extension, Bypass::None, 50), Some(extension));
        }
        for new in [None, retention(mode, 99), retention(other, 200)] {
            assert_eq!(change(new, Bypass::None, 50), None);
            assert_eq!(change(new, Bypass::Governance, 50), (mode == Mode::Governance).then_some(new));
            assert_eq!(change(new, Bypass::None, 100), Some(new));
        }
    }
}

#[test]
fn default_retention_applies_to_objects_without_explicit_retention() {
    let locked = |new: NewVersion<_>| {
        let default_retention = Some(DefaultRetention { mode: Mode::Compliance, period_ms: 10 });
        let stamp = Stamp::new(5001, 1);
        let new = NewVersion { default_retention, ..new };
        new.to_version(VersionId::Stamped(stamp), stamp, State::Live).lock
    };
    assert_eq!(locked(new_version("a")).retention, retention(Mode::Compliance, 16));
    assert_eq!(locked(NewVersion::unlocked(Body::DeleteMarker)), Lock::default());
    let lock = lock(Mode::Governance);
    assert_eq!(locked(NewVersion { lock, ..new_version("a") }), lock);
}
