//! Access control lists of buckets and objects.

use std::collections::BTreeMap;

use hyper::StatusCode;
use hyper::header::{HeaderMap, HeaderName};

use super::read::object_error;
use super::response::with_version;
use super::{compatibility, identity_xml, required_grant};
use crate::access::acl::{ACL, Acl, AclGrant, Grantee, Permission};
use crate::access::{Ownership, Rules};
use crate::bucket::{AccessKey, Action, BucketInfo, Caller};
use crate::http::error::{Code, S3Error};
use crate::http::headers;
use crate::http::response::S3Response;
use crate::http::xml::schema::{self, choice, token};
use crate::http::xml::{self, Element, Schema, document, escape};
use crate::object::import::UNKNOWN_GRANTEE;
use crate::object::{InternalMetadataChange, Metadata};
use crate::routing::headers::{FULL_CONTROL, READ, READ_ACP, WRITE, WRITE_ACP};
use crate::routing::operation::Operation;
use crate::s3::authorizer::Authorizer;
use crate::s3::consistency::with_token;
use crate::s3::request::S3Request;
use crate::s3::server::ServerState;
use crate::settings::{Setting, SettingsChange};
use crate::store::{HeadObject, ObjectAddress};

/// The grant headers, in the order in which their grants appear in an ACL.
pub(super) const GRANT_HEADERS: [(&str, Permission); 5] = [
    (READ, Permission::Read),
    (WRITE, Permission::Write),
    (READ_ACP, Permission::ReadAcp),
    (WRITE_ACP, Permission::WriteAcp),
    (FULL_CONTROL, Permission::FullControl),
];
/// The operations that set the ACL of the object that they create.
pub(super) const CREATING_OPERATIONS: [&str; 4] = ["PutObject", "CopyObject", "CreateMultipartUpload", "PostObject"];

/// The maximum number of grants in an ACL, as on AWS.
const GRANTS_MAX: usize = 100;

/// The response header that marks the public `READ` grant of an object as one that only the bucket's permissions imply.
/// A client that copies the ACL must omit that grant, or the copy would stay public once the bucket is private.
const IMPLIED_PUBLIC_READ: HeaderName = HeaderName::from_static("x-trellis-implied-public-read");
const PUBLIC_READ: AclGrant = AclGrant { grantee: Grantee::AllUsers, permission: Permission::Read };

const SCHEMA_INSTANCE: &str = "http://www.w3.org/2001/XMLSchema-instance";
/// The URIs of the predefined groups.
const GROUPS: [(&str, Grantee); 3] = [
    ("http://acs.amazonaws.com/groups/global/AllUsers", Grantee::AllUsers),
    ("http://acs.amazonaws.com/groups/global/AuthenticatedUsers", Grantee::AuthenticatedUsers),
    ("http://acs.amazonaws.com/groups/s3/LogDelivery", Grantee::LogDelivery),
];

/// The body of PutBucketAcl and PutObjectAcl.
const POLICY: Schema = schema::group(
    "AccessControlPolicy",
    &[
        schema::group("Owner", &[token("ID"), token("DisplayName")]),
        schema::group("AccessControlList", &[GRANT.repeated()]),
    ],
);
const GRANT: Schema = schema::group(
    "Grant",
    &[
        schema::group("Grantee", &[token("ID"), token("DisplayName"), token("EmailAddress"), token("URI")]).required(),
        choice("Permission", &["READ", "WRITE", "READ_ACP", "WRITE_ACP", "FULL_CONTROL"]).required(),
    ],
);

/// The entry of the internal metadata ([`Metadata::internal`]) that stores the ACL in these headers, if one is needed.
pub(crate) fn metadata_entry(headers: &HeaderMap) -> Result<BTreeMap<String, String>, S3Error> {
    let text = parse_headers(headers)?.as_ref().and_then(stored_text);
    Ok(text.into_iter().map(|text| (ACL.to_owned(), text)).collect())
}

