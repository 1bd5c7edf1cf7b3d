//! Tests of `peers::trust`.

use trellis_cluster::peers::trust::TrustState;
use trellis_link::PeerId;

#[test]
fn incarnation_needs_acceptance_in_every_active_layout() {
    let peer = |number| PeerId([number; 32]);
    let older = vec![peer(1), peer(2)];
    let newer = vec![peer(2), peer(3), peer(4), peer(5)];
    let accepted_by = |numbers: &[u8]| {
        let mut state = TrustState::default();
        state.depend_on(vec![older.clone(), newer.clone()]);
        assert!(numbers.iter().all(|number| state.add_acceptance(peer(*number))));
        state
    };
    assert!(!accepted_by(&[]).has_majority);
    assert!(!accepted_by(&[3, 4, 9]).has_majority, "no peer of the older layout");
    assert!(accepted_by(&[3, 4, 9, 1]).has_majority);
    let mut state = accepted_by(&[2]);
    assert!(!state.has_majority, "one of four others");
    state.depend_on(vec![older]);
    assert!(state.has_majority);
}
