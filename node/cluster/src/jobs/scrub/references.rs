//! Restores corrupt block references.
//!
//! Of a corrupt one, only the key is left. It names the block and the version, but not the row of that version.

use std::time::Duration;

use trellis_env::boxed;
use trellis_env::seeded::NodeRules;
use trellis_link::Lane;
use trellis_spec::derived;
use trellis_spec::digest::leaves::Extent;
use trellis_spec::layout::Partition;
use trellis_spec::peer::{Call, CallReply};
use trellis_spec::row::{BlockName, VersionId};

use crate::common::keyspace::CellsError;
use crate::coordinator::Coordinator;
use crate::coordinator::routing::place::Spread;
use crate::replica::references::LOOKUP_LIMIT;

/// Copies the reference from another replica. If none has it, and those that replied form a majority together with this
/// node, the reference is replaced by one that keeps the block permanently.
#[boxed]
pub(super) async fn restore(
    coordinator: &Coordinator,
    partition: Partition,
    block: BlockName,
    version: VersionId,
) -> Result<(), CellsError> {
    let place = coordinator.place_of(partition, Spread::Majorities);
    let block_store = coordinator.replica.block_store();
    let timeout = Duration::from_millis(coordinator.limits.request_deadline_ms);
    let previous_version = VersionId(u128::from_be_bytes(version.0).saturating_sub(1).to_be_bytes());
    let mut replied = vec![coordinator.me()];
    for node in coordinator.nearest_first(place.sets.members()) {
        if node == coordinator.me() {
            continue;
        }
        let pull = Call::PullReferences {
            extent: Extent::Everything,
            after: Some((block, previous_version)),
            limit: LOOKUP_LIMIT,
        };
        let pulled = coordinator.call_member(&place, node, Lane::Bulk, pull);
        let pulled = coordinator.calls.transfer(node, Lane::Bulk, timeout, pulled);
        let Some((CallReply::References { found: references, .. }, _)) = pulled.await else {
            continue;
        };
        match references.first().map(|pulled| &pulled.reference) {
            Some(copy) if (copy.block, copy.version) == (block, version) => {
                return block_store.restore_reference(partition, copy).await;
            }
            Some(_) | None => replied.push(node),
        }
    }
    let is_counted = |node| replied.contains(&node);
    if place.sets.has_quorum(is_counted)
        && let Some(permanent) = derived::reference::<NodeRules>(block, version)
    {
        tracing::warn!(%block, "no replica has a copy of a corrupt block reference; the block is kept permanently");
        block_store.restore_reference(partition, &permanent).await?;
    }
    Ok(())
}
