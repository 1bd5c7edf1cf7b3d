//! The evidence about a block of a partition that this node has left.

use bytes::Bytes;
use trellis_env::boxed;
use trellis_env::seeded::NodeRules;
use trellis_spec::row::BlockReference;
use trellis_spec::share::{Pieces, may_release};

use super::Handover;
use crate::bandwidth::ReadKind;
use crate::blocks::block_store::VerifiedBlock;
use crate::coordinator::routing::place::Place;
use crate::gc::blocks::is_dead;
use crate::health::lost::describe_owner;
use crate::replica::handover::HandoverRequest;
use crate::wire::decode;

/// The number of characters of an object key that are shown.
const KEY_CHARS: usize = 60;

/// What a former owner does with a reference.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Disposal {
    /// It drops the reference, because the owners have it, and can read the block.
    HandedOver,
    /// It drops the reference, because its version is dead.
    Dead,
    Kept,
}

impl Handover<'_> {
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
            let request = async {
                let request = HandoverRequest::Verify(references.first()?.block, references.to_vec());
                let reply = self.coordinator.call_handover(owner, place, request, Bytes::new());
                decode::<VerifiedBlock>(&reply.await?).ok()
            };
            let Some(verified) = self.query(owner, (ReadKind::Block, 1), request).await else {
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
        let mut disposals = Vec::with_capacity(references.len());
        for (reference, found) in references.iter().zip(found) {
            disposals.push(if is_released(&found) {
                Disposal::HandedOver
            } else if is_dead(self.coordinator, reference).await {
                Disposal::Dead
            } else if silent.is_empty() {
                self.record_needed(reference).await;
                Disposal::Kept
            } else {
                self.report.lock().silent.extend(&silent);
                Disposal::Kept
            });
        }
        disposals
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
