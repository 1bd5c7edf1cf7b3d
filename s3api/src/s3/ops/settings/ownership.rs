//! Ownership controls of a bucket: whether access control lists count, and whose objects are that others write.

use hyper::StatusCode;
use s3s::dto;

use crate::access::Ownership;
use crate::http::answer::Answer;
use crate::http::fault::{Code, Fault};
use crate::http::xml::{self, document};
use crate::routing::operation::Operation;
use crate::s3::call::Call;
use crate::s3::door::Door;
use crate::s3::ops::action;
use crate::settings::{Setting, SettingsChange};
use crate::store::ObjectStore;

pub(crate) async fn answer<S: ObjectStore>(
    door: &Door<S>,
    operation: &'static Operation,
    call: Call,
) -> Result<Answer, Fault> {
    let bucket = call.bucket(door, action(operation)).await?;
    let settings = door.store.settings(&bucket).await?;
    let rules = settings.rules(&bucket);
    if operation.method == "GET" {
        let ownership = rules.ownership.ok_or(Code::OwnershipControlsNotFoundError)?;
        let rule = format!("<Rule><ObjectOwnership>{}</ObjectOwnership></Rule>", ownership.name());
        return Ok(Answer::xml(document("OwnershipControls", &rule)));
    }
    let origin = call.origin()?;
    let (wanted, status) = match operation.method {
        "PUT" => {
            let document = call.body.document(&call.headers, door.config.xml_max_bytes).await?;
            let rules: dto::OwnershipControls = xml::read(&document)?;
            let [rule] = rules.rules.as_slice() else {
                return Err(Code::MalformedXML.into());
            };
            let wanted = Ownership::parse(rule.object_ownership.as_str()).ok_or(Code::MalformedXML)?;
            (Some(wanted), StatusCode::OK)
        }
        _ => (None, StatusCode::NO_CONTENT),
    };
    let is_shared = rules.acl.as_ref().is_some_and(|acl| !acl.is_private(&bucket.owner));
    if wanted == Some(Ownership::BucketOwnerEnforced) && is_shared {
        return Err(Code::InvalidBucketAclWithObjectOwnership.into());
    }
    let text = wanted.map(Ownership::name);
    if text != settings.get(Setting::Ownership) {
        let change = SettingsChange::from([(Setting::Ownership, text.map(str::to_owned))]);
        door.store.change_settings(&origin, &bucket, change).await?;
    }
    Ok(Answer::empty(status))
}
