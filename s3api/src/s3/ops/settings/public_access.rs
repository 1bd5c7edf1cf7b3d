//! The public-access block of a bucket.

use hyper::StatusCode;

use crate::access::PublicAccessBlock;
use crate::http::error::{Code, S3Error};
use crate::http::response::S3Response;
use crate::http::xml::schema::{boolean, group};
use crate::http::xml::{self, Schema, document};
use crate::routing::operation::Operation;
use crate::s3::ops::required_grant;
use crate::s3::request::S3Request;
use crate::s3::server::ServerState;
use crate::settings::{Setting, SettingsChange};

const CONFIGURATION: Schema = group(
    "PublicAccessBlockConfiguration",
    &[
        boolean("BlockPublicAcls"),
        boolean("IgnorePublicAcls"),
        boolean("BlockPublicPolicy"),
        boolean("RestrictPublicBuckets"),
    ],
);

pub(crate) async fn handle(
    server: &ServerState,
    operation: &'static Operation,
    request: S3Request,
) -> Result<S3Response, S3Error> {
    let bucket = request.authorize(server, required_grant(operation)).await?;
    let settings = server.store.settings(&bucket).await?;
    let stored = settings.get(Setting::PublicAccessBlock);
    if operation.method == "GET" {
        stored.ok_or(Code::NoSuchPublicAccessBlockConfiguration)?;
        let parts = settings.rules(&bucket).block.parts();
        let parts: String = parts.iter().map(|(name, is_enabled)| format!("<{name}>{is_enabled}</{name}>")).collect();
        return Ok(S3Response::xml(document("PublicAccessBlockConfiguration", &parts)));
    }
    let origin = request.origin()?;
    let (text, status) = match operation.method {
        "PUT" => {
            let document = request.body.document(&request.headers, server.config.xml_max_bytes).await?;
            let requested = xml::read(&document, &CONFIGURATION)?;
            let block = PublicAccessBlock::from_fn(|name| requested.boolean(name) == Some(true));
            (Some(block.to_text()), StatusCode::OK)
        }
        _ => (None, StatusCode::NO_CONTENT),
    };
    if text.as_deref() != stored {
        let change = SettingsChange::from([(Setting::PublicAccessBlock, text)]);
        server.store.change_settings(&origin, &bucket, change).await?;
    }
    Ok(S3Response::empty(status))
}
