//! Cheap checks by which idle nodes find that there is no work for anti-entropy repair.
//!
//! A *fingerprint* combines the replies that a replica would give in a comparison of one partition of rows: the root of
//! its digest tree, and the version vector of its K2V items. One request covers all partitions that two nodes share.

use serde::{Deserialize, Serialize};
use trellis_env::boxed;
use trellis_spec::digest::comparison::DigestScope;
use trellis_spec::digest::leaves::Digest;
use trellis_spec::layout::{LayoutMark, Partition, View};
use trellis_storage::Position;

use super::Replica;
use super::digest::{BETWEEN_STEPS, Digests};
use super::fencing::RequestContext;
use super::serve::Serve;
use crate::wire::encode;

/// The number of fingerprints that are computed before other tasks can run.
const STEP_PARTITIONS: usize = 32;

/// The fingerprints of several partitions. One is `None` if the partition needs a full comparison.
pub(crate) type Fingerprints = Vec<Option<Digest>>;

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum ChangesRequest {
    /// Not sent. It reserves variant 0, because the encoding depends on the order of the variants.
    Count,
    /// Requests `Option<Fingerprints>`, which is `None` if their digest is the expected one.
    Fingerprints { view: View, newest: LayoutMark, partitions: Vec<Partition>, expected: Digest },
}

/// The digest of the encoding of a value.
pub(crate) fn digest_of(value: &impl Serialize) -> Digest {
    let mut digest = Digest::default();
    let hash = blake2b_simd::Params::new().hash_length(digest.0.len()).hash(&encode(value));
    digest.0.copy_from_slice(hash.as_bytes());
    digest
}

impl Serve for ChangesRequest {
    async fn serve(self, replica: &Replica) -> Option<Option<Fingerprints>> {
        let ChangesRequest::Fingerprints { view, newest, partitions, expected } = self else {
            return None;
        };
        let fingerprints = replica.fingerprints(view, newest, &partitions).await;
        let is_different = digest_of(&fingerprints) != expected;
        Some(is_different.then_some(fingerprints))
    }
}

impl Replica {
    /// The fingerprints of these partitions of rows under one view, once the state that they cover is durable.
    #[boxed]
    pub(crate) async fn fingerprints(&self, view: View, newest: LayoutMark, partitions: &[Partition]) -> Fingerprints {
        let mut fingerprints = Vec::new();
        let mut position = Position::default();
        for step in partitions.chunks(STEP_PARTITIONS) {
            for partition in step {
                let context = RequestContext::of_sync(*partition, view, newest);
                let fingerprint_and_position = self.read(|| self.fingerprint(context)).await;
                position = position.max(fingerprint_and_position.map(|(_, written_at)| written_at).unwrap_or_default());
                fingerprints.push(fingerprint_and_position.map(|(fingerprint, _)| fingerprint));
            }
            self.sleep(BETWEEN_STEPS).await;
        }
        if self.durable(position).await.is_err() {
            fingerprints.fill(None);
        }
        fingerprints
    }

    /// The fingerprint of a partition, and the log position that it depends on. Errors are left to the full comparison,
    /// which reports them.
    fn fingerprint(&self, context: RequestContext) -> Option<(Digest, Position)> {
        let tree = Digests { replica: self }.cached_tree_of_rows(context, DigestScope::ALL_ROWS).ok()??;
        let items = self.items().item_vector(context).ok()??;
        let fingerprint = digest_of(&(tree.value.root(), items.value));
        Some((fingerprint, tree.written_at.max(items.written_at)))
    }
}
