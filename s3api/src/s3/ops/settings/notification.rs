//! Who is told of changes in a bucket.

use hyper::StatusCode;

use crate::http::answer::Answer;
use crate::http::fault::Fault;
use crate::http::xml::document;
use crate::routing::operation::Operation;
use crate::s3::call::Call;
use crate::s3::door::Door;
use crate::s3::ops::action;
use crate::settings::{Setting, SettingsChange, events};
use crate::store::ObjectStore;

pub(crate) async fn answer<S: ObjectStore>(
    door: &Door<S>,
    operation: &'static Operation,
    call: Call,
) -> Result<Answer, Fault> {
    let bucket = call.bucket(door, action(operation)).await?;
    if operation.method == "GET" {
        let settings = door.store.settings(&bucket).await?;
        let kept = settings.get(Setting::Notification).map(str::to_owned);
        return Ok(Answer::xml(
            kept.unwrap_or_else(|| document("NotificationConfiguration", "")),
        ));
    }
    let origin = call.origin()?;
    let wanted = call.body.document(&call.headers, door.config.xml_max_bytes).await?;
    let kept = events::accept(&wanted, &door.config.webhooks)?;
    let is_set = door.store.settings(&bucket).await?.get(Setting::Notification).is_some();
    // Many clients take away what was never there, also where no settings can be kept yet.
    if kept.is_some() || is_set {
        let change = SettingsChange::from([(Setting::Notification, kept)]);
        door.store.change_settings(&origin, &bucket, change).await?;
    }
    Ok(Answer::empty(StatusCode::OK))
}
