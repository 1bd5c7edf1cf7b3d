//! The policies and groups in the row of an access key or role.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use trellis_env::boxed;
use trellis_s3api::access::identity::IdentityPolicy;
use trellis_s3api::error::StoreError;

use super::{ATTEMPTS_MAX, GROUPS, IdentityError, POLICIES, check_name, concurrent_change};
use crate::access::keys::row::KeyRow;
use crate::access::keys::summary;
use crate::{ClusterStore, KeyError};

/// The maximum total size of the inline policies of a key, including their names.
const INLINE_MAX_BYTES: usize = 20 << 10;

/// The policies that apply to an access key or role.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
// A field of a later version could restrict the key, so it makes the row unreadable.
#[serde(default, deny_unknown_fields)]
pub struct Attachments {
    /// The names of the attached policies.
    pub policies: BTreeSet<String>,
    /// The names of the groups that the key is a member of.
    pub groups: BTreeSet<String>,
    /// The documents of the policies that belong to this key alone, by name.
    pub inline: BTreeMap<String, String>,
    /// The ID of the key whose policies also apply to this one. This key is suspended while that one cannot be used.
    pub inherits_from: Option<String>,
    /// The document of a policy that must also allow each request, and that allows nothing by itself.
    pub limit: Option<String>,
    /// The ID of the user as which this access key signs. It never changes, and all other members are then empty.
    // Version 0.6.0 rejects every key whose row has this member, even if it is null.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
}

impl Attachments {
    /// Whether no policy applies.
    pub fn is_empty(&self) -> bool {
        *self == Attachments::default()
    }

    /// Checks the documents that are not in `previous`.
    fn check_documents(&self, previous: &Attachments) -> Result<(), IdentityError> {
        let bytes: usize = self.inline.iter().map(|(name, text)| name.len() + text.len()).sum();
        if bytes > INLINE_MAX_BYTES {
            return Err(IdentityError::Invalid(format!(
                "the inline policies have {bytes} bytes, but the limit is {INLINE_MAX_BYTES}; use `trellis policy set`"
            )));
        }
        let parse = |text: &str| IdentityPolicy::parse(text).map_err(|error| IdentityError::Invalid(error.0));
        for (name, text) in &self.inline {
            if previous.inline.get(name) != Some(text) {
                check_name("policy", name)?;
                parse(text)?;
            }
        }
        let new_limit = self.limit.as_deref().filter(|_| self.limit != previous.limit);
        new_limit.map(parse).transpose().map(drop)
    }
}

impl ClusterStore {
    /// The policies of a key or role, read from a quorum.
    #[boxed]
    pub async fn attachments(&self, id: &str) -> Result<Attachments, IdentityError> {
        Ok(self.existing_row(id).await?.attachments)
    }

    /// The ID and the policies of every key and role that has any.
    #[boxed]
    pub async fn all_attachments(&self) -> Result<Vec<(String, Attachments)>, StoreError> {
        let rows = self.access_keys.key_rows().await?.into_iter();
        let attached = rows.filter(|row| !row.attachments.is_empty());
        Ok(attached.map(|row| (row.key.id, row.attachments)).collect())
    }

    /// Changes the policies of a key or role atomically. Other nodes apply them within their cache period. After
    /// a failure, the call can be repeated.
    #[boxed]
    pub async fn change_attachments<'a>(
        &'a self,
        id: &'a str,
        change: &'a (dyn Fn(&mut Attachments) + Sync),
    ) -> Result<Attachments, IdentityError> {
        for _ in 0..ATTEMPTS_MAX {
            let row = self.existing_row(id).await?;
            let mut attachments = row.attachments.clone();
            change(&mut attachments);
            if attachments == row.attachments || self.replace_attachments(&row, &attachments).await? {
                self.access_keys.hide_children(id).await?;
                return Ok(attachments);
            }
        }
        Err(concurrent_change("access key", id))
    }

    /// Validates and stores new attachments. Returns false if those in `row` are outdated.
    async fn replace_attachments(&self, row: &KeyRow, attachments: &Attachments) -> Result<bool, IdentityError> {
        let previous = &row.attachments;
        self.check_attachments(previous, attachments).await?;
        if let Some(parent) = &attachments.inherits_from
            && attachments.inherits_from != previous.inherits_from
        {
            self.check_inheritance(row, parent).await?;
        }
        let mut is_current = false;
        let replace = |current: &mut KeyRow| {
            is_current = current.attachments == *previous;
            if is_current {
                current.attachments = attachments.clone();
            }
        };
        let result = self.access_keys.change_key(&row.key.id, replace, KeyError::Store).await;
        match result {
            Ok(_) => Ok(is_current),
            Err(KeyError::RenewedMeanwhile(_)) => Ok(false),
            Err(error) => Err(error.into()),
        }
    }

    /// Checks the documents, policies and groups that are not in `previous`.
    pub(super) async fn check_attachments(
        &self,
        previous: &Attachments,
        attachments: &Attachments,
    ) -> Result<(), IdentityError> {
        attachments.check_documents(previous)?;
        self.require_added(POLICIES, &previous.policies, &attachments.policies).await?;
        self.require_added(GROUPS, &previous.groups, &attachments.groups).await
    }

    /// Checks that `row` can inherit from the key `parent`. Inheritance has only one level.
    async fn check_inheritance(&self, row: &KeyRow, parent: &str) -> Result<(), IdentityError> {
        let id = &row.key.id;
        let is_heir = |(_, other): &(String, Attachments)| other.inherits_from.as_ref() == Some(id);
        let source = self.existing_row(parent).await?;
        summary(source.clone()).require_principal()?;
        let problem = if id == parent {
            "they are the same key"
        } else if row.role.is_some() || row.provenance.parent.is_some() {
            "the first is a role or a child key"
        } else if !source.can_be_inherited() {
            "the second is a role or a child key, or inherits from another key"
        } else if self.all_attachments().await?.iter().any(is_heir) {
            "other keys inherit from the first"
        } else {
            return Ok(());
        };
        Err(IdentityError::Conflict(format!(
            "the access key {id} cannot inherit from {parent}, because {problem}; put both into a group instead"
        )))
    }

    pub(super) async fn existing_row(&self, id: &str) -> Result<KeyRow, IdentityError> {
        let row = self.access_keys.key_row(id).await?;
        let row = row.ok_or_else(|| KeyError::NoSuchKey(id.to_owned()))?;
        if row.is_unreadable() {
            let message = format!("a newer version wrote the access key {id}; upgrade this node");
            return Err(IdentityError::Conflict(message));
        }
        Ok(row)
    }
}
