//! Plans the changes to an access key.

use trellis_admin::{ImportState, NewKeyName, NewKeyRights, check_key_name};
use trellis_store::{KeySummary, NewKey};

use super::file::WantedKey;
use super::plan::{CurrentState, Edit, PlanError, rejected};

/// `credentials` are the declared ID and secret, if there are any.
pub(super) fn plan(
    wanted: &WantedKey,
    credentials: Option<&NewKey>,
    present: &CurrentState,
) -> Result<Vec<Edit>, PlanError> {
    let is_invalid = |c: char| c.is_control() || c == '[' || c == ']';
    if wanted.name.trim().is_empty() || wanted.name.chars().any(is_invalid) {
        return Err(PlanError::KeyName);
    }
    check_key_name(&wanted.name).map_err(rejected)?;
    let Some(key) = existing(wanted, &present.keys)? else {
        let new = NewKeyName {
            name: wanted.name.clone(),
            creates_buckets: wanted.create_buckets.unwrap_or(true),
            operator: wanted.operator.unwrap_or(false),
        };
        return Ok(vec![match credentials.cloned() {
            Some(NewKey { id, secret }) => Edit::ImportKey(id.0, secret, new),
            None => Edit::CreateKey(new),
        }]);
    };
    let rights = NewKeyRights {
        creates_buckets: wanted.create_buckets.filter(|wanted| *wanted != key.creates_buckets),
        operator: wanted.operator.filter(|wanted| *wanted != key.operator),
    };
    let changes_rights = rights.creates_buckets.is_some() || rights.operator.is_some();
    let rights = changes_rights.then(|| Edit::ChangeKey(key.id.clone(), rights));
    let new_secret = credentials.filter(|_| present.imports.get(&key.id) == Some(&ImportState::OtherSecret));
    let secret = new_secret.map(|new| Edit::ImportSecret(key.id.clone(), new.secret.clone()));
    Ok(rights.into_iter().chain(secret).collect())
}

/// The existing key that a `[[key]]` describes.
fn existing<'k>(wanted: &WantedKey, keys: &'k [KeySummary]) -> Result<Option<&'k KeySummary>, PlanError> {
    let name = &wanted.name;
    let named: Vec<&KeySummary> = keys.iter().filter(|key| key.has_global_name(name)).collect();
    let Some(id) = &wanted.id else {
        return match named.as_slice() {
            [] | [_] => Ok(named.first().copied()),
            _ => Err(PlanError::SeveralKeys(name.clone())),
        };
    };
    match (keys.iter().find(|key| key.id == *id), named.first()) {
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
