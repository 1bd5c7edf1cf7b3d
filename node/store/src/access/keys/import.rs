//! Moves access keys between stores: imports keys whose ID and secret are chosen by the operator, and exports secrets. A
//! secret that was rotated, or that a revoked node may know, is not imported.

use trellis_cluster::{Swapped, Target};
use trellis_env::boxed;
use trellis_s3api::bucket::{AccessKey, Secret};
use trellis_s3api::error::StoreError;
use trellis_spec::register::Content;
use trellis_spec::row::{Address, Guard, Swap};

use super::rotation::Cause;
use super::row::RowKind;
use super::{AccessKeys, Arrival, ImportOutcome, KeyError, KeyRights, KeyRow, KeySummary, NewKey, Provenance};
use crate::common::support::CoordinatorExt;
use crate::{ClusterStore, write_failed};

impl AccessKeys {
    /// Creates an access key unless its ID was ever used, so that a configuration cannot recreate a deleted key.
    #[boxed]
    pub async fn import_key(
        &self,
        name: &str,
        new_key: &NewKey,
        rights: KeyRights,
        provenance: Provenance,
        arrival: Arrival,
    ) -> Result<ImportOutcome, KeyError> {
        let parent = provenance.parent.clone();
        let row = |generation| self.new_row(name, (new_key, generation), rights, provenance);
        let outcome = self.import_with_secret(new_key, arrival, row).await?;
        if let Some(parent) = parent.filter(|_| outcome == ImportOutcome::Created) {
            self.hide_children(&parent).await?;
        }
        Ok(outcome)
    }

    /// Writes a row for these credentials, unless their ID was ever used. `row` receives the generation of the secret.
    pub(super) async fn import_with_secret(
        &self,
        new_key: &NewKey,
        arrival: Arrival,
        row: impl FnOnce(u32) -> KeyRow,
    ) -> Result<ImportOutcome, KeyError> {
        if self.is_key_id_used(&new_key.id).await? {
            return Ok(ImportOutcome::Known);
        }
        let generation = self.import_generation(new_key.id.as_str(), &new_key.secret, arrival).await?;
        self.reject_rotated(new_key.id.as_str(), &new_key.secret).await?;
        self.write_if_absent(&new_key.id, row(generation)).await
    }

    /// Writes the row of a role or a user with this ID, unless the ID was ever used.
    pub(crate) async fn import_without_secret(
        &self,
        id: &AccessKey,
        name: &str,
        rights: KeyRights,
        kind: RowKind,
    ) -> Result<ImportOutcome, KeyError> {
        if self.is_key_id_used(id).await? {
            return Ok(ImportOutcome::Known);
        }
        // With a new secret, no session of the original role is valid.
        let new_key = NewKey { id: id.clone(), secret: self.fresh_secret() };
        let generation = self.wrapping.keychain().generation();
        let row = self.new_row(name, (&new_key, generation), rights, Provenance::default());
        self.write_if_absent(id, row.with_kind(kind)).await
    }

    async fn write_if_absent(&self, id: &AccessKey, row: KeyRow) -> Result<ImportOutcome, KeyError> {
        let target = Target::of(Address::access_key(id.as_str()));
        let swap = Swap { guard: Guard::Absent, content: Content::Value(row.write()) };
        let swap_result = self.coordinator.swap_row(&target, self.coordinator.fresh_op(), swap, u64::MAX).await;
        Ok(match swap_result.map_err(write_failed)? {
            Swapped::Written(_) => ImportOutcome::Created,
            Swapped::Refused(_) => ImportOutcome::Known,
        })
    }

    /// Whether an access key with this ID exists or was deleted.
    pub async fn is_key_id_used(&self, id: &AccessKey) -> Result<bool, StoreError> {
        let target = Target::of(Address::access_key(id.as_str()));
        let found = self.coordinator.read_head(&target).await?;
        Ok(found.accepted.is_some())
    }

    /// Whether the key has this secret, even if it has expired. `None` if the key does not exist.
    pub async fn key_has_secret(&self, key: &NewKey) -> Result<Option<bool>, StoreError> {
        let target = Target::of(Address::access_key(key.id.as_str()));
        let found = self.coordinator.read_head(&target).await?;
        let secret = |row: KeyRow| self.wrapping.unwrap(&row.key.id, &row.key.wrapped_secret);
        let row = found.live().and_then(KeyRow::read);
        Ok(row.map(|row| row.has_secret() && secret(row).as_ref() == Some(&key.secret.0)))
    }

    /// Makes an access key expire at this time, in milliseconds since the Unix epoch, or never if that is `None`.
    pub async fn set_expiry_time(&self, id: &str, expires_ms: Option<u64>) -> Result<KeySummary, KeyError> {
        let change = |row: &mut KeyRow| row.configure_expiry(expires_ms);
        self.change_key(id, change, KeyError::Store).await
    }

    /// Replaces the secret of an access key with the given one.
    pub async fn import_secret(&self, id: &str, secret: &Secret, arrival: Arrival) -> Result<KeySummary, KeyError> {
        if self.key_row(id).await?.is_some_and(|row| row.role.is_some()) {
            let message =
                format!("{id} is a role, which has no secret to import; `trellis role revoke` ends its sessions");
            return Err(StoreError::InvalidRequest(message).into());
        }
        let generation = self.import_generation(id, secret, arrival).await?;
        let wrapped = (self.wrapping).wrap_in(generation, &*self.coordinator.env.random, id, &secret.0);
        let replace = |row: &mut KeyRow| row.key.wrapped_secret = wrapped;
        self.change_key_for(Cause::Import(secret), id, replace, KeyError::Store).await
    }
}

impl ClusterStore {
    /// A keyed digest of a value that may be secret. It is the same on all nodes, and survives rotations of the cluster
    /// secret.
    pub fn secret_digest(&self, value: &str) -> String {
        self.access_keys.wrapping.digest(0, value)
    }

    /// The secret of an access key, even if it cannot sign requests at present. `None` if the key does not exist, or if
    /// it has no secret that can be decrypted.
    pub async fn export_key_secret(&self, id: &str) -> Result<Option<Secret>, StoreError> {
        let row = self.access_keys.key_row(id).await?.filter(KeyRow::has_secret);
        let stored = row.and_then(|row| self.access_keys.stored_secret(&row));
        Ok(stored.map(|(secret, _)| Secret(secret)))
    }

    /// The ID and the secret of every access key, including those that cannot sign requests at present.
    #[boxed]
    pub async fn export_key_secrets(&self) -> Result<Vec<NewKey>, StoreError> {
        let decrypt = |row: KeyRow| {
            let id = row.key.id;
            let secret = self.access_keys.wrapping.unwrap(&id, &row.key.wrapped_secret);
            let error = || StoreError::Internal(format!("the secret of access key {id} cannot be decrypted"));
            let secret = Secret(secret.ok_or_else(error)?);
            Ok(NewKey { id: AccessKey(id), secret })
        };
        let rows = self.access_keys.key_rows().await?;
        rows.into_iter().filter(|row| row.role.is_none() && row.has_secret()).map(decrypt).collect()
    }
}
