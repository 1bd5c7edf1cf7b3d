//! Roles. A role is stored as an access key whose secret is never shown and verifies no signature; only its sessions
//! can use it. Grants, ownership, rate limits and policies work as for any key.

use serde_json::Value;
use trellis_env::boxed;
use trellis_s3api::bucket::AccessKey;
use trellis_s3api::error::StoreError;
use trellis_spec::row::Blob;

use super::{Attachments, IdentityError, check_name, concurrent_change};
use crate::access::keys::row::{DESCRIPTION, KeyRow, RowKind};
use crate::access::keys::{stored_rights, summary};
use crate::{ClusterStore, ImportOutcome, KeyError, KeyRights, KeySummary, Provenance};

/// A role, without its secret.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Role {
    /// The properties that a role shares with access keys.
    pub key: KeySummary,
    /// Its policies and groups.
    pub attachments: Attachments,
    /// Who may assume the role, and for how long. The store does not interpret it.
    pub data: Value,
    /// Free text, which can be empty.
    pub description: String,
}

impl Role {
    fn from_row(row: KeyRow) -> Option<Role> {
        let description = row.fields.get(&DESCRIPTION);
        Some(Role {
            description: description.map_or_else(String::new, |text| String::from_utf8_lossy(text).into_owned()),
            data: row.role.clone()?,
            attachments: row.attachments.clone(),
            key: summary(row),
        })
    }
}

impl ClusterStore {
    /// Creates a role with its policies, in one write. No other role may have its name. The role gets `id` if that is
    /// given, which must never have been used.
    #[boxed]
    pub async fn create_role(
        &self,
        id: Option<AccessKey>,
        name: &str,
        rights: KeyRights,
        attachments: Attachments,
        data: Value,
    ) -> Result<Role, IdentityError> {
        check_name("role", name)?;
        self.check_attachments(&Attachments::default(), &attachments).await?;
        let conflict = |problem: &str| IdentityError::Conflict(format!("a role named {name} {problem}"));
        if self.role_named(name).await?.is_some() {
            return Err(conflict("already exists; choose another name"));
        }
        let keys = &self.access_keys;
        let role = RowKind::Role(data, attachments);
        let id = match id {
            None => keys.create_row(name, rights, Provenance::default(), role).await?.id,
            Some(id) if keys.import_without_secret(&id, name, rights, role).await? == ImportOutcome::Created => id,
            Some(id) => {
                let problem = format!("cannot have the ID {}, which has been used before", id.as_str());
                return Err(conflict(&problem));
            }
        };
        // Of two concurrent creations, at least one finds the other here, and undoes its own.
        let mut namesakes = self.roles().await?;
        namesakes.retain(|role| role.key.name == name);
        if let Ok([role]) = <[Role; 1]>::try_from(namesakes) {
            return Ok(role);
        }
        keys.delete_key(id.as_str()).await?;
        Err(conflict("was being created concurrently; check with `trellis role list`, and retry"))
    }

    /// All roles, read from a quorum and ordered by name.
    #[boxed]
    pub async fn roles(&self) -> Result<Vec<Role>, StoreError> {
        let rows = self.access_keys.key_rows().await?;
        let mut roles: Vec<Role> = rows.into_iter().filter_map(Role::from_row).collect();
        roles.sort_by(|first, second| {
            (&first.key.name, first.key.created_ms).cmp(&(&second.key.name, second.key.created_ms))
        });
        Ok(roles)
    }

    /// The role with this name. If an interrupted creation has left two, it is the older one.
    pub async fn role_named(&self, name: &str) -> Result<Option<Role>, StoreError> {
        Ok(self.roles().await?.into_iter().find(|role| role.key.name == name))
    }

    /// The role with this ID, read from a quorum.
    #[boxed]
    pub async fn role_with_id(&self, id: &str) -> Result<Option<Role>, StoreError> {
        Ok(self.access_keys.key_row(id).await?.and_then(Role::from_row))
    }

    /// Changes a role in one write. `change` can modify its data, description, policies and groups, and the flags
    /// `creates_buckets` and `operator`.
    #[boxed]
    pub async fn change_role<'a>(
        &'a self,
        id: &'a str,
        change: &'a (dyn Fn(&mut Role) + Sync),
    ) -> Result<Role, IdentityError> {
        let previous = self.existing_row(id).await?;
        let mut role = Role::from_row(previous.clone()).ok_or_else(|| IdentityError::not_found("role", id))?;
        change(&mut role);
        self.check_attachments(&previous.attachments, &role.attachments).await?;
        let mut is_current = false;
        let replace = |row: &mut KeyRow| {
            is_current = *row == previous;
            if is_current {
                (row.role, row.attachments) = (Some(role.data.clone()), role.attachments.clone());
                (row.key.rights, row.is_operator) = (stored_rights(role.key.creates_buckets), role.key.operator);
                match role.description.as_bytes() {
                    [] => row.fields.remove(&DESCRIPTION),
                    text => row.fields.insert(DESCRIPTION, Blob::from(text)),
                };
            }
        };
        self.access_keys.change_key(id, replace, KeyError::Store).await?;
        is_current.then_some(role).ok_or_else(|| concurrent_change("role", id))
    }
}
