//! Restores a block reference that all owners have lost.

use futures_util::future::join_all;
use trellis_env::boxed;
use trellis_spec::row::{BlockReference, Placement};
use trellis_spec::share::REFERENCES_MAX;

use super::Coordinator;

impl Coordinator {
    /// Stores a reference on the owners of its block, if all of them reply that they have none for that version. Returns
    /// the reference that an owner has, or else this one.
    ///
    /// An existing reference is never replaced: its deadline may not have passed, and a conversion needs the references of
    /// all owners to be equal.
    #[boxed]
    pub async fn restore_reference_of_owners(&self, reference: BlockReference, length: u32) -> BlockReference {
        let place = self.place(&Placement::Block(reference.block));
        let owners = self.remaining_members(&place);
        let connected = owners.iter().filter(|node| self.is_connected(**node));
        let states = join_all(connected.map(|node| self.inspect_block(*node, &place, reference.block))).await;
        let lists = Vec::from_iter(states.into_iter().flatten().map(|state| state.references));
        if let Some(existing) = lists.iter().flatten().find(|other| other.version == reference.version) {
            return existing.clone();
        }
        if lists.len() == owners.len() && lists.iter().all(|list| list.len() <= REFERENCES_MAX) {
            // The owners persist the reference even if they have no data, in which case this fails.
            _ = self.refer_block(reference.clone(), length).await;
        }
        reference
    }
}
