//! Tests a cluster secret against the access keys and encryption keys that are stored encrypted with it.
//!
//! Every bucket has an owner, so a cluster that stores objects also stores at least one access key.

use trellis_cluster::{Replica, stale_system_table};
use trellis_s3api::error::StoreError;
use trellis_spec::row::{Address, Row, RowKey};

use super::document;
use crate::access::keys::row::KeyRow;
use crate::common::support::system_table;
use crate::{ClusterStore, SecretWrapping};

/// How many stored keys a cluster secret decrypts.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct SecretEvidence {
    pub readable: usize,
    pub unreadable: usize,
}

impl SecretEvidence {
    /// Examines this node's own replica, which needs no other node. A node without a replica of the keys finds none.
    pub fn local(replica: &Replica, wrapping: &SecretWrapping) -> Self {
        let rows = key_tables().into_iter().flat_map(|table| stale_system_table(replica, &table));
        Self::of(wrapping, rows)
    }

    fn of(wrapping: &SecretWrapping, rows: impl IntoIterator<Item = (RowKey, Row)>) -> Self {
        let mut evidence = SecretEvidence::default();
        for (key, row) in rows {
            let results = match KeyRow::read(&row) {
                Some(KeyRow { key, .. }) => vec![wrapping.unwrap(&key.id, &key.wrapped_secret).is_some()],
                None => document::try_versions(wrapping, &key, &row),
            };
            let readable = results.iter().filter(|is_readable| **is_readable).count();
            evidence.readable += readable;
            evidence.unreadable += results.len() - readable;
        }
        evidence
    }
}

impl ClusterStore {
    /// Examines the keys on a quorum.
    pub async fn secret_evidence(&self) -> Result<SecretEvidence, StoreError> {
        let mut rows = Vec::new();
        for table in key_tables() {
            rows.extend(system_table(&self.coordinator, &table).await?);
        }
        Ok(SecretEvidence::of(&self.access_keys.wrapping, rows))
    }
}

fn key_tables() -> [RowKey; 2] {
    [Address::access_key("").key, Address::entries(document::KIND)]
}
