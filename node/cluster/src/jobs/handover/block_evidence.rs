//! The evidence about a block of a partition that this node has left.

use std::collections::BTreeMap;

use bytes::Bytes;
use trellis_env::boxed;
use trellis_env::seeded::NodeRules;
use trellis_spec::handover::{OwnerBlock, may_release_dead};
use trellis_spec::quorum::NodeId;
use trellis_spec::row::{BlockName, BlockReference};
use trellis_spec::share::{Pieces, may_release};

use super::pass::Pass;
use crate::bandwidth::ReadKind;
use crate::blocks::block_store::VerifiedBlock;
use crate::coordinator::routing::place::Place;
use crate::health::losses::owners::describe_owner;
use crate::jobs::collector::is_dead;
use crate::replica::handover::HandoverRequest;
use crate::wire::decode;

/// The number of characters of an object key that are shown.
const KEY_CHARS: usize = 60;

/// What a former owner does with a reference.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Disposal {
    /// It drops the reference, because the owners have it, and can read the block.
    HandedOver,
    /// It drops the reference, because its version is dead, and the owners do not need this node's pieces of the block.
    Dead,
    Kept,
}

impl Pass<'_> {
    /// Decides about references to one block, of which this node has the pieces `stored`.
    #[boxed]
    pub(crate) async fn check_block<'a>(
        &'a self,
        place: &'a Place,
        references: &'a [BlockReference],
        stored: Pieces,
    ) -> Vec<Disposal> {
        let is_released = |found: &Pieces| may_release::<NodeRules>(stored, *found);
        let mut found = vec![Pieces::NONE; references.len()];
        let mut silent = Vec::new();
        for owner in self.owners(place) {
            if found.iter().all(is_released) {
                break;
            }
            let Some(verified) = self.verify(owner, place, references).await else {
                silent.push(owner);
                continue;
            };
            // An owner that has only other references deletes the block when their versions die.
            for (reference, found) in references.iter().zip(&mut found) {
                if verified.versions.contains(&reference.version) {
                    *found = *found | verified.pieces;
                }
            }
        }
        let mut disposals = vec![Disposal::Kept; references.len()];
        let mut dead = Vec::new();
        for (index, reference) in references.iter().enumerate() {
            if is_released(&found[index]) {
                disposals[index] = Disposal::HandedOver;
            } else if is_dead(self.coordinator, reference).await {
                dead.push(index);
            } else if silent.is_empty() {
                self.record_needed(reference).await;
            } else {
                self.report.lock().silent.extend(&silent);
            }
        }
        // The evidence must be newer than the proofs, so that it includes every copy of the dead versions.
        if !dead.is_empty() && self.may_release_dead(place, references[0].block, stored).await {
            dead.into_iter().for_each(|index| disposals[index] = Disposal::Dead);
        }
        disposals
    }

    /// Whether the owners have the block intact, or do not need it for any version. Otherwise, reports the reason.
    #[boxed]
    async fn may_release_dead<'a>(&'a self, place: &'a Place, block: BlockName, stored: Pieces) -> bool {
        let owners = self.owners(place);
        let mut evidence = BTreeMap::new();
        let mut uses = BTreeMap::new();
        for &owner in &owners {
            if let Some((owner_block, references)) = self.examine(owner, place, block).await {
                evidence.insert(owner, owner_block);
                uses.extend(references.into_iter().map(|reference| (reference.version, reference)));
            }
            if may_release_dead::<NodeRules>(stored, &owners, &evidence) {
                return true;
            }
        }
        if evidence.len() < owners.len() {
            let silent = owners.iter().filter(|owner| !evidence.contains_key(owner));
            self.report.lock().silent.extend(silent);
            return false;
        }
        for reference in uses.values() {
            if !is_dead(self.coordinator, reference).await {
                self.record_needed(reference).await;
                return false;
            }
        }
        // Nothing is lost: some owners have collected their fragments, and the others will follow.
        self.report.lock().is_checking = true;
        false
    }

    /// What an owner has of a block, with its references. `None` if it does not reply, or has a corrupt reference.
    async fn examine(
        &self,
        owner: NodeId,
        place: &Place,
        block: BlockName,
    ) -> Option<(OwnerBlock, Vec<BlockReference>)> {
        // The reply to a verification covers only the references in the request, so those of the owner are listed first.
        let inspection = async {
            self.coordinator.is_connected(owner).then_some(())?;
            self.coordinator.inspect_block(owner, place, block).await
        };
        let references = self.query(owner, (ReadKind::Block, 0), inspection).await?.references;
        if references.is_empty() {
            return Some((OwnerBlock::Unreferenced, references));
        }
        let verified = self.verify(owner, place, &references).await?;
        Some((OwnerBlock::Referenced(verified.pieces), references))
    }

    /// Makes an owner verify a block, if it has one of these references to it.
    async fn verify(&self, owner: NodeId, place: &Place, references: &[BlockReference]) -> Option<VerifiedBlock> {
        let request = async {
            let request = HandoverRequest::Verify(references.first()?.block, references.to_vec());
            let reply = self.coordinator.call_handover(owner, place, request, Bytes::new());
            decode::<VerifiedBlock>(&reply.await?).ok()
        };
        self.query(owner, (ReadKind::Block, 1), request).await
    }

    async fn record_needed(&self, reference: &BlockReference) {
        self.report.lock().needed += 1;
        let description = async {
            let object = describe_owner(self.coordinator, &reference.owner).await?;
            Some(format!("a block of {}", object.describe(KEY_CHARS)))
        };
        self.record_example(description).await;
    }
}
