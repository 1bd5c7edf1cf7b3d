//! The access keys that the names in a bucket policy refer to.
//!
//! A store resolves the names when the policy is set, so a later key with such a name would gain the old key's permissions. A
//! restore therefore compares policies by IDs, and writes a name only if the store confirms that it has the same ID.

use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize;
use serde_json::Value;
use trellis_s3api::object::import::REJECTED_PRINCIPAL;

use crate::error::Error;
use crate::principals;

/// An access key as the configuration in a snapshot declares it.
#[derive(Debug, Deserialize)]
pub struct ExportedKey {
    name: String,
    id: String,
    /// The bucket in whose namespace the name is.
    bucket: Option<String>,
}

/// The IDs of a policy's principals, by their names or IDs in the policy. A principal is absent if its ID is unknown.
#[derive(Default)]
pub(super) struct KeyNames(pub(super) BTreeMap<String, String>);

impl KeyNames {
    /// Resolves the principals of an exported policy as a store does. `roles` has the names of the roles by their IDs.
    pub(super) fn exported(
        policy: &Value,
        bucket: &str,
        keys: &[ExportedKey],
        roles: &BTreeMap<String, String>,
    ) -> KeyNames {
        let resolve = |principal: &String| {
            let named_in = |namespace: Option<&str>| {
                let is_match = |key: &&ExportedKey| key.name == *principal && key.bucket.as_deref() == namespace;
                keys.iter().filter(is_match).map(|key| &key.id).collect::<Vec<_>>()
            };
            let all_ids = keys.iter().map(|key| &key.id).chain(roles.keys());
            let by_id = all_ids.filter(|id| *id == principal).collect();
            let named_roles = roles.iter().filter(|(_, name)| *name == principal).map(|(id, _)| id);
            let global = named_in(None).into_iter().chain(named_roles).collect();
            let mut candidates = [by_id, named_in(Some(bucket)), global].into_iter();
            match candidates.find(|ids| !ids.is_empty())?.as_slice() {
                [id] => Some((principal.clone(), (*id).clone())),
                _ => None,
            }
        };
        KeyNames(principals::names(policy).iter().filter_map(resolve).collect())
    }

    /// Adds the principals whose IDs are still unknown.
    pub(super) fn or(self, mut other: KeyNames) -> KeyNames {
        other.0.extend(self.0);
        other
    }

    /// The policy with IDs instead of names.
    pub(super) fn resolve(&self, policy: Value) -> Value {
        principals::replace(policy, &self.0)
    }

    /// The principals of a resolved policy that may still be names.
    pub(super) fn unresolved(&self, policy: &Value) -> BTreeSet<String> {
        let mut principals = principals::names(policy);
        for id in self.0.values() {
            principals.remove(id);
        }
        principals
    }

    /// The names by their IDs, for the keys that the policy refers to by name.
    pub(super) fn by_id(&self) -> BTreeMap<String, String> {
        let named = self.0.iter().filter(|(principal, id)| principal != id);
        named.map(|(name, id)| (id.clone(), name.clone())).collect()
    }

    /// The IDs that the principals of a policy must resolve to, whether it has their names or their IDs.
    pub(super) fn expected_ids(&self) -> BTreeMap<String, String> {
        let ids = self.0.values().map(|id| (id.clone(), id.clone()));
        ids.chain(self.0.clone()).collect()
    }
}

/// The principal for which Trellis has rejected a policy.
pub(super) fn rejected_principal(error: &Error) -> Option<&str> {
    let [prefix, name] = REJECTED_PRINCIPAL;
    let (_, quoted) = error.rejection()?.message.strip_prefix(prefix)?.split_once(name)?;
    quoted.strip_prefix('"')?.strip_suffix('"')
}