/// Records the writer as the owner of a new object or upload, if the bucket's ownership controls require that.
pub(super) fn record_owner(request: &S3Request, bucket: &BucketInfo, metadata: &mut Metadata) -> Result<(), S3Error> {
    let authorizer = Authorizer::for_authorized(request, bucket);
    let mut acl = parse_headers(&request.headers)?.unwrap_or_else(Acl::private);
    let belongs_to_bucket_owner = match authorizer.rules().ownership {
        Some(Ownership::ObjectWriter) => false,
        Some(Ownership::BucketOwnerPreferred) => acl.for_bucket_owner() == Some(Permission::FullControl),
        Some(Ownership::BucketOwnerEnforced) | None => true,
    };
    match &request.caller {
        Caller::Key(writer) if *writer != bucket.owner && !belongs_to_bucket_owner => {
            let user = request.identity.as_ref().and_then(|identity| identity.user_id());
            acl.owner = Some(user.unwrap_or_else(|| writer.clone()));
            metadata.internal.insert(ACL.to_owned(), acl.to_text());
        }
        Caller::Key(_) | Caller::Anonymous => {}
    }
    Ok(())
}

/// Rejects a write whose headers specify an ACL that the caller may not set, or that the bucket does not accept.
pub(crate) async fn authorize_headers(
    server: &ServerState,
    authorizer: &Authorizer<'_>,
    request: &S3Request,
) -> Result<(), S3Error> {
    if !CREATING_OPERATIONS.contains(&request.context.operation.name) {
        return Ok(());
    }
    let Some(acl) = parse_headers(&request.headers)? else {
        return Ok(());
    };
    if !acl.is_private(&authorizer.bucket.owner) {
        authorizer.require(server, "PutObjectAcl", Action::Write, request.target.key()).await?;
    }
    check(server, authorizer.rules(), &authorizer.bucket.owner, &acl).await
}

/// Rejects an ACL that the bucket's rules do not allow, or that names an access key that does not exist.
pub(super) async fn check(server: &ServerState, rules: &Rules, owner: &AccessKey, acl: &Acl) -> Result<(), S3Error> {
    let changes_nothing = acl.grants_only_to(owner) || (rules.accepts_private_acl && acl.is_private(owner));
    if !rules.acls_enabled() && !changes_nothing {
        return Err(Code::AccessControlListNotSupported.into());
    }
    if acl.is_private(owner) {
        return Ok(());
    }
    if rules.block.block_acls && acl.is_public() {
        let text = "The BlockPublicAcls setting of the bucket rejects public ACLs. To accept such uploads and keep them \
                    private, set only IgnorePublicAcls with PutPublicAccessBlock. To publish them, remove the block with \
                    DeletePublicAccessBlock.";
        return Err(S3Error::with(Code::AccessDenied, text));
    }
    for grant in &acl.grants {
        let Grantee::Key(key) = &grant.grantee else {
            continue;
        };
        if !server.store.has_key(key).await? {
            return Err(S3Error::argument("CanonicalUser/ID", key.as_str(), UNKNOWN_GRANTEE));
        }
        if let Some(user) = server.store.user_of(key).await? {
            let text = format!("The grantee is an access key of the user {user}. Name that user instead.");
            return Err(S3Error::argument("CanonicalUser/ID", key.as_str(), text));
        }
    }
    Ok(())
}

/// Parses the canned ACL or the grants in the headers, if there are any.
pub(super) fn parse_headers(headers: &HeaderMap) -> Result<Option<Acl>, S3Error> {
    // One pass over the headers is faster than a lookup of each.
    if !(headers.keys()).any(|name| name.as_str() == ACL || name.as_str().starts_with("x-amz-grant-")) {
        return Ok(None);
    }
    let canned = headers::text(headers, ACL)?;
    let mut grants = Vec::new();
    for (header, permission) in GRANT_HEADERS {
        let Some(text) = headers::text(headers, header)? else {
            continue;
        };
        for grantee in text.split(',') {
            let grantee = parse_grantee(header, grantee.trim())?;
            grants.push(AclGrant { grantee, permission });
        }
    }
    check_grant_count(grants.len())?;
    match canned {
        None => Ok((!grants.is_empty()).then(|| Acl::from_grants(grants))),
        Some(_) if !grants.is_empty() => {
            let text = "Specifying both Canned ACLs and Header Grants is not allowed";
            Err(S3Error::with(Code::InvalidRequest, text))
        }
        Some(name) => {
            let invalid = || S3Error::argument(ACL, name, "The specified canned ACL is not valid.");
            Acl::canned(name).map(Some).ok_or_else(invalid)
        }
    }
}

