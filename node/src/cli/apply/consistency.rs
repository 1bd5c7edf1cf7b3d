//! Plans the read modes and the content addressing of a bucket.

use trellis_admin::BucketSummary;
use trellis_s3api::settings::SettingsChange;
use trellis_s3api::settings::consistency::{Consistency, ContentAddressing};

use super::file::WantedBucket;
use super::inputs::DeclaredDocuments;

/// The content addressing that the bucket has after the run, or the reason why the file conflicts with it.
pub(super) fn content_addressing(
    wanted: &WantedBucket,
    documents: Option<&DeclaredDocuments>,
    now: Option<&BucketSummary>,
) -> Result<Option<ContentAddressing>, String> {
    let declared = (wanted.content_addressed == Some(true)).then_some(ContentAddressing {
        allow_delete: wanted.allow_delete == Some(true),
    });
    let addressing = now.map_or(declared, |now| now.content_addressing);
    let fixed = |setting: &str, value: bool| {
        format!("`{setting}` is {value} and cannot be changed after creation; remove it, or declare a new bucket")
    };
    if wanted.content_addressed == Some(addressing.is_none()) {
        return Err(fixed("content_addressed", addressing.is_some()));
    }
    let Some(addressing) = addressing else {
        return match wanted.allow_delete {
            Some(_) => Err("`allow_delete` applies only with `content_addressed = true`".to_owned()),
            None => Ok(None),
        };
    };
    if wanted.allow_delete == Some(!addressing.allow_delete) {
        return Err(fixed("allow_delete", addressing.allow_delete));
    }
    if [wanted.versioning, wanted.object_lock].contains(&Some(true)) {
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

/// The declared read modes, if they differ from the present ones. An omitted field has its default.
pub(super) fn plan(
    wanted: &WantedBucket,
    addressing: Option<ContentAddressing>,
    now: Option<&BucketSummary>,
) -> Result<Option<Consistency>, String> {
    let Some(declared) = wanted.consistency else {
        return Ok(None);
    };
    let initial = Consistency::initial(addressing.is_some());
    let consistency = Consistency {
        mode: declared.mode.unwrap_or(initial.mode),
        per_request: declared.per_request,
        max_stale_s: declared.max_stale.unwrap_or(initial.max_stale_s),
        offline_s: declared.offline.unwrap_or(initial.offline_s),
        offline_signed: declared.offline_signed,
    };
    consistency.check()?;
    let present = now.map_or(initial, |now| now.consistency);
    Ok((consistency != present).then_some(consistency))
}
