//! Resolves references to access keys: an ID, a global name, `BUCKET/NAME`, or a name in the namespace of a bucket.

use serde::{Deserialize, Serialize};
use trellis_store::{KeyError, KeySummary};

use super::import::check_key_id;
use super::keys::check_key_name;
use crate::context::AdminContext;
use crate::error::AdminError;

/// A request to rename an access key.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct KeyRename {
    /// The new name.
    pub name: String,
}

/// Renames a key for `trellis backup restore`. Only the socket may do so, because a condition of a `Deny` can have the name.
pub(crate) async fn rename(
    context: &AdminContext,
    id_or_name: &str,
    KeyRename { name }: KeyRename,
) -> Result<KeySummary, AdminError> {
    check_key_name(&name)?;
    let keys = context.access_keys().list_key_reports().await?;
    let keys: Vec<KeySummary> = (keys.into_iter()).filter_map(|report| (!report.role).then_some(report.key)).collect();
    let key = find(&keys, id_or_name, None)?;
    Ok(context.access_keys().rename_key(&key.id, name).await?)
}

/// The ID of the one key that `id_or_name` refers to. Only a name requires a listing of all keys.
pub(crate) async fn resolve_id(context: &AdminContext, id_or_name: &str) -> Result<String, AdminError> {
    if check_key_id(id_or_name).is_ok() && context.access_keys().exists(id_or_name).await? {
        return Ok(id_or_name.to_owned());
    }
    let keys = context.access_keys().list_keys().await?;
    Ok(find(&keys, id_or_name, None)?.id.clone())
}

/// The keys that `id_or_name` refers to. `bucket_id` is the bucket that the request is about, if there is one.
///
/// A global name takes precedence, so that a bucket owner cannot divert an operator's command by choosing the same name.
pub fn matching_keys<'k>(keys: &'k [KeySummary], id_or_name: &str, bucket_id: Option<&str>) -> Vec<&'k KeySummary> {
    let rules: [&dyn Fn(&KeySummary) -> bool; 4] = [
        &|key| key.id == id_or_name,
        &|key| key.has_global_name(id_or_name),
        &|key| key.qualified_name.as_deref() == Some(id_or_name),
        &|key| bucket_id.is_some_and(|id| key.has_name_in(id, id_or_name)),
    ];
    let mut matches = rules.iter().map(|rule| keys.iter().filter(|key| rule(key)).collect::<Vec<_>>());
    let found = matches.find(|found| !found.is_empty() && !id_or_name.is_empty());
    found.unwrap_or_default()
}

/// The one key that `id_or_name` refers to.
pub(crate) fn find<'k>(
    keys: &'k [KeySummary],
    id_or_name: &str,
    bucket_id: Option<&str>,
) -> Result<&'k KeySummary, AdminError> {
    match matching_keys(keys, id_or_name, bucket_id).as_slice() {
        [key] => Ok(key),
        [] => Err(KeyError::NoSuchKey(id_or_name.to_owned()).into()),
        several => {
            let ids: Vec<&str> = several.iter().map(|key| key.id.as_str()).collect();
            let message =
                format!("several access keys are named {id_or_name}: {}; use one of these IDs", ids.join(", "));
            Err(AdminError::conflict(message))
        }
    }
}

/// Like [`find`], but the keys that were created for the bucket take precedence over global names, as the bucket's
/// owner expects.
pub(crate) fn find_for_owner<'k>(
    keys: &'k [KeySummary],
    id_or_name: &str,
    bucket_id: &str,
) -> Result<&'k KeySummary, AdminError> {
    let mut bucket_keys = keys.iter().filter(|key| key.has_name_in(bucket_id, id_or_name));
    match (bucket_keys.next(), bucket_keys.next()) {
        (Some(key), None) if !id_or_name.is_empty() && keys.iter().all(|other| other.id != id_or_name) => Ok(key),
        _ => find(keys, id_or_name, Some(bucket_id)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(id: &str, name: &str) -> KeySummary {
        KeySummary { id: id.to_owned(), name: name.to_owned(), ..KeySummary::default() }
    }

    fn in_photos(id: &str, name: &str) -> KeySummary {
        KeySummary { bucket_id: Some("01".to_owned()), qualified_name: Some(format!("photos/{name}")), ..key(id, name) }
    }

    fn id(found: Result<&KeySummary, AdminError>) -> Result<&str, u16> {
        found.map(|key| key.id.as_str()).map_err(|error| error.status)
    }

    #[test]
    fn key_is_found_by_id_or_unique_name() {
        let keys = [key("A", "anna"), key("B", "twice"), key("C", "twice"), key("D", ""), key("anna", "other")];
        let resolve = |id_or_name| id(find(&keys, id_or_name, None));
        assert_eq!(resolve("A"), Ok("A"));
        assert_eq!(resolve("anna"), Ok("anna"));
        assert_eq!(resolve("other"), Ok("anna"));
        assert_eq!(resolve("twice"), Err(409));
        assert_eq!(resolve(""), Err(404));
        assert_eq!(resolve("nobody"), Err(404));
    }

    #[test]
    fn name_in_a_bucket_namespace_never_shadows_a_global_name() {
        let keys = [key("A", "anna"), in_photos("B", "anna"), in_photos("C", "app"), in_photos("D", "A")];
        assert_eq!(id(find(&keys, "anna", None)), Ok("A"));
        assert_eq!(id(find(&keys, "anna", Some("01"))), Ok("A"));
        assert_eq!(id(find(&keys, "photos/anna", None)), Ok("B"));
        assert_eq!(id(find(&keys, "app", None)), Err(404));
        assert_eq!(id(find(&keys, "app", Some("02"))), Err(404));
        assert_eq!(id(find(&keys, "app", Some("01"))), Ok("C"));
        assert_eq!(id(find_for_owner(&keys, "anna", "01")), Ok("B"));
        assert_eq!(id(find_for_owner(&keys, "A", "01")), Ok("A"));
    }
}