fn check_grant_count(grants: usize) -> Result<(), S3Error> {
    if grants > GRANTS_MAX {
        let text = format!("An ACL can have at most {GRANTS_MAX} grants.");
        return Err(S3Error::with(Code::InvalidRequest, text));
    }
    Ok(())
}

/// Parses `id="KEY"` or `uri="GROUP"`. The quotes are optional.
fn parse_grantee(header: &str, text: &str) -> Result<Grantee, S3Error> {
    let (kind, value) = text.split_once('=').unwrap_or((text, ""));
    let value = value.trim().trim_matches('"');
    match kind.trim().to_ascii_lowercase().as_str() {
        "id" if !value.is_empty() => Ok(Grantee::Key(AccessKey(value.to_owned()))),
        "uri" => parse_group(value),
        "emailaddress" => Err(Code::UnresolvableGrantByEmailAddress.into()),
        _ => Err(S3Error::argument(header, text, "Argument format not recognized")),
    }
}

fn parse_group(uri: &str) -> Result<Grantee, S3Error> {
    let found = GROUPS.iter().find(|(group_uri, _)| *group_uri == uri);
    let invalid = || S3Error::argument("Grantee/URI", uri, "Invalid group uri");
    found.map(|(_, grantee)| grantee.clone()).ok_or_else(invalid)
}

/// The stored form of an ACL; `None` for the default ACL, which is not stored.
pub(super) fn stored_text(acl: &Acl) -> Option<String> {
    (acl.owner.is_some() || acl.grants != Acl::private().grants).then(|| acl.to_text())
}

pub(crate) async fn handle(
    server: &ServerState,
    operation: &'static Operation,
    request: S3Request,
) -> Result<S3Response, S3Error> {
    let bucket = request.authorize(server, required_grant(operation)).await?;
    let settings = server.store.settings(&bucket).await?;
    let rules = settings.rules(&bucket);
    let key = request.target.key().cloned();
    let version = request.version()?;
    let address = key.as_ref().map(|key| ObjectAddress { bucket: &bucket, key, version: version.as_ref() });
    let object = match address {
        Some(address) => Some(
            server
                .store
                .head_object(HeadObject::new(address))
                .await
                .result
                .map_err(|error| object_error(error, &request, &bucket))?,
        ),
        None => None,
    };
    let stored = match &object {
        Some(info) => info.metadata.internal.get(ACL).cloned(),
        None => settings.get(Setting::Acl).map(str::to_owned),
    };
    let respond = |response| object.iter().fold(response, with_version);
    if operation.method == "GET" {
        let acl = stored.as_deref().filter(|_| rules.acls_enabled()).and_then(Acl::parse);
        let is_public = key.is_some() && bucket.is_public() && !(version.is_some() && rules.is_versioned);
        return Ok(respond(acl_response(&bucket, acl.unwrap_or_else(Acl::private), is_public)));
    }
    let origin = request.origin()?;
    let expected_error = compatibility::acl_change_error(&request, &settings);
    let owner = stored.as_deref().and_then(Acl::parse).and_then(|acl| acl.owner);
    let in_headers = parse_headers(&request.headers)?;
    let document = request.body.document(&request.headers, server.config.xml_max_bytes).await?;
    let mut acl = match (in_headers, document.is_empty()) {
        (Some(acl), true) => acl,
        (None, false) => parse_document(&document, owner.as_ref().unwrap_or(&bucket.owner))?,
        (Some(_), false) => {
            let text = "Specify the ACL either in headers or in the request body, but not in both.";
            return Err(S3Error::with(Code::InvalidRequest, text));
        }
        (None, true) => return Err(S3Error::new(Code::MissingSecurityHeader).field("MissingHeaderName", ACL)),
    };
    let result = check(server, rules, &bucket.owner, &acl).await;
    result.map_err(|error| {
        let is_unsupported = error.code == Code::AccessControlListNotSupported;
        expected_error.filter(|_| is_unsupported).unwrap_or(error)
    })?;
    acl.owner = owner;
    let text = stored_text(&acl);
    let mut response = S3Response::empty(StatusCode::OK);
    if text != stored {
        match address {
            Some(address) => {
                let change = InternalMetadataChange::from([(ACL.to_owned(), text)]);
                let written = server.store.change_internal_metadata(&origin, address, change).await?;
                response = with_token(response, written.token);
            }
            None => {
                let change = SettingsChange::from([(Setting::Acl, text)]);
                server.store.change_settings(&origin, &bucket, change).await?;
            }
        }
    }
    Ok(respond(response))
}

