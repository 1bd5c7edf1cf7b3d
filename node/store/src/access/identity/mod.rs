//! Identity policies, groups and roles.
//!
//! A policy and a group are each an entry. The row of a key or role names the ones that are attached to it. Rows and
//! entries are written separately, so an attachment can outlive its policy; every request of that key is then denied.

mod attachments;
pub(crate) mod labels;
pub(crate) mod resolver;
mod roles;

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;

use serde::{Deserialize, Serialize};
use trellis_cluster::identity_text;
use trellis_env::boxed;
use trellis_s3api::access::identity::IdentityPolicy;
use trellis_s3api::error::StoreError;
use trellis_spec::register::OpId;
use trellis_spec::row::Blob;

use crate::api::entries;
use crate::{ClusterStore, KeyError};
pub use attachments::Attachments;
pub use labels::{Holder, Labels, Tags, check_description};
pub use roles::Role;

/// The kind of the entries of policies, each of which holds its document.
const POLICIES: &str = "policy";
/// The kind of the entries of groups, each of which holds a [`Group`] as JSON.
const GROUPS: &str = "group";
/// The kind of the entries of OpenID Connect providers, which `trellis-identity` writes.
pub const PROVIDERS: &str = "provider";
/// The kind and the name of the entry that only raises the data format.
const FORMAT_MARKER: (&str, &str) = ("identity", "format");

/// The maximum length of the name of a policy or a group.
pub const NAME_MAX_BYTES: usize = 128;
/// The maximum number of policies of a key or a group, and of groups of a key.
pub const ATTACHED_MAX: usize = 64;
/// How often a change is tried while concurrent ones take effect first.
const ATTEMPTS_MAX: usize = 5;

/// A named list of policies.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
// A field of a later version could restrict the members, so it makes the group unreadable.
#[serde(deny_unknown_fields)]
pub struct Group {
    /// The names of the policies.
    pub policies: BTreeSet<String>,
}

/// The state that a write requires of a policy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Precondition {
    /// The write only creates the policy.
    Absent,
    /// The write only replaces the policy.
    Present,
    /// The write does either.
    Any,
}

