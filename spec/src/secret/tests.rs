//! Tests of admission and of rotations.

use super::*;
use crate::flaw::Sound;

const MEMBER: NodeKey = [1; 32];
const REVOKED: NodeKey = [2; 32];
const STRANGER: NodeKey = [3; 32];
const OLD: Secret = Secret([4; 32]);
const NEW: Secret = Secret([5; 32]);

fn membership() -> Membership {
    Membership { members: [MEMBER].into(), revoked: [REVOKED].into() }
}

fn rotated() -> History {
    History::new(OLD).successor::<Sound>(NEW, &membership())
}

#[test]
fn earlier_secret_admits_only_members_and_no_secret_admits_a_revoked_node() {
    use Admission::{NotMember, Revoked, Serve, UnknownSecret, Update};
    let admissions = |secret| [MEMBER, REVOKED, STRANGER].map(|peer| rotated().admit::<Sound>(&peer, secret, true));
    assert_eq!(admissions(Some(NEW)), [Serve, Revoked, Serve]);
    assert_eq!(admissions(Some(OLD)), [Update, Revoked, NotMember]);
    assert_eq!(admissions(None), [UnknownSecret, Revoked, UnknownSecret]);
}

#[test]
fn repeated_proposal_is_stored_once() {
    let mut secrets = Secrets::new(OLD);
    for _ in 0..2 {
        assert!(secrets.store(rotated()));
    }
    assert_eq!(secrets.proposals(), [rotated()]);
}

#[test]
fn rotation_replaces_a_decision_whose_proposal_no_member_has() {
    let history = History::new(OLD);
    let expected = Some(SecretId([6; 32]));
    let mut rotation = Rotation::new(history.clone(), membership(), NEW);
    rotation.on_decision::<Sound>(expected);
    rotation.on_disclosures::<Sound>(&[(MEMBER, Disclosure::Unknown)].into(), &history);
    rotation.on_stored::<Sound>(&[MEMBER].into(), &[MEMBER].into());
    let proposal = rotated();
    assert_eq!(*rotation.step(), RotationStep::Decide { proposal, expected });
}

use alloc::collections::BTreeSet;

fn successor(history: &History, byte: u8) -> History {
    let membership = Membership { members: BTreeSet::from([[1; 32]]), revoked: BTreeSet::new() };
    history.successor::<Sound>(Secret([byte; 32]), &membership)
}

#[test]
fn node_that_starts_with_a_later_secret_adopts_the_earlier_ones() {
    let second = successor(&successor(&History::new(Secret([0; 32])), 1), 2);
    for configured in 0..=2 {
        let mut secrets = Secrets::new(Secret([configured; 32]));
        assert!(secrets.switch::<Sound>(second.clone()));
        assert_eq!(*secrets.history(), second);
    }
    assert!(!Secrets::new(Secret([3; 32])).switch::<Sound>(second));
}

#[test]
fn oldest_proposal_is_evicted_at_the_limit() {
    let mut secrets = Secrets::new(Secret([0; 32]));
    let first = secrets.history().clone();
    assert!((1..=17).all(|byte| secrets.store(successor(&first, byte))));
    let disclose = |byte| secrets.disclose::<Sound>(Secret([byte; 32]).id(), &[1; 32]);
    assert_eq!(disclose(1), Disclosure::Unknown);
    assert_eq!(disclose(2), Disclosure::Proposal(successor(&first, 2)));
    assert!(!secrets.store(successor(&successor(&first, 1), 18)));
}
