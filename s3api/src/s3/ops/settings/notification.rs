//! The event notification configuration of a bucket.

use hyper::StatusCode;

use crate::http::error::S3Error;
use crate::http::response::S3Response;
use crate::http::xml::document;
use crate::routing::operation::Operation;
use crate::s3::ops::required_grant;
use crate::s3::request::S3Request;
use crate::s3::server::ServerState;
use crate::settings::{Setting, SettingsChange, events};

pub(crate) async fn handle(
    server: &ServerState,
    operation: &'static Operation,
    request: S3Request,
) -> Result<S3Response, S3Error> {
    let bucket = request.authorize(server, required_grant(operation)).await?;
    if operation.method == "GET" {
        let settings = server.store.settings(&bucket).await?;
        let stored = settings.get(Setting::Notification).map(str::to_owned);
        return Ok(S3Response::xml(stored.unwrap_or_else(|| document("NotificationConfiguration", ""))));
    }
    let origin = request.origin()?;
    let requested = request.body.document(&request.headers, server.config.xml_max_bytes).await?;
    let stored = events::accept(&requested, &server.config.webhooks)?;
    let is_set = server.store.settings(&bucket).await?.get(Setting::Notification).is_some();
    // Many clients clear a configuration that was never set. The write is skipped in that case, so that the request
    // succeeds even if the store cannot save settings yet.
    if stored.is_some() || is_set {
        let change = SettingsChange::from([(Setting::Notification, stored)]);
        server.store.change_settings(&origin, &bucket, change).await?;
    }
    Ok(S3Response::empty(StatusCode::OK))
}
