//! The versioning state and the Object Lock configuration of a bucket.

use hyper::StatusCode;
use hyper::header::HeaderMap;

use super::policy::with_warning;
use crate::bucket::Action;
use crate::http::error::{Code, S3Error};
use crate::http::response::S3Response;
use crate::http::{headers, xml};
use crate::routing::headers::LOCK_ENABLED;
use crate::s3::request::S3Request;
use crate::s3::server::ServerState;
use crate::settings::versioning::{ObjectLock, Versioning};
use crate::settings::{Setting, SettingsChange};

pub(crate) async fn get_versioning(server: &ServerState, request: S3Request) -> Result<S3Response, S3Error> {
    request.authorize(server, Action::Read).await?;
    let document = request.context.settings().versioning().document();
    Ok(S3Response::xml(document.unwrap_or_else(|| xml::document("VersioningConfiguration", ""))))
}

pub(crate) async fn put_versioning(server: &ServerState, mut request: S3Request) -> Result<S3Response, S3Error> {
    let bucket = request.authorize(server, Action::Administer).await?;
    let document = request.take_body().document(&request.headers, server.config.xml_max_bytes).await?;
    let response = S3Response::empty(StatusCode::OK);
    match Versioning::parse(&document)? {
        Versioning::Unversioned => Err(xml::malformed("VersioningConfiguration", "the Status is missing")),
        versioning @ (Versioning::Enabled | Versioning::Suspended) => {
            let change = SettingsChange::from([(Setting::Versioning, versioning.document())]);
            server.store.change_settings(&request.origin()?, &bucket, change.clone()).await?;
            Ok(with_warning(response, &bucket, &request.context.settings(), &change))
        }
    }
}

pub(crate) async fn get_object_lock(server: &ServerState, request: S3Request) -> Result<S3Response, S3Error> {
    request.authorize(server, Action::Read).await?;
    let lock = request.context.settings().object_lock();
    Ok(S3Response::xml(lock.ok_or(Code::ObjectLockConfigurationNotFoundError)?.document()))
}

pub(crate) async fn put_object_lock(server: &ServerState, mut request: S3Request) -> Result<S3Response, S3Error> {
    let bucket = request.authorize(server, Action::Administer).await?;
    let document = request.take_body().document(&request.headers, server.config.xml_max_bytes).await?;
    let change = SettingsChange::from([(Setting::ObjectLock, Some(ObjectLock::parse(&document)?.document()))]);
    server.store.change_settings(&request.origin()?, &bucket, change).await?;
    Ok(S3Response::empty(StatusCode::OK))
}

/// The settings of a new bucket that follow from `x-amz-bucket-object-lock-enabled`.
pub(crate) fn for_new_bucket(request_headers: &HeaderMap) -> Result<SettingsChange, S3Error> {
    match headers::text(request_headers, LOCK_ENABLED)? {
        None => Ok(SettingsChange::new()),
        Some(value) if value.eq_ignore_ascii_case("false") => Ok(SettingsChange::new()),
        Some(value) if value.eq_ignore_ascii_case("true") => Ok(SettingsChange::from([
            (Setting::Versioning, Versioning::Enabled.document()),
            (Setting::ObjectLock, Some(ObjectLock::default().document())),
        ])),
        Some(value) => Err(S3Error::argument(LOCK_ENABLED, value, "The value must be true or false.")),
    }
}