/// Why a policy, a group, a role or an attachment could not be read or changed.
#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    /// The request names something that does not exist.
    #[error("{0}")]
    NotFound(String),
    /// The request would create something that exists. Nothing was changed.
    #[error("{0}")]
    Exists(String),
    /// The request is malformed, or exceeds a limit.
    #[error("{0}")]
    Invalid(String),
    /// The change contradicts the present state. Nothing was changed.
    #[error("{0}")]
    Conflict(String),
    /// The row of a key or role could not be changed.
    #[error(transparent)]
    Key(#[from] KeyError),
    /// The cluster operation failed.
    #[error(transparent)]
    Store(#[from] StoreError),
}

impl ClusterStore {
    /// Makes the cluster enter the data format of roles and sessions, so that no binary that ignores them can open its data.
    #[boxed]
    pub async fn enter_identity_format(&self) -> Result<(), StoreError> {
        let has_format = &self.access_keys.resolver.has_format;
        let (kind, name) = FORMAT_MARKER;
        if !has_format.load(Ordering::Relaxed) && entries::get(&self.coordinator, kind, name).await?.is_none() {
            entries::swap(&self.coordinator, kind, name, None, Some(identity_text(&[]))).await?;
        }
        has_format.store(true, Ordering::Relaxed);
        Ok(())
    }

    /// The name and the document of every policy, ordered by name.
    #[boxed]
    pub async fn policies(&self) -> Result<Vec<(String, String)>, StoreError> {
        let stored = entries::list(&self.coordinator, POLICIES).await?;
        Ok(stored.into_iter().map(|(name, text)| (name, document(&text))).collect())
    }

    /// The document of a policy, if it exists.
    #[boxed]
    pub async fn policy(&self, name: &str) -> Result<Option<String>, StoreError> {
        let stored = entries::get(&self.coordinator, POLICIES, name).await?;
        Ok(stored.map(|entry| document(&entry.text)))
    }

    /// Creates or replaces a policy, and returns its warnings. Other nodes apply it within
    /// `limits.metadata_cache_ttl_ms`.
    pub async fn put_policy(&self, name: &str, text: &str) -> Result<Vec<String>, IdentityError> {
        self.put_policy_if(Precondition::Any, name, text).await
    }

    /// Like [`Self::put_policy`], with a precondition that is checked atomically.
    #[boxed]
    pub async fn put_policy_if(
        &self,
        precondition: Precondition,
        name: &str,
        text: &str,
    ) -> Result<Vec<String>, IdentityError> {
        check_name("policy", name)?;
        let text = text.strip_prefix('\u{feff}').unwrap_or(text);
        let policy = IdentityPolicy::parse(text).map_err(|error| IdentityError::Invalid(error.0))?;
        for _ in 0..ATTEMPTS_MAX {
            let expected_op = entries::get(&self.coordinator, POLICIES, name).await?.map(|entry| entry.written_by);
            match (expected_op, precondition) {
                (Some(_), Precondition::Absent) => return Err(IdentityError::exists("policy", name)),
                (None, Precondition::Present) => return Err(IdentityError::not_found("policy", name)),
                (None, _) => self.remove_stale_labels(&Holder::Policy(name.to_owned())).await?,
                (Some(_), _) => {}
            }
            if self.swap_entry(POLICIES, name, expected_op, Some(Blob::from(text.as_bytes()))).await? {
                return Ok(policy.warnings().to_vec());
            }
        }
        Err(concurrent_change("policy", name))
    }

    /// Deletes a policy that is not attached to any key, role or group.
    #[boxed]
    pub async fn delete_policy(&self, name: &str) -> Result<(), IdentityError> {
        self.require_entry(POLICIES, name).await?;
        let mut keys = self.all_attachments().await?;
        let mut groups = self.groups().await?;
        keys.retain(|(_, attachments)| attachments.policies.contains(name));
        groups.retain(|(_, group)| group.policies.contains(name));
        let keys = keys.iter().map(|(id, _)| format!("--key {id}"));
        let users: Vec<String> = keys.chain(groups.iter().map(|(group, _)| format!("--group {group}"))).collect();
        if let Some(first) = users.first() {
            return Err(IdentityError::Conflict(format!(
                "the policy {name} is still attached ({} in total); detach it first, such as with `trellis policy detach \
                 {name} {first}`",
                users.len()
            )));
        }
        self.delete_entry(POLICIES, name).await?;
        self.remove_labels_after(&Holder::Policy(name.to_owned())).await;
        Ok(())
    }

    /// All groups, ordered by name. One that this version cannot read is listed without policies.
    #[boxed]
    pub async fn groups(&self) -> Result<Vec<(String, Group)>, StoreError> {
        let stored = entries::list(&self.coordinator, GROUPS).await?;
        let parse = |(name, text): (String, Blob)| (name, serde_json::from_slice(&text).unwrap_or_default());
        Ok(stored.into_iter().map(parse).collect())
    }

    /// Creates or replaces a group. Its policies must exist.
    pub async fn put_group(&self, name: &str, group: &Group) -> Result<(), IdentityError> {
        let replace = |_: Option<Group>| Ok(group.clone());
        self.change_group(name, &replace).await.map(drop)
    }

    /// Creates or changes a group atomically. `change` receives `None` if the group does not exist.
    #[boxed]
    pub async fn change_group<'a>(
        &'a self,
        name: &'a str,
        change: &'a (dyn Fn(Option<Group>) -> Result<Group, IdentityError> + Sync),
    ) -> Result<Group, IdentityError> {
        check_name("group", name)?;
        for _ in 0..ATTEMPTS_MAX {
            let stored = entries::get(&self.coordinator, GROUPS, name).await?;
            let current = stored.as_ref().map(|entry| serde_json::from_slice::<Group>(&entry.text));
            let current = current.transpose().map_err(|_| {
                IdentityError::Conflict(format!("a newer version wrote the group {name}; upgrade this node"))
            })?;
            let group = change(current.clone())?;
            self.require_added(POLICIES, &current.unwrap_or_default().policies, &group.policies).await?;
            let json = serde_json::to_vec(&group).expect("all of its keys are strings");
            let expected_op = stored.map(|entry| entry.written_by);
            if self.swap_entry(GROUPS, name, expected_op, Some(Blob::from(&json[..]))).await? {
                return Ok(group);
            }
        }
        Err(concurrent_change("group", name))
    }

    /// Deletes a group without members.
    #[boxed]
    pub async fn delete_group(&self, name: &str) -> Result<(), IdentityError> {
        self.require_entry(GROUPS, name).await?;
        let mut members = self.all_attachments().await?;
        members.retain(|(_, attachments)| attachments.groups.contains(name));
        if let Some((first, _)) = members.first() {
            return Err(IdentityError::Conflict(format!(
                "the group {name} still has members ({} in total); remove them first, such as with `trellis group remove \
                 {name} {first}`",
                members.len()
            )));
        }
        self.delete_entry(GROUPS, name).await
    }

    async fn delete_entry(&self, kind: &str, name: &str) -> Result<(), IdentityError> {
        for _ in 0..ATTEMPTS_MAX {
            let expected_op = entries::get(&self.coordinator, kind, name).await?.map(|entry| entry.written_by);
            if self.swap_entry(kind, name, expected_op, None).await? {
                return Ok(());
            }
        }
        Err(concurrent_change(kind, name))
    }

    /// Like [`entries::swap`], for a policy or a group.
    async fn swap_entry(
        &self,
        kind: &str,
        name: &str,
        expected_op: Option<OpId>,
        text: Option<Blob>,
    ) -> Result<bool, StoreError> {
        let result = entries::swap(&self.coordinator, kind, name, expected_op, text).await;
        // The caches are cleared even after a failure, because the change may have taken effect.
        self.access_keys.evict_policies();
        result
    }

    /// Checks that the policies or groups in `after` are few enough, and that those which are not in `before` exist.
    async fn require_added(
        &self,
        kind: &str,
        before: &BTreeSet<String>,
        after: &BTreeSet<String>,
    ) -> Result<(), IdentityError> {
        if after.len() > ATTACHED_MAX {
            return Err(IdentityError::Invalid(format!(
                "the {kind} list has {} entries, but the limit is {ATTACHED_MAX}; merge some of them",
                after.len()
            )));
        }
        for name in after.difference(before) {
            self.require_entry(kind, name).await?;
        }
        Ok(())
    }

    async fn require_entry(&self, kind: &str, name: &str) -> Result<(), IdentityError> {
        check_name(kind, name)?;
        let entry = entries::get(&self.coordinator, kind, name).await?;
        entry.map(drop).ok_or_else(|| IdentityError::not_found(kind, name))
    }
}

