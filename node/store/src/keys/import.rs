//! Access keys whose ID and secret are chosen by the operator. A secret that a revoked node may know is rejected.

use trellis_cluster::{Swapped, Target};
use trellis_s3api::bucket::{AccessKey, Secret};
use trellis_s3api::error::StoreError;
use trellis_spec::register::Fetch;
use trellis_spec::row::{Address, Guard, Swap};

use super::{AccessKeys, ImportOutcome, KeyError, KeyRights, KeyRow, KeySummary, NewKey, Provenance};
use crate::common::support::CoordinatorExt;
use crate::{read_failed, write_failed};

impl AccessKeys {
    /// Creates an access key unless its ID was ever used, so that a configuration cannot recreate a deleted key.
    pub(crate) async fn import_key(&self, name: &str, new_key: &NewKey) -> Result<ImportOutcome, KeyError> {
        if self.is_key_id_used(&new_key.id).await? {
            return Ok(ImportOutcome::Known);
        }
        let generation = self.import_generation(new_key.id.as_str(), &new_key.secret).await?;
        let target = Target::of(Address::access_key(new_key.id.as_str()));
        let swap = Swap {
            guard: Guard::Absent,
            content: self.key_content(name, (new_key, generation), KeyRights::default(), Provenance::default()),
        };
        let swap_result = self
            .coordinator
            .swap_row(&target, self.coordinator.fresh_op(), swap, u64::MAX)
            .await;
        match swap_result.map_err(write_failed)? {
            Swapped::Written(_) => Ok(ImportOutcome::Created),
            Swapped::Refused(_) => Ok(ImportOutcome::Known),
        }
    }

    /// Whether an access key with this ID exists or was deleted.
    pub(crate) async fn is_key_id_used(&self, id: &AccessKey) -> Result<bool, StoreError> {
        let target = Target::of(Address::access_key(id.as_str()));
        let found = self
            .coordinator
            .read_row(&target, Fetch::Head)
            .await
            .map_err(read_failed)?;
        Ok(found.accepted.is_some())
    }

    /// Whether the key has this secret, even if it has expired. `None` if the key does not exist.
    pub(crate) async fn key_has_secret(&self, key: &NewKey) -> Result<Option<bool>, StoreError> {
        let target = Target::of(Address::access_key(key.id.as_str()));
        let found = self
            .coordinator
            .read_row(&target, Fetch::Head)
            .await
            .map_err(read_failed)?;
        let secret = |row: KeyRow| self.wrapping.unwrap(&row.key.id, &row.key.wrapped_secret);
        let row = found.live().and_then(KeyRow::read);
        Ok(row.map(|row| secret(row).as_ref() == Some(&key.secret.0)))
    }

    /// Replaces the secret of an access key with the given one.
    pub(crate) async fn import_secret(&self, id: &str, secret: &Secret) -> Result<KeySummary, KeyError> {
        let generation = self.import_generation(id, secret).await?;
        let wrapped = (self.wrapping).wrap_in(generation, &*self.coordinator.env.random, id, &secret.0);
        let replace = |row: &mut KeyRow| row.key.wrapped_secret = wrapped;
        self.change_key(id, replace, KeyError::Store).await
    }
}
