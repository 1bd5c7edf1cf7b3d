//! GetBucketCors, PutBucketCors and DeleteBucketCors.

use hyper::StatusCode;

use crate::http::error::{Code, S3Error};
use crate::http::response::S3Response;
use crate::routing::operation::Operation;
use crate::s3::ops::required_grant;
use crate::s3::request::S3Request;
use crate::s3::server::ServerState;
use crate::settings::cors::{DOCUMENT_MAX_BYTES, Rules};
use crate::settings::{Setting, SettingsChange};

pub(crate) async fn handle(
    server: &ServerState,
    operation: &'static Operation,
    request: S3Request,
) -> Result<S3Response, S3Error> {
    let bucket = request.authorize(server, required_grant(operation)).await?;
    if operation.method == "GET" {
        let settings = server.store.settings(&bucket).await?;
        let missing = || S3Error::new(Code::NoSuchCORSConfiguration).field("BucketName", bucket.name.as_str());
        let document = settings.get(Setting::Cors).ok_or_else(missing)?;
        return Ok(S3Response::xml(document.to_owned()));
    }
    let origin = request.origin()?;
    let (document, status) = if operation.method == "PUT" {
        let body = request.body.document(&request.headers, DOCUMENT_MAX_BYTES).await?;
        (Some(Rules::parse(&body)?.1), StatusCode::OK)
    } else {
        (None, StatusCode::NO_CONTENT)
    };
    let change = SettingsChange::from([(Setting::Cors, document)]);
    server.store.change_settings(&origin, &bucket, change).await?;
    Ok(S3Response::empty(status))
}
