//! The guard of automatic re-replication that concerns a single node.

use trellis_spec::flaw::Sound;
use trellis_spec::healing::{Blocker, Evidence, Observation, RoleChange, decide};
use trellis_spec::layout::{Knowledge, Member, initial};

#[test]
fn unreachable_node_is_not_left_out_while_another_is_connected_to_it() {
    let members = [0, 1, 2, 3].map(|node| Member::storage([node; 32], [node; 16], format!("zone {node}"), 1 << 40));
    let [deciding, witness, unreachable] = [0, 1, 3].map(|index| members[index].id);
    let mut evidence = Evidence {
        knowledge: Knowledge::of(initial(members.to_vec(), 3, 2).expect("four nodes hold three replicas")),
        ..Evidence::default()
    };
    for node in [deciding, witness, members[2].id] {
        let mut observation = Observation::default();
        observation.connected.extend((node == witness).then_some(unreachable));
        evidence.observations.insert(node, observation);
    }
    let decision = decide::<Sound>(&evidence);
    let [pending] = decision.pending[..] else { panic!("{decision:?}") };
    assert_eq!((pending.node, pending.change), (unreachable, RoleChange::LeaveOut));
    assert_eq!(pending.blocker, Some(Blocker::SeenBy(witness)));
}
