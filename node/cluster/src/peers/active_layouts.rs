//! The peers that a node depends on, according to the layouts that are still active.

use std::collections::BTreeSet;
use std::sync::Arc;

use trellis_env::CollectTree;
use trellis_link::PeerId;
use trellis_spec::layout::{Forced, Layout, LayoutVersion};

use super::trust::PeerTrust;
use crate::layouts::{LayoutSnapshot, Layouts};

/// Updates the peers that must accept this node whenever the active layouts change, and applies adoptions.
pub async fn depend_on_active_layouts(trust: Arc<PeerTrust>, layouts: Arc<Layouts>, me: PeerId) {
    let mut changes = layouts.changes();
    let mut previous_sets = Vec::new();
    loop {
        let sets = others_of_active_layouts(&layouts.now(), me);
        if sets != previous_sets {
            trust.depend_on(sets.clone());
            previous_sets = sets;
        }
        // A restored directory may serve only under the adoption, so a crash must not lose that layout.
        let adoption = last_adoption(&layouts.now());
        if let Some(version) = adoption
            && layouts.durable().await.is_ok()
        {
            trust.adopt(version);
        }
        changes.changed().await;
    }
}

fn last_adoption(snapshot: &LayoutSnapshot) -> Option<LayoutVersion> {
    let is_adoption = |layout: &&Layout| layout.forced.as_ref().is_some_and(Forced::is_adoption);
    Some(snapshot.peer.knowledge.newest_first().find(is_adoption)?.version)
}

/// A predicate for whether a peer is a member of the newest layout or of one that is still active.
pub fn needed_by_layouts(layouts: Arc<Layouts>) -> impl Fn(PeerId) -> bool {
    move |peer| {
        let snapshot = layouts.now();
        let mut needed = active_layouts(&snapshot).chain(snapshot.newest_layout());
        needed.any(|layout| layout.members.iter().any(|member| member.key == peer.0))
    }
}

/// The storage nodes of each active layout, except `me` and those declared lost.
fn others_of_active_layouts(snapshot: &LayoutSnapshot, me: PeerId) -> Vec<Vec<PeerId>> {
    let others = active_layouts(snapshot).map(|layout| {
        let storage = layout.members.iter().filter(|member| member.role.stores());
        let lost = snapshot.peer.knowledge.lost();
        storage
            .filter(|member| !lost.contains(&member.id))
            .map(|member| PeerId(member.key))
            .filter(|peer| *peer != me)
            .collect()
    });
    others.collect()
}

/// The layouts that are active for some partition.
pub(crate) fn active_layouts(snapshot: &LayoutSnapshot) -> impl Iterator<Item = &Layout> {
    let knowledge = &snapshot.peer.knowledge;
    let partitions = knowledge.newest().into_iter().flat_map(Layout::partitions);
    let active = partitions.flat_map(|partition| {
        let view = knowledge.view(partition);
        view.lo.0..=view.hi.0
    });
    let active: BTreeSet<u64> = active.collect_tree();
    active.into_iter().filter_map(|version| knowledge.layout(LayoutVersion(version)))
}
