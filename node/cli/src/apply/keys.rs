//! Plans the changes to an access key.

use trellis_admin::{ImportState, ImportedBucketKey, NewImportedKey, NewKeyName, NewKeyRights, check_key_name, routes};
use trellis_s3api::bucket::Secret;
use trellis_store::{KeySummary, NewKey};

use super::edit::Edit;
use super::inputs::random_secret;
use super::plan::{CurrentState, PlanError, rejected};
use crate::declared::DeclaredKey;

/// Returns the edits that make a key match its declaration. `credentials` are the declared ID and secret, if there are
/// any, and `user` is its resolved user.
pub(super) fn plan(
    declared: &DeclaredKey,
    user: Option<String>,
    credentials: Option<&NewKey>,
    current: &CurrentState,
) -> Result<Vec<Edit>, PlanError> {
    check(declared)?;
    let Some(key) = find_existing(declared, &current.keys)? else {
        return plan_creation(declared, user, credentials, current);
    };
    if key.user != user {
        let holder = key.user.as_ref().map_or_else(|| "no user".to_owned(), |id| format!("the user {id}"));
        return Err(rejected(format!(
            "key {}: the existing key belongs to {holder}, which cannot be changed; correct `user`, or choose another ID",
            key.id
        )));
    }
    let permissions = NewKeyRights {
        creates_buckets: declared.create_buckets.filter(|declared| *declared != key.creates_buckets),
        operator: declared.operator.filter(|declared| *declared != key.operator),
    };
    let changes_permissions = permissions.creates_buckets.is_some() || permissions.operator.is_some();
    let permissions = changes_permissions.then(|| change_permissions(&key.id, &permissions));
    let credentials = credentials.filter(|_| !declared.generate_secret);
    let new_secret = credentials.filter(|_| current.imports.get(&key.id) == Some(&ImportState::OtherSecret));
    let secret = match (key.has_secret, declared.has_secret) {
        (true, Some(false)) if key.qualified_name.is_some() || current.role_ids.contains(&key.id) => {
            return Err(rejected(format!("key {}: `has_secret = false` applies only to a user", declared.name)));
        }
        (true, Some(false)) => Some(Edit::DeleteSecret(key.id.clone())),
        (true, Some(true) | None) => new_secret.map(|new| Edit::ImportSecret(key.id.clone(), new.secret.clone())),
        (false, Some(true)) => {
            return Err(rejected(format!(
                "key {}: a user without a secret never gets one; remove `has_secret = true`, and add a [[key]] with `user`",
                declared.name
            )));
        }
        (false, Some(false) | None) => None,
    };
    Ok(permissions.into_iter().chain(secret).collect())
}

/// A message for each declared secret that is skipped, because it was deleted or a rotation has replaced it.
pub(super) fn skipped_secrets(current: &CurrentState) -> impl Iterator<Item = String> {
    current.imports.iter().filter_map(|(id, state)| {
        let reason = match current.keys.iter().find(|key| key.id == *id) {
            Some(key) if !key.has_secret => "its own secret was deleted; the user signs only with its other keys",
            _ if *state != ImportState::RotatedSecret => return None,
            Some(_) => "`trellis key rotate` has replaced it; the key keeps its present secret",
            None => "`trellis key rotate` has replaced it; the key gets a generated secret",
        };
        Some(format!("the secret for the key {id} is skipped, because {reason}"))
    })
}

fn check(declared: &DeclaredKey) -> Result<(), PlanError> {
    // The name becomes that of a profile in the file of secrets.
    let is_invalid = |c: char| c.is_control() || c == '[' || c == ']';
    if declared.stored_name.is_none() && (declared.name.trim().is_empty() || declared.name.chars().any(is_invalid)) {
        return Err(PlanError::KeyName);
    }
    check_key_name(declared.name_in_cluster()).map_err(rejected)?;
    let exceeds_child = [declared.create_buckets, declared.operator].contains(&Some(true)) || declared.rate.is_some();
    let problem = match (&declared.bucket, declared.independent) {
        (None, true) => "`independent` applies only with `bucket`",
        (Some(_), _) if declared.id.is_none() => "a key with `bucket` needs an `id`",
        (Some(_), _) if declared.has_secret == Some(false) => "a key with `bucket` needs a secret",
        (Some(_), false) if exceeds_child => {
            "a child key cannot create buckets, be an operator or have a rate limit; add `independent = true`"
        }
        _ => return Ok(()),
    };
    Err(rejected(format!("key {}: {problem}", declared.name)))
}