impl IdentityError {
    /// The error for a missing policy or group. `kind` is also the command that manages it.
    pub fn not_found(kind: &str, name: &str) -> IdentityError {
        IdentityError::NotFound(format!(
            "there is no {kind} {name}; run `trellis {kind} list` to see the existing ones"
        ))
    }

    /// The error for a policy or group whose name is in use.
    pub fn exists(kind: &str, name: &str) -> IdentityError {
        IdentityError::Exists(format!("a {kind} named {name} already exists; choose another name"))
    }
}

/// Validates the name of a policy or a group.
pub fn check_name(kind: &str, name: &str) -> Result<(), IdentityError> {
    let has_invalid_character = name.chars().any(|character| character.is_control() || character == '/');
    // URLs cannot carry a path segment that consists of dots.
    if (1..=NAME_MAX_BYTES).contains(&name.len()) && !has_invalid_character && !matches!(name, "." | "..") {
        return Ok(());
    }
    Err(IdentityError::Invalid(format!(
        "a {kind} name must have 1 to {NAME_MAX_BYTES} bytes, and no slash or control character"
    )))
}

fn document(text: &Blob) -> String {
    String::from_utf8_lossy(text).into_owned()
}

fn concurrent_change(kind: &str, name: &str) -> IdentityError {
    IdentityError::Conflict(format!(
        "the {kind} {name} was modified concurrently, so nothing was changed; retry the command"
    ))
}
