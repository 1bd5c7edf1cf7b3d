//! Tracks since when the secret of an access key has been in the cluster, and so whether a revoked node may know it.
//!
//! A key's row shows this for its present secret, by the [generation](trellis_spec::secret) of the cluster secret that
//! encrypts it. Before a secret is replaced or deleted, an [entry](crate::api::entries) records its digest under the same
//! generation. An import therefore cannot make an old secret look new, under any key ID.
//!
//! A secret that an earlier release has replaced or deleted can lack such an entry, and can then be imported again.

use trellis_cluster::SINCE_ENTRIES;
use trellis_env::boxed;
use trellis_s3api::bucket::{AccessKey, Secret};
use trellis_s3api::error::StoreError;
use trellis_spec::row::Blob;

use super::AccessKeys;
use super::row::KeyRow;
use crate::ClusterStore;
use crate::api::entries;

/// The kind of the entries. Each is empty, and named by a digest. They are never listed.
const RETIRED_SECRETS: &str = "retired-secret";

/// How a secret that is to be imported has reached this node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Arrival {
    /// From the node's configuration, or through its admin socket.
    Local,
    /// In a request over the network. The secret counts as known since the request arrived, because a node that is
    /// revoked meanwhile may have sent it.
    Remote {
        /// The generation of the cluster secret at that time.
        generation: u32,
    },
}

impl ClusterStore {
    /// The arrival of a request over the network. Call this before the sender is checked.
    pub fn remote_arrival(&self) -> Arrival {
        let generation = self.access_keys.wrapping.keychain().generation();
        Arrival::Remote { generation }
    }
}

impl AccessKeys {
    /// Records the secret of a key that is about to lose it.
    #[boxed]
    pub(super) async fn retire_secret(&self, row: &KeyRow) -> Result<(), StoreError> {
        let Some((secret, generation)) = self.stored_secret(row) else {
            return Ok(());
        };
        // An entry raises the data format, so a cluster without entries records only the secrets of operator keys.
        let has_entries =
            self.wrapping.keychain().generation() > 0 || self.coordinator.replica.rows_format() >= SINCE_ENTRIES;
        if has_entries || row.is_operator {
            let name = self.wrapping.digest(generation, &secret);
            let empty = Blob::from(&[][..]);
            entries::swap(&self.coordinator, RETIRED_SECRETS, &name, None, Some(empty)).await?;
        }
        Ok(())
    }

    /// The generation under which an imported secret is stored: the first one in which any key had it. Fails if a
    /// revoked node may know the secret.
    #[boxed]
    pub(crate) async fn import_generation(
        &self,
        key_id: &str,
        secret: &Secret,
        arrival: Arrival,
    ) -> Result<u32, StoreError> {
        let state = self.wrapping.keychain().state();
        let history = state.history();
        if history.generation() == 0 {
            return Ok(0);
        }
        let mut first = match arrival {
            Arrival::Local => history.generation(),
            Arrival::Remote { generation } => generation.min(history.generation()),
        };
        // The rows are read before the entries, because a secret is recorded before it leaves its row.
        let rows = self.key_rows().await?;
        let uses = rows.iter().filter_map(|row| self.stored_secret(row));
        let uses = uses.filter_map(|(stored, generation)| (stored == secret.0).then_some(generation));
        first = uses.fold(first, u32::min);
        for generation in (0..first).rev() {
            let name = self.wrapping.digest(generation, &secret.0);
            if entries::get(&self.coordinator, RETIRED_SECRETS, &name).await?.is_some() {
                first = generation;
            }
        }
        if first < history.last_revocation() {
            return Err(StoreError::InvalidRequest(format!(
                "a revoked node may know the secret that was given for the access key {key_id}, so it was not imported; \
                 put a new random secret into the file or variable that it came from, and try again"
            )));
        }
        Ok(first)
    }

    /// Whether a revoked node may know the secret of this key. `used` is the secret that verifies a request. It may be
    /// from a cache, so any other one than the key's present secret counts as known.
    #[boxed]
    pub(crate) async fn is_exposed(&self, id: &AccessKey, used: Option<&Secret>) -> Result<bool, StoreError> {
        let last_revocation = self.wrapping.keychain().state().history().last_revocation();
        if last_revocation == 0 {
            return Ok(false);
        }
        let is_known = |(stored, generation): (String, u32)| {
            generation < last_revocation || used.is_some_and(|used| used.0 != stored)
        };
        let row = self.key_row(id.as_str()).await?;
        Ok(row.is_some_and(|row| self.stored_secret(&row).is_none_or(is_known)))
    }

    pub(super) fn stored_secret(&self, row: &KeyRow) -> Option<(String, u32)> {
        (self.wrapping).unwrap_with_generation(&row.key.id, &row.key.wrapped_secret)
    }
}
