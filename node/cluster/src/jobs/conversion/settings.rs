//! The set of coded buckets, by which the conversion decides.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use trellis_env::boxed;
use trellis_spec::row::{BlockName, BlockReference, BucketId, Placement};

use crate::blocks::conversions::SettingsHash;
use crate::coordinator::Coordinator;
use crate::coordinator::rows::operations::ClusterError;
use crate::coordinator::shares::{Storage, storage_in};
use crate::replica::shares::ShareRequest;

const ANNOUNCEMENT_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Settings {
    coded: BTreeSet<BucketId>,
    pub(super) hash: SettingsHash,
}

impl Settings {
    #[boxed]
    pub(super) async fn read(coordinator: &Coordinator) -> Result<Self, ClusterError> {
        let mut coded = BTreeSet::new();
        let mut next = Some(b"b".to_vec());
        while let Some(from) = next {
            let span = coordinator.span(Placement::System, from, b"c".to_vec());
            let page = coordinator.list_live_rows(&span).await?.page;
            let rows = page.live().filter(|(_, row)| storage_in(row) == Storage::Coded);
            coded.extend(rows.filter_map(|(key, _)| key[1..].try_into().ok().map(BucketId)));
            next = page.bound;
        }
        let BlockName(hash) = BlockName::of(&coded.iter().flat_map(|bucket| bucket.0).collect::<Vec<u8>>());
        Ok(Settings { coded, hash })
    }

    /// How a block with these references should be stored.
    pub(super) async fn storage_of(&self, coordinator: &Coordinator, references: &[BlockReference]) -> Storage {
        let mut combined = Storage::Coded;
        for reference in references {
            combined = combined.min(match coordinator.bucket_of_reference(reference).await {
                Ok(bucket) => self.storage_of_bucket(coordinator, bucket).await,
                Err(storage) => storage,
            });
        }
        combined
    }

    /// A block leaves the queue only by the settings of its partition's baseline, so it waits if they are stale.
    async fn storage_of_bucket(&self, coordinator: &Coordinator, bucket: BucketId) -> Storage {
        let current = coordinator.storage_of_bucket(bucket).await;
        if current != Storage::Unknown && (current == Storage::Coded) != self.coded.contains(&bucket) {
            coordinator.replica.conversion.announce();
            return Storage::Unknown;
        }
        current
    }
}

/// Notifies all connected nodes that the redundancy of a bucket has changed, so that they convert it without delay.
#[boxed]
pub async fn announce_redundancy_change(coordinator: &Coordinator) {
    let place = coordinator.place(&Placement::System);
    let mut nodes = coordinator.calls.newest_members();
    nodes.retain(|node| coordinator.is_connected(*node));
    let notify =
        |node| coordinator.call_share(node, &place, BlockName::default(), ShareRequest::SettingsChanged, Bytes::new());
    // A node that misses this finds the change at its next periodic read.
    let _ = coordinator.env.timeout(ANNOUNCEMENT_TIMEOUT, join_all(nodes.into_iter().map(notify))).await;
}
