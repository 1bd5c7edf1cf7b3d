//! Tests of `peers::standing`.

use trellis_cluster::peers::trust::TrustState;
use trellis_link::PeerId;

#[test]
fn incarnation_needs_acceptance_in_every_active_layout() {
    let peer = |number| PeerId([number; 32]);
    let (older, newer) = (vec![peer(1), peer(2)], vec![peer(2), peer(3), peer(4), peer(5)]);
    let welcomed_by = |numbers: &[u8]| {
        let mut now = TrustState::default();
        now.depend_on(vec![older.clone(), newer.clone()]);
        assert!(numbers.iter().all(|number| now.add_acceptance(peer(*number))));
        now
    };
    assert!(!welcomed_by(&[]).has_majority);
    assert!(!welcomed_by(&[3, 4, 9]).has_majority, "no peer of the older layout");
    assert!(welcomed_by(&[3, 4, 9, 1]).has_majority);
    let mut now = welcomed_by(&[2]);
    assert!(!now.has_majority, "one of four others");
    now.depend_on(vec![older]);
    assert!(now.has_majority);
}
