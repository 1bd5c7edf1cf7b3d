//! Checks the access keys of users. Such a key signs as its user, and has no name and no permissions of its own.

use std::collections::BTreeSet;

use super::keys::find_existing;
use super::plan::{CurrentState, PlanError, rejected};
use crate::declared::{DeclaredKey, DeclaredState};

/// The ID of the key's user, or its name if the plan creates it without a declared ID. `None` if the key has no user.
pub(super) fn resolve(
    key: &DeclaredKey,
    declared: &DeclaredState,
    current: &CurrentState,
) -> Result<Option<String>, PlanError> {
    let Some(reference) = &key.user else {
        return Ok(None);
    };
    let invalid = |problem: &str| rejected(format!("key {}: {problem}", key.name));
    // It would match a key without a name, which can be an operator.
    if reference.is_empty() {
        return Err(invalid("`user` is empty"));
    }
    if key.id.is_none() {
        return Err(invalid("a key with `user` needs an `id`"));
    }
    if exceeds_user_key(key) {
        return Err(invalid(
            "a key with `user` can have only an ID, a secret, `expires`, `disabled` and `tags`; declare the other \
             fields for the user",
        ));
    }
    let not_a_user = || invalid(&format!("{reference} is a role or the key of a bucket, not a user"));
    let existing = match declared.find_key(reference) {
        Some(user) if user.is_role || user.bucket.is_some() => return Err(not_a_user()),
        Some(user) => match find_existing(user, &current.keys)? {
            Some(existing) => existing,
            None => return Ok(Some(user.id.as_ref().unwrap_or(&user.name).clone())),
        },
        None => match trellis_admin::matching_keys(&current.keys, reference, None)[..] {
            [existing] => existing,
            [] => {
                let advice = "add a [[key]] for it, or correct the name";
                return Err(invalid(&format!("the user {reference} does not exist; {advice}")));
            }
            _ => return Err(PlanError::SeveralKeys(reference.clone())),
        },
    };
    if current.role_ids.contains(&existing.id) || existing.qualified_name.is_some() {
        return Err(not_a_user());
    }
    Ok(Some(existing.id.clone()))
}

fn exceeds_user_key(key: &DeclaredKey) -> bool {
    !key.name_in_cluster().is_empty()
        || key.has_secret == Some(false)
        || key.bucket.is_some()
        || key.rate.is_some()
        || key.create_buckets.is_some()
        || key.operator.is_some()
        || key.policies.is_some()
        || key.groups.is_some()
        || key.inline.is_some()
        || key.inherits_from.is_some()
        || key.limit.is_some()
}

/// Rejects a user's access key among the `references` of a file. A permission or a `Deny` for it would have no effect.
pub(super) fn check_references(
    references: &BTreeSet<String>,
    declared: &DeclaredState,
    current: &CurrentState,
) -> Result<(), PlanError> {
    let in_file = declared.key.iter().filter_map(|key| key.id.as_ref().zip(key.user.as_ref()));
    let in_cluster = current.keys.iter().filter_map(|key| Some((&key.id, key.user.as_ref()?)));
    in_file.chain(in_cluster).find(|(id, _)| references.contains(*id)).map_or(Ok(()), |(id, user)| {
        Err(rejected(format!(
            "the file refers to {id}, which is an access key of the user {user}; name the user instead"
        )))
    })
}