fn plan_creation(
    declared: &DeclaredKey,
    user: Option<String>,
    credentials: Option<&NewKey>,
    current: &CurrentState,
) -> Result<Vec<Edit>, PlanError> {
    let has_secret = declared.has_secret.unwrap_or(true);
    let request = NewKeyName {
        name: declared.name_in_cluster().clone(),
        creates_buckets: declared.create_buckets.unwrap_or(has_secret && !declared.has_holder()),
        operator: declared.operator.unwrap_or(false),
        has_secret,
        user,
    };
    if !has_secret {
        return Ok(vec![create_user(declared.id.clone(), request)]);
    }
    let Some(NewKey { id, secret }) = credentials.cloned() else {
        return Ok(vec![Edit::CreateKey(request)]);
    };
    let is_rotated = current.imports.get(&id.0) == Some(&ImportState::RotatedSecret);
    let secret = if is_rotated { Secret(random_secret().map_err(rejected)?) } else { secret };
    let save = (declared.generate_secret || is_rotated).then(|| Edit::SaveSecret(id.0.clone(), secret.clone()));
    let Some(bucket) = declared.bucket.clone() else {
        let line = match &request.user {
            Some(user) => format!("+ key {} of user {user}", id.0),
            None => format!("+ key {}, ID {}", request.name, id.0),
        };
        let import = Edit::call(line, routes::ImportKey, &NewImportedKey { id: id.0, secret: secret.0, key: request });
        return Ok([import].into_iter().chain(save).collect());
    };
    let permissions = NewKeyRights { creates_buckets: Some(request.creates_buckets), operator: Some(request.operator) };
    let permissions = (request.creates_buckets || request.operator).then(|| change_permissions(&id.0, &permissions));
    let line = format!("+ key {bucket}/{}, ID {}", request.name, id.0);
    let key =
        ImportedBucketKey { id: id.0, secret: secret.0, name: request.name, bucket, independent: declared.independent };
    let import = Edit::call(line, routes::ImportBucketKey, &key);
    Ok([import].into_iter().chain(save).chain(permissions).collect())
}

/// Creates a user without a secret.
fn create_user(id: Option<String>, key: NewKeyName) -> Edit {
    let Some(id) = id else {
        return Edit::call(format!("+ key {}, without a secret", key.name), routes::CreateKey, &key);
    };
    let line = format!("+ key {}, ID {id}, without a secret", key.name);
    Edit::call(line, routes::ImportKey, &NewImportedKey { id, secret: String::new(), key })
}

fn change_permissions(key: &str, permissions: &NewKeyRights) -> Edit {
    let describe = |name: &str, flag: Option<bool>| match flag {
        None => String::new(),
        Some(flag) => format!(", {name}: {}", if flag { "yes" } else { "no" }),
    };
    let creates_buckets = describe("creates buckets", permissions.creates_buckets);
    let line = format!("~ key {key}{creates_buckets}{}", describe("operator", permissions.operator));
    Edit::call(line, routes::SetKeyRights { key }, permissions)
}

/// The existing key with the declared ID, which must agree with the parts of the declaration that cannot be changed.
fn find_by_id<'k>(
    declared: &DeclaredKey,
    name: &str,
    keys: &'k [KeySummary],
) -> Result<Option<&'k KeySummary>, PlanError> {
    let Some(key) = keys.iter().find(|key| declared.id.as_ref() == Some(&key.id)) else {
        return Ok(None);
    };
    let full_name = declared.bucket.as_ref().map_or_else(|| name.to_owned(), |bucket| format!("{bucket}/{name}"));
    let existing_name = key.qualified_name.as_ref().unwrap_or(&key.name);
    let problem = if *existing_name != full_name {
        format!("has the name {existing_name:?}; use that name")
    } else if key.parent.is_some() != (declared.bucket.is_some() && !declared.independent) {
        format!("is {}; correct `independent`", if key.parent.is_some() { "a child" } else { "independent" })
    } else {
        return Ok(Some(key));
    };
    Err(rejected(format!("key {name}: the existing key with the ID {} {problem}, or choose another ID", key.id)))
}

/// The existing key that a `[[key]]` describes.
pub(super) fn find_existing<'k>(
    declared: &DeclaredKey,
    keys: &'k [KeySummary],
) -> Result<Option<&'k KeySummary>, PlanError> {
    if let Some(name) = &declared.stored_name {
        return find_by_id(declared, name, keys);
    }
    let name = &declared.name;
    let same_name: Vec<&KeySummary> = keys.iter().filter(|key| key.has_global_name(name)).collect();
    let Some(id) = &declared.id else {
        return match same_name.as_slice() {
            [] | [_] => Ok(same_name.first().copied()),
            _ => Err(PlanError::SeveralKeys(name.clone())),
        };
    };
    match (keys.iter().find(|key| key.id == *id), same_name.first()) {
        (Some(key), _) if key.has_global_name(name) => Ok(Some(key)),
        (Some(key), _) => Err(rejected(format!(
            "key {name}: the ID {id} belongs to the access key {:?}; use that name, or choose another ID",
            key.qualified_name.as_ref().unwrap_or(&key.name)
        ))),
        (None, Some(key)) => Err(rejected(format!(
            "key {name} already exists with the ID {}, which cannot be changed; use that ID, or choose another name",
            key.id
        ))),
        (None, None) => Ok(None),
    }
}
