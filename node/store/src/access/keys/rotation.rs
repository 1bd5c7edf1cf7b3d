//! Replaces the secret of an access key with a random one, and keeps a rotated secret from returning.
//!
//! A rotation is the response to a leak, but files and snapshots still have the old secret. Before that secret leaves
//! its row, an [entry](crate::api::entries) records its digest, and no import accepts it afterwards, under any key ID.

use trellis_env::boxed;
use trellis_s3api::bucket::Secret;
use trellis_s3api::error::StoreError;
use trellis_spec::row::Blob;

use super::row::KeyRow;
use super::{AccessKeys, KeyError, KeySummary};
use crate::api::entries;

/// The kind of the entries. Each is empty, and named by a digest. They are never listed.
const ROTATED_SECRETS: &str = "rotated-secret";

/// Why the row of an access key changes.
#[derive(Clone, Copy)]
pub(super) enum Cause<'a> {
    /// The key gets a random secret or is deleted, and the present secret must never return.
    Rotation,
    /// The key gets this secret, unless it was rotated.
    Import(&'a Secret),
    Other,
}

impl AccessKeys {
    /// Replaces the secret of an access key with a random one. Of several concurrent rotations, only one succeeds.
    /// For a role, or a user without a secret of its own, the returned secret is empty.
    pub async fn rotate_key(&self, id: &str) -> Result<(KeySummary, Secret), KeyError> {
        self.replace_secret(id, Cause::Rotation).await
    }

    /// Gives an access key a random secret that is never shown. Unlike after a rotation, the present secret can be
    /// imported again.
    pub async fn discard_secret(&self, id: &str) -> Result<(), KeyError> {
        self.replace_secret(id, Cause::Other).await.map(drop)
    }

    async fn replace_secret(&self, id: &str, cause: Cause<'_>) -> Result<(KeySummary, Secret), KeyError> {
        let secret = self.fresh_secret();
        let random = &*self.coordinator.env.random;
        let mut is_hidden = false;
        let replace = |row: &mut KeyRow| {
            row.key.wrapped_secret = self.wrapping.wrap(random, &row.key.id, &secret.0);
            is_hidden = row.role.is_some() || !row.has_secret();
        };
        let unknown_outcome = |why| KeyError::RenewalUnknown { id: id.to_owned(), why };
        let summary = self.change_key_for(cause, id, replace, unknown_outcome).await?;
        Ok((summary, if is_hidden { Secret(String::new()) } else { secret }))
    }

    /// Runs after the row `previous` was read, and before a swap that depends on it replaces its secret. A concurrent
    /// rotation of the key therefore has either recorded its secret already, or conflicts with that swap.
    #[boxed]
    pub(super) async fn prepare_replacement<'a>(
        &'a self,
        previous: &'a KeyRow,
        cause: Cause<'a>,
    ) -> Result<(), StoreError> {
        match cause {
            Cause::Rotation => tokio::try_join!(self.retire_secret(previous), self.record_rotation(previous)).map(drop),
            Cause::Import(_) if !previous.has_secret() => Err(StoreError::InvalidRequest(format!(
                "the user {} has no secret of its own, so none was imported; give it an access key instead",
                previous.key.id
            ))),
            Cause::Import(secret) => {
                self.reject_rotated(&previous.key.id, secret).await?;
                self.retire_secret(previous).await
            }
            Cause::Other => self.retire_secret(previous).await,
        }
    }

    async fn record_rotation(&self, row: &KeyRow) -> Result<(), StoreError> {
        // No file has a secret that is never shown.
        let Some((secret, _)) = self.stored_secret(row).filter(|_| row.role.is_none() && row.has_secret()) else {
            return Ok(());
        };
        let name = self.rotation_entry(&secret);
        // The condition fails only if the entry exists already.
        entries::swap(&self.coordinator, ROTATED_SECRETS, &name, None, Some(Blob::from(&[][..]))).await?;
        Ok(())
    }

    /// Fails if a rotation has replaced this secret.
    pub(super) async fn reject_rotated(&self, key_id: &str, secret: &Secret) -> Result<(), StoreError> {
        if self.is_rotated(secret).await? {
            return Err(StoreError::InvalidRequest(format!(
                "`trellis key rotate` has replaced the secret that was given for the access key {key_id}, so it was not \
                 imported; put a new random secret into the file or variable that it came from, and try again"
            )));
        }
        Ok(())
    }

    /// Whether a rotation of any access key has replaced this secret, so that it cannot be imported.
    pub async fn is_rotated(&self, secret: &Secret) -> Result<bool, StoreError> {
        let name = self.rotation_entry(&secret.0);
        Ok(entries::get(&self.coordinator, ROTATED_SECRETS, &name).await?.is_some())
    }

    /// The name of a secret's entry. It uses the first cluster secret, so that it is the same in every generation.
    fn rotation_entry(&self, secret: &str) -> String {
        self.wrapping.digest(0, secret)
    }
}
