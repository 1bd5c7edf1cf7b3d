//! The evidence about a block of a partition that this node has left.

use bytes::Bytes;
use trellis_env::boxed;
use trellis_env::seeded::NodeRules;
use trellis_spec::quorum::NodeId;
use trellis_spec::row::BlockReference;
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
    /// It drops the reference, because its version is dead. The garbage collector decides about the block.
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
            // The pieces of an owner count only for the versions whose references it has.
            for (reference, found) in references.iter().zip(&mut found) {
                if verified.versions.contains(&reference.version) {
                    *found = *found | verified.pieces;
                }
            }
        }
        let mut disposals = vec![Disposal::Kept; references.len()];
        for (index, reference) in references.iter().enumerate() {
            if is_released(&found[index]) {
                disposals[index] = Disposal::HandedOver;
            } else if is_dead(self.coordinator, reference).await {
                disposals[index] = Disposal::Dead;
            } else if silent.is_empty() {
                self.record_needed(reference).await;
            } else {
                self.report.lock().silent.extend(&silent);
            }
        }
        disposals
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
