//! Changes of settings that cannot be changed yet. Those that ask for what is so already succeed, as on S3: programs send
//! them unasked. Nothing is stored, so the answer must be true without it.

use hyper::StatusCode;
use s3s::dto;

use crate::http::answer::Answer;
use crate::http::fault::{Code, Fault};
use crate::http::xml;
use crate::routing::operation::Operation;
use crate::s3::call::Call;
use crate::s3::door::Door;
use crate::s3::ops::action;
use crate::s3::ops::read::check_version;
use crate::store::ObjectStore;

pub(crate) async fn answer<S: ObjectStore>(
    door: &Door<S>,
    operation: &'static Operation,
    call: Call,
) -> Result<Answer, Fault> {
    let bucket = call.bucket(door, action(operation)).await?;
    if let Some(key) = call.target.key() {
        check_version(&call)?;
        door.store.head_object(&bucket, key).await?;
    }
    if operation.method == "DELETE" {
        return Ok(Answer::empty(StatusCode::NO_CONTENT));
    }
    let document = call.body.document(&call.headers, door.config.xml_max_bytes).await?;
    if !is_so(operation.name, &document)? {
        let what = format!("A {} that changes something", operation.name);
        return Err(Fault::not_implemented(&what));
    }
    Ok(Answer::empty(match operation.name {
        "PutBucketTagging" => StatusCode::NO_CONTENT,
        _ => StatusCode::OK,
    }))
}

/// Whether the document describes the settings of the bucket, or of an object in it, as they are.
fn is_so(operation: &str, document: &[u8]) -> Result<bool, Fault> {
    Ok(match operation {
        "PutBucketTagging" | "PutObjectTagging" => xml::read::<dto::Tagging>(document)?.tag_set.is_empty(),
        "PutBucketVersioning" => {
            let wanted: dto::VersioningConfiguration = xml::read(document)?;
            let status = wanted.status.ok_or(Code::MalformedXML)?;
            let second_factor = wanted
                .mfa_delete
                .is_some_and(|wanted| wanted.as_str() == dto::MFADelete::ENABLED);
            status.as_str() == dto::BucketVersioningStatus::SUSPENDED && !second_factor
        }
        "PutBucketAccelerateConfiguration" => {
            let wanted: dto::AccelerateConfiguration = xml::read(document)?;
            wanted.status.ok_or(Code::MalformedXML)?.as_str() == dto::BucketAccelerateStatus::SUSPENDED
        }
        "PutBucketRequestPayment" => {
            let payer = xml::read::<dto::RequestPaymentConfiguration>(document)?.payer;
            payer.as_str() == dto::Payer::BUCKET_OWNER
        }
        "PutBucketLogging" => xml::read::<dto::BucketLoggingStatus>(document)?
            .logging_enabled
            .is_none(),
        _ => false,
    })
}
