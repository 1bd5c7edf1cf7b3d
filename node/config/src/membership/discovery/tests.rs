//! Tests of how a new node decides to create a cluster, join one or wait.
use trellis_cluster::folder::NodeName;
use trellis_link::PeerId;

use super::announcement::{Announcement, Offer, Plan, State};
use super::decide::{Decision, Reply, decide};
use crate::{InitialLayout, Redundancy, stored_layout};

fn peers() -> Vec<String> {
    (0..3).map(|index| format!("node-{index}:3901")).collect()
}

/// A new node at the address with this index. `disk` distinguishes a node from its replacement.
fn new_node(index: u8, disk: u8) -> Announcement {
    let plan = Plan { peers: peers(), replication_factor: 3, zone_redundancy: Redundancy::default(), partitions: 8 };
    Announcement {
        id: NodeName { key: PeerId([index + 10 * disk; 32]), disk: [disk; 16] },
        addresses: vec![format!("node-{index}:3901")],
        state: State::New(Offer { zone: format!("zone-{index}"), capacity_bytes: 1 << 30, plan }),
        settings: None,
    }
}

fn with_state(index: u8, state: State) -> Announcement {
    Announcement { state, ..new_node(index, 0) }
}

fn member(index: u8, layout: &InitialLayout) -> Announcement {
    let initial_layout = stored_layout::to_toml(layout);
    with_state(index, State::Member { initial_layout })
}

fn created_layout(disk: u8) -> InitialLayout {
    let replies = [0, 1, 2].map(|index| Ok(new_node(index, disk)));
    let Decision::Create(layout) = decide(&new_node(0, disk), &peers(), &replies) else {
        panic!("three new nodes do not form a cluster");
    };
    layout
}

/// The reason why the first node waits, given the replies of the other two.
fn wait_reason(second: Reply, third: Reply) -> String {
    let own = new_node(0, 1);
    let Decision::Wait(reason) = decide(&own, &peers(), &[Ok(own.clone()), second, third]) else {
        panic!("the node does not wait");
    };
    reason
}

#[test]
fn new_cluster_contains_every_peer() {
    let layout = created_layout(0);
    let addresses: Vec<String> = layout.nodes.iter().map(|node| node.address.clone()).collect();
    assert_eq!(addresses, peers());
    assert_eq!(layout.nodes[2].id, new_node(2, 0).id);
    assert_eq!(layout.layout().ok().map(|layout| layout.members.len()), Some(3));
}

#[test]
fn only_first_node_creates_and_only_if_all_peers_are_new() {
    const NEW: usize = 0;
    const MEMBER: usize = 1;
    let layout = created_layout(0);
    let reply = |index, kind: usize| {
        let kinds = [
            Ok(new_node(index, 1)),
            Ok(member(index, &layout)),
            Ok(with_state(index, State::Joining)),
            Err("timed out".to_owned()),
        ];
        kinds[kind].clone()
    };
    for own in 0..3_u8 {
        for combination in 0..64 {
            let kinds = [combination % 4, combination / 4 % 4, combination / 16];
            if kinds[usize::from(own)] != NEW {
                continue;
            }
            let replies = [0, 1, 2].map(|index| reply(index, kinds[usize::from(index)]));
            let decision = decide(&new_node(own, 1), &peers(), &replies);
            let creates = matches!(decision, Decision::Create(_));
            let adopts = matches!(&decision, Decision::Adopt { layout: adopted, .. } if *adopted == layout);
            assert_eq!(creates, own == 0 && kinds == [NEW; 3], "{own} {kinds:?}");
            assert_eq!(adopts, kinds.contains(&MEMBER), "{own} {kinds:?}");
        }
    }
}

#[test]
fn join_only_node_never_creates_a_cluster() {
    let own = with_state(0, State::Joining);
    let replies = [Ok(own.clone()), Ok(new_node(1, 0)), Ok(new_node(2, 0))];
    assert!(matches!(decide(&own, &peers(), &replies), Decision::Wait(reason) if reason.contains("only joins")));
}

#[test]
fn reply_from_another_address_is_ignored() {
    for unexpected_peer in [new_node(1, 1), member(7, &created_layout(0))] {
        let reason = wait_reason(Ok(new_node(1, 1)), Ok(unexpected_peer));
        assert!(reason.contains("node-2:3901: the node that replied advertises"), "{reason}");
    }
}

#[test]
fn different_plans_block_creation() {
    let mut outdated = new_node(2, 1);
    if let State::New(offer) = &mut outdated.state {
        offer.plan.peers.remove(0);
    }
    assert!(wait_reason(Ok(new_node(1, 1)), Ok(outdated)).contains("different peers"));
}

#[test]
fn members_of_two_clusters_are_not_joined() {
    let reason = wait_reason(Ok(member(1, &created_layout(0))), Ok(member(2, &created_layout(2))));
    assert!(reason.contains("different clusters"), "{reason}");
}

#[test]
fn members_may_differ_in_the_addresses_of_their_layout() {
    let own = new_node(0, 1);
    let mut moved = created_layout(0);
    moved.nodes[1].address = "elsewhere:3901".to_owned();
    let replies = [Ok(own.clone()), Ok(member(1, &created_layout(0))), Ok(member(2, &moved))];
    assert!(matches!(decide(&own, &peers(), &replies), Decision::Adopt { members, .. } if members.len() == 2));
}
