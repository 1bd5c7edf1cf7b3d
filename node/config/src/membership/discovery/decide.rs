//! Decides what a new node does with one round of replies.
//!
//! The [parent module](super) describes discovery and the rules that make it safe.

use super::announcement::{Announcement, Offer, State};
use crate::membership::Hint;
use crate::{InitialLayout, LayoutNode, stored_layout};

/// A peer's announcement, or the reason why there is none.
pub(super) type Reply = Result<Announcement, String>;

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Decision {
    /// Join the cluster of these members, of which there is at least one.
    Adopt { layout: InitialLayout, members: Vec<Hint> },
    /// Create a cluster.
    Create(InitialLayout),
    /// Query the peers again, for this reason.
    Wait(String),
}

/// Decides the next step. `replies` are in the order of `peers`, and include `own` if the node is one of the peers.
pub(super) fn decide(own: &Announcement, peers: &[String], replies: &[Reply]) -> Decision {
    let mut members = Vec::new();
    let mut nodes = Vec::new();
    let mut obstacles = Vec::new();
    for (address, reply) in peers.iter().zip(replies) {
        match classify(own, address, reply) {
            Ok(Peer::Member(hint, layout)) => members.push((hint, layout)),
            Ok(Peer::New(node)) => nodes.push(node),
            Err(_) if own.addresses.contains(address) => {}
            Err(reason) => obstacles.push(format!("{address}: {reason}")),
        }
    }
    if !members.is_empty() {
        return adopt(members);
    }
    let obstacles: String = obstacles.iter().map(|obstacle| format!("; {obstacle}")).collect();
    match &own.state {
        State::Joining | State::Member { .. } => Decision::Wait(format!(
            "no peer is a member of a cluster, and this node only joins an existing one{obstacles}"
        )),
        State::New(_) if !peers.iter().any(|peer| own.addresses.contains(peer)) => Decision::Wait(format!(
            "no peer is a member of a cluster, and this node cannot create one because its own address is not among \
             the peers{obstacles}"
        )),
        State::New(_) if !obstacles.is_empty() => {
            Decision::Wait(format!("a new cluster needs all of its nodes{obstacles}"))
        }
        State::New(_) if !own.addresses.contains(&peers[0]) => {
            Decision::Wait(format!("{} is about to create the cluster", peers[0]))
        }
        State::New(Offer { plan, .. }) => Decision::Create(InitialLayout {
            replication_factor: plan.replication_factor,
            zone_redundancy: plan.zone_redundancy,
            partitions: plan.partitions,
            nodes,
        }),
    }
}

/// A peer with which this node can form or join a cluster.
enum Peer {
    Member(Hint, InitialLayout),
    New(LayoutNode),
}

fn classify(own: &Announcement, address: &String, reply: &Reply) -> Result<Peer, String> {
    let peer = reply.as_ref().map_err(String::clone)?;
    // A stale DNS record can lead to any node that has taken over the IP address, even one of another cluster.
    if !peer.addresses.contains(address) {
        return Err(format!("the node that replied advertises a different address ({})", peer.addresses.join(", ")));
    }
    match (&peer.state, &own.state) {
        (State::Member { initial_layout }, _) => {
            let layout = stored_layout::parse(initial_layout).ok_or("its initial layout is invalid")?;
            let hint = Hint { name: peer.id, address: address.clone() };
            Ok(Peer::Member(hint, layout))
        }
        (State::Joining, _) => Err("it only joins an existing cluster".to_owned()),
        (State::New(peer_offer), State::New(own_offer)) if peer_offer.plan != own_offer.plan => {
            Err("it was started with different peers, replication factor, zone redundancy or partitions; restart the \
             node that has outdated settings"
                .to_owned())
        }
        (State::New(offer), _) => Ok(Peer::New(LayoutNode {
            id: peer.id,
            zone: offer.zone.clone(),
            capacity_bytes: offer.capacity_bytes,
            address: address.clone(),
        })),
    }
}

/// Joins the members' cluster, unless they belong to several.
fn adopt(members: Vec<(Hint, InitialLayout)>) -> Decision {
    let (first, layout) = members[0].clone();
    let identity = |layout: &InitialLayout| layout.layout().ok().map(|layout| layout.hash());
    // Compare the tables first, because computing a layout is slow.
    let differs = |other: &InitialLayout| *other != layout && identity(other) != identity(&layout);
    if let Some((other, _)) = members.iter().find(|(_, other)| differs(other)) {
        return Decision::Wait(format!(
            "{} and {} belong to different clusters; stop the nodes of the wrong one",
            first.address, other.address
        ));
    }
    let members = members.into_iter().map(|(hint, _)| hint).collect();
    Decision::Adopt { layout, members }
}