/// Parses the `AccessControlPolicy` document for a resource that `resource_owner` owns.
fn parse_document(document: &[u8], resource_owner: &AccessKey) -> Result<Acl, S3Error> {
    let policy = xml::read(document, &POLICY).map_err(|error| S3Error::with(Code::MalformedACLError, error.message))?;
    let owner = policy.child("Owner").and_then(|owner| owner.text("ID"));
    if owner.is_some_and(|owner| owner != resource_owner.as_str()) {
        return Err(Code::AccessDenied.into());
    }
    let list = policy.children("AccessControlList");
    let grants: Vec<&Element> = list.flat_map(|list| list.children("Grant")).collect();
    check_grant_count(grants.len())?;
    let grants = grants.into_iter().map(|grant| {
        let permission = grant.text("Permission").and_then(Permission::parse);
        let permission = permission.ok_or(Code::MalformedACLError)?;
        let field = |name| grant.child("Grantee")?.text(name);
        let grantee = match (field("ID"), field("URI"), field("EmailAddress")) {
            (Some(id), _, _) if id == resource_owner.as_str() => Grantee::Owner,
            (Some(id), _, _) => Grantee::Key(AccessKey(id.to_owned())),
            (None, Some(uri), _) => parse_group(uri)?,
            (None, None, Some(_)) => return Err(Code::UnresolvableGrantByEmailAddress.into()),
            (None, None, None) => {
                let text = "Each Grantee must contain an ID, a URI or an EmailAddress.";
                return Err(S3Error::with(Code::MalformedACLError, text));
            }
        };
        Ok(AclGrant { grantee, permission })
    });
    grants.collect::<Result<_, S3Error>>().map(Acl::from_grants)
}

/// The response with an ACL. In a public bucket, anyone can read every object regardless of its ACL, so `is_public` adds
/// that grant.
fn acl_response(bucket: &BucketInfo, mut acl: Acl, is_public: bool) -> S3Response {
    if !is_public || acl.grants.contains(&PUBLIC_READ) {
        return S3Response::xml(to_document(bucket, acl));
    }
    acl.grants.insert(0, PUBLIC_READ);
    S3Response::xml(to_document(bucket, acl)).header(IMPLIED_PUBLIC_READ, "true")
}

fn to_document(bucket: &BucketInfo, mut acl: Acl) -> String {
    let owner = acl.owner.as_ref().unwrap_or(&bucket.owner);
    if let Some(permission) = acl.for_bucket_owner().filter(|_| *owner != bucket.owner) {
        let grantee = Grantee::Key(bucket.owner.clone());
        acl.grants.push(AclGrant { grantee, permission });
    }
    let owner = identity_xml(owner.as_str());
    let grants = acl.grants.iter().map(|grant| {
        let uri = GROUPS.iter().find(|(_, group)| *group == grant.grantee).map(|(uri, _)| *uri);
        let (kind, content) = match (&grant.grantee, uri) {
            (_, Some(uri)) => ("Group", format!("<URI>{}</URI>", escape(uri))),
            (Grantee::Key(key), None) => ("CanonicalUser", identity_xml(key.as_str())),
            (_, None) => ("CanonicalUser", owner.clone()),
        };
        format!(
            "<Grant><Grantee xmlns:xsi=\"{SCHEMA_INSTANCE}\" xsi:type=\"{kind}\">{content}</Grantee>\
             <Permission>{}</Permission></Grant>",
            grant.permission.name()
        )
    });
    let grants: String = grants.collect();
    let list = format!("<Owner>{owner}</Owner><AccessControlList>{grants}</AccessControlList>");
    document("AccessControlPolicy", &list)
}
