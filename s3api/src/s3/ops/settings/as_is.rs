//! Changes of settings that cannot be changed yet. Those that ask for what is so already succeed, as on S3: programs send
//! them unasked. Nothing is stored, so the answer must be true without it.

use hyper::StatusCode;

use crate::http::answer::Answer;
use crate::http::fault::Fault;
use crate::http::xml::schema::{choice, group, opaque};
use crate::http::xml::{self, Schema};
use crate::routing::operation::Operation;
use crate::s3::call::Call;
use crate::s3::door::Door;
use crate::s3::ops::action;
use crate::store::ObjectStore;

const STATUS: Schema = choice("Status", &["Enabled", "Suspended"]).required();
const ACCELERATE: Schema = group("AccelerateConfiguration", &[STATUS]);
const PAYMENT: Schema = group(
    "RequestPaymentConfiguration",
    &[choice("Payer", &["BucketOwner", "Requester"]).required()],
);
const LOGGING: Schema = group("BucketLoggingStatus", &[opaque("LoggingEnabled")]);

pub(crate) async fn answer<S: ObjectStore>(
    door: &Door<S>,
    operation: &'static Operation,
    call: Call,
) -> Result<Answer, Fault> {
    call.bucket(door, action(operation)).await?;
    if operation.method == "DELETE" {
        return Ok(Answer::empty(StatusCode::NO_CONTENT));
    }
    let document = call.body.document(&call.headers, door.config.xml_max_bytes).await?;
    if !is_so(operation.name, &document)? {
        let what = format!("Changing this setting with {}", operation.name);
        return Err(Fault::not_implemented(&what));
    }
    Ok(Answer::empty(StatusCode::OK))
}

/// Whether the document describes the settings of the bucket as they are.
fn is_so(operation: &str, document: &[u8]) -> Result<bool, Fault> {
    Ok(match operation {
        "PutBucketAccelerateConfiguration" => xml::read(document, &ACCELERATE)?.text("Status") == Some("Suspended"),
        "PutBucketRequestPayment" => xml::read(document, &PAYMENT)?.text("Payer") == Some("BucketOwner"),
        "PutBucketLogging" => !xml::read(document, &LOGGING)?.has("LoggingEnabled"),
        _ => false,
    })
}
