//! Which pages of other sites may use a bucket from a browser: GetBucketCors, PutBucketCors and DeleteBucketCors.

use hyper::StatusCode;

use crate::http::answer::Answer;
use crate::http::fault::{Code, Fault};
use crate::routing::operation::Operation;
use crate::s3::call::Call;
use crate::s3::door::Door;
use crate::s3::ops::action;
use crate::settings::cors::{DOCUMENT_MAX_BYTES, Rules};
use crate::settings::{Setting, SettingsChange};
use crate::store::ObjectStore;

pub(crate) async fn answer<S: ObjectStore>(
    door: &Door<S>,
    operation: &'static Operation,
    call: Call,
) -> Result<Answer, Fault> {
    let bucket = call.bucket(door, action(operation)).await?;
    if operation.method == "GET" {
        let settings = door.store.settings(&bucket).await?;
        let none = || Fault::new(Code::NoSuchCORSConfiguration).field("BucketName", bucket.name.as_str());
        let document = settings.get(Setting::Cors).ok_or_else(none)?;
        return Ok(Answer::xml(document.to_owned()));
    }
    let origin = call.origin()?;
    let (document, status) = if operation.method == "PUT" {
        let sent = call.body.document(&call.headers, DOCUMENT_MAX_BYTES).await?;
        (Some(Rules::parse(&sent)?.1), StatusCode::OK)
    } else {
        (None, StatusCode::NO_CONTENT)
    };
    let change = SettingsChange::from([(Setting::Cors, document)]);
    door.store.change_settings(&origin, &bucket, change).await?;
    Ok(Answer::empty(status))
}
