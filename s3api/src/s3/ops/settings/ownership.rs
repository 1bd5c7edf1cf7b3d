//! The ownership controls of a bucket, which determine whether ACLs apply and who owns the objects that other keys
//! write.

use hyper::StatusCode;

use crate::access::Ownership;
use crate::http::error::{Code, S3Error};
use crate::http::response::S3Response;
use crate::http::xml::schema::{choice, group};
use crate::http::xml::{self, Schema, document};
use crate::routing::operation::Operation;
use crate::s3::ops::required_grant;
use crate::s3::request::S3Request;
use crate::s3::server::ServerState;
use crate::settings::{Setting, SettingsChange};

const OWNERSHIP: Schema = choice("ObjectOwnership", &["BucketOwnerEnforced", "BucketOwnerPreferred", "ObjectWriter"]);
const CONTROLS: Schema = group("OwnershipControls", &[group("Rule", &[OWNERSHIP.required()]).required()]);

pub(crate) async fn handle(
    server: &ServerState,
    operation: &'static Operation,
    request: S3Request,
) -> Result<S3Response, S3Error> {
    let bucket = request.authorize(server, required_grant(operation)).await?;
    let settings = server.store.settings(&bucket).await?;
    let rules = settings.rules(&bucket);
    if operation.method == "GET" {
        let ownership = rules.ownership.ok_or(Code::OwnershipControlsNotFoundError)?;
        let rule = format!("<Rule><ObjectOwnership>{}</ObjectOwnership></Rule>", ownership.name());
        return Ok(S3Response::xml(document("OwnershipControls", &rule)));
    }
    let origin = request.origin()?;
    let (requested, status) = match operation.method {
        "PUT" => {
            let document = request.body.document(&request.headers, server.config.xml_max_bytes).await?;
            let controls = xml::read(&document, &CONTROLS)?;
            let requested = controls.child("Rule").and_then(|rule| rule.text("ObjectOwnership"));
            let requested = requested.and_then(Ownership::parse).ok_or(Code::MalformedXML)?;
            (Some(requested), StatusCode::OK)
        }
        _ => (None, StatusCode::NO_CONTENT),
    };
    let is_shared = rules.acl.as_ref().is_some_and(|acl| !acl.is_private(&bucket.owner));
    if requested == Some(Ownership::BucketOwnerEnforced) && is_shared {
        return Err(Code::InvalidBucketAclWithObjectOwnership.into());
    }
    let text = requested.map(Ownership::name);
    if text != settings.get(Setting::Ownership) {
        let change = SettingsChange::from([(Setting::Ownership, text.map(str::to_owned))]);
        server.store.change_settings(&origin, &bucket, change).await?;
    }
    Ok(S3Response::empty(status))
}
