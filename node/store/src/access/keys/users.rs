//! Users and their access keys.
//!
//! A *user* is the row of an independent key. Its *access keys* are further rows, which have only a secret, an expiry and
//! a disabled state, and which sign as the user. Permissions and buckets belong to the user, so a rotation changes neither.
//! An access key is *suspended* while its user does not exist, is disabled or has expired.
//!
//! The secret in the user's own row counts as one of its access keys, unless the row has [`NO_SECRET`](super::row::NO_SECRET).

use trellis_env::boxed;
use trellis_s3api::bucket::{AccessKey, Secret};
use trellis_s3api::error::StoreError;

use super::disabling::report;
use super::rotation::Cause;
use super::row::{KeyRow, RowKind};
use super::{
    AccessKeys, Arrival, ImportOutcome, KeyError, KeyReport, KeyRights, KeySummary, NewKey, Provenance, summary,
};
use crate::access::identity::Attachments;

/// As on AWS: one key is in use, and the other replaces it.
pub(super) const KEYS_PER_USER_MAX: usize = 2;

const NO_RIGHTS: KeyRights = KeyRights { creates_buckets: false, operator: false };

impl KeySummary {
    /// Fails if this is a user's access key. It is never the caller of a request, so a rule that named it would have no
    /// effect, even a `Deny`.
    pub fn require_principal(&self) -> Result<(), KeyError> {
        match self.user.clone() {
            Some(user) => Err(KeyError::BelongsToUser { id: self.id.clone(), user }),
            None => Ok(()),
        }
    }
}

impl KeyReport {
    /// Whether this key can have access keys.
    pub fn is_user(&self) -> bool {
        !self.role && self.key.parent.is_none() && self.key.qualified_name.is_none() && self.key.user.is_none()
    }
}

impl KeyRow {
    fn is_user(&self) -> bool {
        !self.is_unreadable() && report(self.clone()).is_user()
    }

    fn is_key_of(&self, user: &str) -> bool {
        self.attachments.user.as_deref() == Some(user)
    }

    /// The user of this access key, with the earlier of their expiries, which is 0 if the key is disabled. `None` if the
    /// user is missing or disabled.
    pub(super) fn principal_for(&self, user: Option<KeyRow>) -> Option<KeyRow> {
        let mut user = user.filter(|user| user.is_user() && !user.is_disabled())?;
        user.expires_ms = user.expires_ms.into_iter().chain(self.expires_ms).min();
        Some(user)
    }

    /// Checks that a change does not move a key to or from a user, and gives a user's access key no property of its own.
    pub(super) fn check_user_unchanged(&self, previous: &KeyRow) -> Result<(), KeyError> {
        let Some(user) = previous.attachments.user.as_ref().or(self.attachments.user.as_ref()) else {
            return Ok(());
        };
        let bare = Attachments { user: previous.attachments.user.clone(), ..Attachments::default() };
        if self.attachments == bare && !self.exceeds_child() && self.key.name.is_empty() {
            return Ok(());
        }
        Err(KeyError::BelongsToUser { id: self.key.id.clone(), user: user.clone() })
    }
}

impl AccessKeys {
    /// Creates a user without a secret and without permissions. Its name can select a folder through `aws:username`, so it
    /// must differ from all IDs and global names.
    #[boxed]
    pub async fn create_user(&self, name: &str, created_by: Option<String>) -> Result<KeySummary, KeyError> {
        let name_in_use = || KeyError::NameInUse(name.to_owned());
        if !self.namesakes(name).await?.is_empty() {
            return Err(name_in_use());
        }
        let id = self.create_without_secret(name, NO_RIGHTS, Provenance::global(created_by, None)).await?;
        // Of two concurrent creations, at least one finds the other here, and undoes its own.
        match <[KeyRow; 1]>::try_from(self.namesakes(name).await?) {
            Ok([row]) if row.key.id == id.0 => Ok(summary(row)),
            Ok(_) | Err(_) => self.delete_key(id.as_str()).await.and(Err(name_in_use())),
        }
    }

    /// The names in a bucket's namespace do not count, because its owner could otherwise reserve any name.
    async fn namesakes(&self, name: &str) -> Result<Vec<KeyRow>, StoreError> {
        let mut rows = self.key_rows().await?;
        rows.retain(|row| {
            let has_name = !row.provenance.is_namespaced && row.key.name.eq_ignore_ascii_case(name);
            has_name || row.key.id.eq_ignore_ascii_case(name)
        });
        Ok(rows)
    }

    /// Like [`Self::create_key`], for a user without a secret. Returns its ID.
    #[boxed]
    pub async fn create_without_secret(
        &self,
        name: &str,
        rights: KeyRights,
        provenance: Provenance,
    ) -> Result<AccessKey, KeyError> {
        Ok(self.create_row(name, rights, provenance, RowKind::User).await?.id)
    }

