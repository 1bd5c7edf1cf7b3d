//! Plans the read modes of a bucket, which determine whether reads need a quorum, and its content addressing, which
//! requires every key to end in the hash of its object (`docs/use/read-modes.md`).

use trellis_admin::{BucketSummary, routes};
use trellis_s3api::settings::SettingsChange;
use trellis_s3api::settings::consistency::{Consistency, ContentAddressing};

use super::edit::Edit;
use super::inputs::DeclaredDocuments;
use crate::bucket::consistency::summary;
use crate::declared::DeclaredBucket;

/// The content addressing that the bucket has after the run, or the reason why the file conflicts with it.
pub(super) fn content_addressing(
    declared: &DeclaredBucket,
    documents: Option<&DeclaredDocuments>,
    existing: Option<&BucketSummary>,
) -> Result<Option<ContentAddressing>, String> {
    let declared_addressing = (declared.content_addressed == Some(true))
        .then_some(ContentAddressing { allow_delete: declared.allow_delete == Some(true) });
    let addressing = existing.map_or(declared_addressing, |existing| existing.content_addressing);
    let immutable_error = |setting: &str, value: bool| {
        format!(
            "`{setting}` is {value} and cannot be changed after creation; remove the setting, or declare a new bucket"
        )
    };
    if declared.content_addressed == Some(addressing.is_none()) {
        return Err(immutable_error("content_addressed", addressing.is_some()));
    }
    let Some(addressing) = addressing else {
        return match declared.allow_delete {
            Some(_) => Err("`allow_delete` applies only with `content_addressed = true`".to_owned()),
            None => Ok(None),
        };
    };
    if declared.allow_delete == Some(!addressing.allow_delete) {
        return Err(immutable_error("allow_delete", addressing.allow_delete));
    }
    if [declared.versioning, declared.object_lock].contains(&Some(true)) {
        return Err("a content-addressed bucket cannot have `versioning` or `object_lock`; remove them".to_owned());
    }
    let documents = documents.into_iter().flatten();
    let change: SettingsChange = documents
        .map(|(kind, document)| (kind.setting(), document.as_ref().map(|document| document.text.clone())))
        .collect();
    let settings = addressing.settings();
    let next = settings.changed(&change).ok_or("the documents are too large")?;
    settings.check_transition(&next).map_err(|error| error.to_string())?;
    Ok(Some(addressing))
}

/// Sets the declared read modes, if they differ from the current ones. An omitted field has its default.
pub(super) fn plan(
    declared: &DeclaredBucket,
    addressing: Option<ContentAddressing>,
    existing: Option<&BucketSummary>,
) -> Result<Option<Edit>, String> {
    let Some(declared_modes) = declared.consistency else {
        return Ok(None);
    };
    let initial = Consistency::initial(addressing.is_some());
    let consistency = Consistency {
        mode: declared_modes.mode.unwrap_or(initial.mode),
        per_request: declared_modes.per_request,
        max_stale_s: declared_modes.max_stale.unwrap_or(initial.max_stale_s),
        offline_s: declared_modes.offline.unwrap_or(initial.offline_s),
        offline_signed: declared_modes.offline_signed,
    };
    consistency.check()?;
    let current = existing.map_or(initial, |existing| existing.consistency);
    let bucket = &declared.name;
    let line = format!("~ bucket {bucket}: read mode {}", summary(&consistency));
    Ok((consistency != current).then(|| Edit::in_bucket(bucket, line, routes::SetConsistency { bucket }, &consistency)))
}
