//! The identity of a cluster secret, and the outcomes of a rotation that races with another.

use std::collections::{BTreeMap, BTreeSet};

use trellis_spec::flaw::Sound;
use trellis_spec::secret::{Disclosure, History, Membership, Rotation, RotationFailure, RotationStep, Secret};

#[test]
fn id_of_a_secret_never_changes() {
    let id = Secret([0; 32]).id().0.map(|byte| format!("{byte:02x}")).concat();
    assert_eq!(id, "2e3d3c504995bebc4b6ff1753357b526fb5595ec367c79548f81ea8abc1f99ed");
}

#[test]
fn overtaken_rotation_starts_again_only_if_its_secret_was_not_distributed() {
    let membership = Membership { members: BTreeSet::from([[1; 32]]), revoked: BTreeSet::new() };
    let base = History::new(Secret([0; 32]));
    let rival = base.successor::<Sound>(Secret([2; 32]), &membership);
    let mut distributed = Rotation::new(base.clone(), membership, Secret([1; 32]));
    let mut undistributed = distributed.clone();

    distributed.on_decision::<Sound>(None);
    distributed.on_decided::<Sound>(true);
    distributed.on_switched::<Sound>(&rival);
    assert_eq!(*distributed.step(), RotationStep::Failed(RotationFailure::Conflict));

    undistributed.on_decision::<Sound>(Some(rival.current().id()));
    let replies = BTreeMap::from([([1; 32], Disclosure::Proposal(rival.clone()))]);
    undistributed.on_disclosures::<Sound>(&replies, &base);
    assert_eq!(*undistributed.step(), RotationStep::Switch(rival.clone()));
    undistributed.on_switched::<Sound>(&rival);
    assert_eq!(*undistributed.step(), RotationStep::ReadDecision);
}