    /// Like [`Self::import_key`], for a user without a secret.
    #[boxed]
    pub async fn import_user(&self, id: &AccessKey, name: &str, rights: KeyRights) -> Result<ImportOutcome, KeyError> {
        self.import_without_secret(id, name, rights, RowKind::User).await
    }

    /// Creates an access key of the user with this ID.
    #[boxed]
    pub async fn create_user_key(
        &self,
        user: &str,
        created_by: Option<String>,
    ) -> Result<(KeySummary, Secret), KeyError> {
        let too_many = || KeyError::TooManyKeys(user.to_owned());
        if self.user_keys(user).await?.len() >= KEYS_PER_USER_MAX {
            return Err(too_many());
        }
        let provenance = Provenance::global(created_by, None);
        let NewKey { id, secret } =
            self.create_row("", NO_RIGHTS, provenance, RowKind::UserKey(user.to_owned())).await?;
        // The last of several concurrent creations finds all others here, and a creation finds the deletion of the user
        // unless that deletion finds the key. Until then, no client has the secret.
        let error = match self.user_keys(user).await {
            Ok(keys) if keys.len() > KEYS_PER_USER_MAX => too_many(),
            Ok(keys) => match keys.into_iter().find(|report| report.key.id == id.0) {
                Some(report) => return Ok((report.key, secret)),
                None => KeyError::NoSuchKey(id.0.clone()),
            },
            Err(error) => error,
        };
        // If the deletion fails too, the leftover key is harmless, because its secret is never shown.
        let _ = self.delete_row(id.as_str()).await;
        Err(error)
    }

    /// Like [`Self::import_key`], for an access key of the user with this ID. The number of keys is not limited, so that
    /// a restore succeeds even if an interrupted creation has left a third.
    #[boxed]
    pub async fn import_user_key(&self, user: &str, key: &NewKey, arrival: Arrival) -> Result<ImportOutcome, KeyError> {
        require_user(user, self.key_row(user).await?.as_ref())?;
        let kind = RowKind::UserKey(user.to_owned());
        let row = |generation| self.new_row("", (key, generation), NO_RIGHTS, Provenance::default()).with_kind(kind);
        self.import_with_secret(key, arrival, row).await
    }

    /// The access keys of the user with this ID: its own if it has a secret, and then the others, oldest first.
    #[boxed]
    pub async fn user_keys(&self, user: &str) -> Result<Vec<KeyReport>, KeyError> {
        let mut rows = self.key_rows().await?;
        require_user(user, rows.iter().find(|row| row.key.id == user))?;
        rows.retain(|row| row.is_key_of(user) || (row.key.id == user && row.has_secret()));
        rows.sort_by_key(|row| (row.key.id != user, row.key.created_ms));
        Ok(rows.into_iter().map(report).collect())
    }

    /// Deletes the secret in the row of the user with this ID, permanently. The user keeps everything else.
    #[boxed]
    pub async fn delete_own_secret(&self, user: &str) -> Result<KeySummary, KeyError> {
        require_user(user, self.key_row(user).await?.as_ref())?;
        // Version 0.6.0 ignores the mark, so the same write replaces the secret.
        let wrapped = self.wrapping.wrap(&*self.coordinator.env.random, user, &self.fresh_secret().0);
        let delete = |row: &mut KeyRow| {
            row.key.wrapped_secret = wrapped;
            row.mark_without_secret();
        };
        self.change_key_for(Cause::Rotation, user, delete, KeyError::Store).await
    }

    /// Deletes the access keys of a user that has been deleted.
    #[boxed]
    pub(super) async fn delete_user_keys(&self, user: &str) -> Result<(), KeyError> {
        let mut rows = self.key_rows().await?;
        rows.retain(|row| row.is_key_of(user));
        for row in rows {
            match self.delete_row(&row.key.id).await {
                Ok(()) | Err(KeyError::NoSuchKey(_)) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// The user of an access key, even if the key is suspended.
    #[boxed]
    pub(crate) async fn find_user(&self, key: &AccessKey) -> Result<Option<AccessKey>, StoreError> {
        Ok(match self.cached_key(key).await? {
            Some(cached) => cached.credential.user_key.map(|user_key| user_key.user.clone()),
            None => self.key_row(key.as_str()).await?.and_then(|row| row.attachments.user).map(AccessKey),
        })
    }
}

/// Checks that `row`, which was read for this ID, is that of a user.
fn require_user(id: &str, row: Option<&KeyRow>) -> Result<(), KeyError> {
    match row {
        Some(row) if row.is_user() => Ok(()),
        Some(_) => Err(KeyError::NotAUser(id.to_owned())),
        None => Err(KeyError::NoSuchKey(id.to_owned())),
    }
}
