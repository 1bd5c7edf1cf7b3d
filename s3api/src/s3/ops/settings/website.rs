//! The website configuration of a bucket.

use hyper::StatusCode;

use crate::http::error::{Code, S3Error};
use crate::http::response::S3Response;
use crate::routing::operation::Operation;
use crate::s3::ops::required_grant;
use crate::s3::request::S3Request;
use crate::s3::server::ServerState;
use crate::settings::website::{DOCUMENT_MAX_BYTES, Website};
use crate::settings::{Setting, SettingsChange};

pub(crate) async fn handle(
    server: &ServerState,
    operation: &'static Operation,
    request: S3Request,
) -> Result<S3Response, S3Error> {
    let bucket = request.authorize(server, required_grant(operation)).await?;
    if operation.method == "GET" {
        let settings = server.store.settings(&bucket).await?;
        let document = settings.get(Setting::Website).map(str::to_owned);
        let missing = || S3Error::new(Code::NoSuchWebsiteConfiguration).field("BucketName", bucket.name.as_str());
        return document.map(S3Response::xml).ok_or_else(missing);
    }
    let origin = request.origin()?;
    let (status, document) = match operation.method {
        "PUT" => {
            let limit = server.config.xml_max_bytes.min(DOCUMENT_MAX_BYTES);
            let document = request.body.document(&request.headers, limit).await?;
            (StatusCode::OK, Some(Website::accept(&document)?))
        }
        _ => (StatusCode::NO_CONTENT, None),
    };
    let change = SettingsChange::from([(Setting::Website, document)]);
    server.store.change_settings(&origin, &bucket, change).await?;
    Ok(S3Response::empty(status))
}
