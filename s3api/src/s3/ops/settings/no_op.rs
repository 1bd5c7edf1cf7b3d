//! Writes to bucket settings that are not supported. A request that would change nothing succeeds, as on S3, because
//! some clients send one automatically. Nothing is stored, so any other request fails with `NotImplemented`.

use hyper::StatusCode;

use crate::http::error::S3Error;
use crate::http::response::S3Response;
use crate::http::xml::schema::{choice, group, opaque};
use crate::http::xml::{self, Schema};
use crate::routing::operation::Operation;
use crate::s3::ops::required_grant;
use crate::s3::request::S3Request;
use crate::s3::server::ServerState;

const STATUS: Schema = choice("Status", &["Enabled", "Suspended"]).required();
const ACCELERATE: Schema = group("AccelerateConfiguration", &[STATUS]);
const PAYMENT: Schema =
    group("RequestPaymentConfiguration", &[choice("Payer", &["BucketOwner", "Requester"]).required()]);
const LOGGING: Schema = group("BucketLoggingStatus", &[opaque("LoggingEnabled")]);

pub(crate) async fn handle(
    server: &ServerState,
    operation: &'static Operation,
    request: S3Request,
) -> Result<S3Response, S3Error> {
    request.authorize(server, required_grant(operation)).await?;
    if operation.method == "DELETE" {
        return Ok(S3Response::empty(StatusCode::NO_CONTENT));
    }
    let document = request.body.document(&request.headers, server.config.xml_max_bytes).await?;
    if !is_unchanged(operation.name, &document)? {
        let feature = format!("Changing this setting with {}", operation.name);
        return Err(S3Error::not_implemented(&feature));
    }
    Ok(S3Response::empty(StatusCode::OK))
}

/// Whether the document specifies the value that every bucket already has.
fn is_unchanged(operation: &str, document: &[u8]) -> Result<bool, S3Error> {
    Ok(match operation {
        "PutBucketAccelerateConfiguration" => xml::read(document, &ACCELERATE)?.text("Status") == Some("Suspended"),
        "PutBucketRequestPayment" => xml::read(document, &PAYMENT)?.text("Payer") == Some("BucketOwner"),
        "PutBucketLogging" => !xml::read(document, &LOGGING)?.has("LoggingEnabled"),
        _ => false,
    })
}
