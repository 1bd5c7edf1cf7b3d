//! Access keys in this node's own replica, for diagnostics during an outage.

use trellis_cluster::read_stale;
use trellis_s3api::bucket::{AccessKey, Secret};
use trellis_spec::row::Address;

use super::row::KeyRow;
use super::{AccessKeys, KeySummary, summary};

impl AccessKeys {
    /// An access key, or its user, and the key's secret in this node's replica, which may have missed a revocation.
    ///
    /// The outer option is `None` if this node has no replica of access keys, the inner one if the key is missing
    /// or disabled, is a role, has no secret, or has policies, which are not evaluated here.
    pub fn stale_key(&self, key: &AccessKey) -> Option<Option<(KeySummary, Secret)>> {
        Some(self.stale_row(key.as_str())?.and_then(|row| self.stale_signer(row)))
    }

    fn stale_signer(&self, row: KeyRow) -> Option<(KeySummary, Secret)> {
        let (secret, _) = self.stored_secret(&row).filter(|_| row.has_secret())?;
        let principal = match &row.attachments.user {
            Some(user) => row.principal_for(self.stale_row(user)?)?,
            None => row,
        };
        (principal.role.is_none() && principal.attachments.is_empty()).then(|| (summary(principal), Secret(secret)))
    }

    /// The inner option is `None` if the row is missing, disabled or unreadable.
    fn stale_row(&self, id: &str) -> Option<Option<KeyRow>> {
        let row = read_stale(&self.coordinator, &Address::access_key(id))?;
        Some(row.as_ref().and_then(KeyRow::read).filter(|row| !row.is_disabled() && !row.is_unreadable()))
    }
}
