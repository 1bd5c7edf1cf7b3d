//! Access keys in this node's own replica, for diagnostics during an outage.

use trellis_cluster::read_stale;
use trellis_s3api::bucket::{AccessKey, Secret};
use trellis_spec::row::Address;

use super::row::KeyRow;
use super::{AccessKeys, KeySummary, summary};

impl AccessKeys {
    /// An access key and its secret in this node's replica, which may have missed a revocation.
    ///
    /// The outer option is `None` if this node has no replica of access keys, the inner one if the key is missing
    /// or disabled, is a role, or has policies, which are not evaluated here.
    pub fn stale_key(&self, key: &AccessKey) -> Option<Option<(KeySummary, Secret)>> {
        let row = read_stale(&self.coordinator, &Address::access_key(key.as_str()))?;
        Some(
            row.as_ref()
                .and_then(KeyRow::read)
                .filter(|row| {
                    !row.is_disabled() && !row.is_unreadable() && row.role.is_none() && row.attachments.is_empty()
                })
                .and_then(|row| {
                    let secret = self.wrapping.unwrap(&row.key.id, &row.key.wrapped_secret)?;
                    Some((summary(row), Secret(secret)))
                }),
        )
    }
}
