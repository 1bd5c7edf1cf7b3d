//! Access control lists of buckets and objects.

use std::collections::BTreeMap;

use hyper::StatusCode;
use hyper::header::HeaderMap;

use super::read::about_key;
use super::response::with_version;
use super::{action, owner_in};
use crate::access::acl::{ACL, Acl, AclGrant, Grantee, Permission};
use crate::access::{Ownership, Rules};
use crate::bucket::{AccessKey, Action, BucketInfo, Caller};
use crate::http::answer::Answer;
use crate::http::fault::{Code, Fault};
use crate::http::headers;
use crate::http::xml::schema::{self, choice, token};
use crate::http::xml::{self, Element, Schema, document, escape};
use crate::object::{BesideChange, Metadata};
use crate::routing::headers::{FULL_CONTROL, READ, READ_ACP, WRITE, WRITE_ACP};
use crate::routing::operation::Operation;
use crate::s3::address::Address;
use crate::s3::call::Call;
use crate::s3::door::Door;
use crate::s3::gate::Gate;
use crate::settings::{Setting, SettingsChange};
use crate::store::ObjectStore;

/// The headers that grant something, in the order in which lists show it.
const GRANTING: [(&str, Permission); 5] = [
    (READ, Permission::Read),
    (WRITE, Permission::Write),
    (READ_ACP, Permission::ReadAcp),
    (WRITE_ACP, Permission::WriteAcp),
    (FULL_CONTROL, Permission::FullControl),
];
/// The operations that give an object a list as they write it.
const WRITING: [&str; 4] = ["PutObject", "CopyObject", "CreateMultipartUpload", "PostObject"];

/// The most grants in a list, as on AWS.
const GRANTS_MAX: usize = 100;

const SCHEMA_INSTANCE: &str = "http://www.w3.org/2001/XMLSchema-instance";
/// How lists name groups.
const GROUPS: [(&str, Grantee); 3] = [
    ("http://acs.amazonaws.com/groups/global/AllUsers", Grantee::Everybody),
    (
        "http://acs.amazonaws.com/groups/global/AuthenticatedUsers",
        Grantee::Signed,
    ),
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
        schema::group(
            "Grantee",
            &[token("ID"), token("DisplayName"), token("EmailAddress"), token("URI")],
        )
        .required(),
        choice(
            "Permission",
            &["READ", "WRITE", "READ_ACP", "WRITE_ACP", "FULL_CONTROL"],
        )
        .required(),
    ],
);

/// The access control list of an object that is written with these headers, as [`Metadata::beside`](crate::object::Metadata::beside)
/// keeps it.
pub(crate) fn kept(headers: &HeaderMap) -> Result<BTreeMap<String, String>, Fault> {
    let text = named(headers)?.as_ref().and_then(text);
    Ok(text.into_iter().map(|text| (ACL.to_owned(), text)).collect())
}

/// Notes who owns a new object or upload, where the ownership controls of the bucket leave it to who writes it.
pub(super) fn own(call: &Call, bucket: &BucketInfo, metadata: &mut Metadata) -> Result<(), Fault> {
    let gate = Gate::again(call, bucket);
    let mut acl = named(&call.headers)?.unwrap_or_else(Acl::private);
    let is_given_away = match gate.rules().ownership {
        Some(Ownership::ObjectWriter) => false,
        Some(Ownership::BucketOwnerPreferred) => acl.for_bucket_owner() == Some(Permission::FullControl),
        Some(Ownership::BucketOwnerEnforced) | None => true,
    };
    match &call.caller {
        Caller::Key(writer) if *writer != bucket.owner && !is_given_away => {
            acl.owner = Some(writer.clone());
            metadata.beside.insert(ACL.to_owned(), acl.to_text());
        }
        Caller::Key(_) | Caller::Anonymous => {}
    }
    Ok(())
}

/// Refuses a call that gives an object a list which it may not give, or which the bucket does not take.
pub(crate) async fn admit<S: ObjectStore>(door: &Door<S>, gate: &Gate<'_>, call: &Call) -> Result<(), Fault> {
    if !WRITING.contains(&call.scene.operation.name) {
        return Ok(());
    }
    let Some(acl) = named(&call.headers)? else {
        return Ok(());
    };
    if !acl.is_private(&gate.bucket.owner) {
        gate.require(door, "PutObjectAcl", Action::Write, call.target.key())
            .await?;
    }
    check(door, gate.rules(), &gate.bucket.owner, &acl).await
}

/// Refuses a list that the rules of a bucket do not allow, or that names keys which do not exist.
pub(super) async fn check<S: ObjectStore>(
    door: &Door<S>,
    rules: &Rules,
    owner: &AccessKey,
    acl: &Acl,
) -> Result<(), Fault> {
    if !rules.uses_lists() && !acl.leaves_all_to(owner) {
        return Err(Code::AccessControlListNotSupported.into());
    }
    if acl.is_private(owner) {
        return Ok(());
    }
    if rules.block.block_acls && acl.is_public() {
        let text = "Public access control lists are blocked by the BlockPublicAcls setting of the bucket.";
        return Err(Fault::with(Code::AccessDenied, text));
    }
    for grant in &acl.grants {
        if let Grantee::Key(key) = &grant.grantee
            && door.store.credential(key).await?.is_none()
        {
            return Err(Fault::argument("CanonicalUser/ID", key.as_str(), "Invalid id"));
        }
    }
    Ok(())
}

/// The list that headers name, if they do.
pub(super) fn named(headers: &HeaderMap) -> Result<Option<Acl>, Fault> {
    let canned = headers::text(headers, ACL)?;
    let mut grants = Vec::new();
    for (header, permission) in GRANTING {
        let Some(text) = headers::text(headers, header)? else {
            continue;
        };
        for grantee in text.split(',') {
            let grantee = grantee_of(header, grantee.trim())?;
            grants.push(AclGrant { grantee, permission });
        }
    }
    check_number(grants.len())?;
    match canned {
        None => Ok((!grants.is_empty()).then(|| Acl::of(grants))),
        Some(_) if !grants.is_empty() => {
            let text = "Specifying both Canned ACLs and Header Grants is not allowed";
            Err(Fault::with(Code::InvalidRequest, text))
        }
        Some(name) => {
            let unknown = || Fault::argument(ACL, name, "The specified canned ACL is not valid.");
            Acl::canned(name).map(Some).ok_or_else(unknown)
        }
    }
}

fn check_number(grants: usize) -> Result<(), Fault> {
    if grants > GRANTS_MAX {
        let text = format!("An ACL can have at most {GRANTS_MAX} grants.");
        return Err(Fault::with(Code::InvalidRequest, text));
    }
    Ok(())
}

/// `id="KEY"` or `uri="GROUP"`, with quotes or without.
fn grantee_of(header: &str, text: &str) -> Result<Grantee, Fault> {
    let (kind, value) = text.split_once('=').unwrap_or((text, ""));
    let value = value.trim().trim_matches('"');
    match kind.trim().to_ascii_lowercase().as_str() {
        "id" if !value.is_empty() => Ok(Grantee::Key(AccessKey(value.to_owned()))),
        "uri" => group(value),
        "emailaddress" => Err(Code::UnresolvableGrantByEmailAddress.into()),
        _ => Err(Fault::argument(header, text, "Argument format not recognized")),
    }
}

fn group(uri: &str) -> Result<Grantee, Fault> {
    let found = GROUPS.iter().find(|(known, _)| *known == uri);
    let unknown = || Fault::argument("Grantee/URI", uri, "Invalid group uri");
    found.map(|(_, grantee)| grantee.clone()).ok_or_else(unknown)
}

/// The text under which a list is kept; none for what holds without one.
pub(super) fn text(acl: &Acl) -> Option<String> {
    (acl.owner.is_some() || acl.grants != Acl::private().grants).then(|| acl.to_text())
}

pub(crate) async fn answer<S: ObjectStore>(
    door: &Door<S>,
    operation: &'static Operation,
    call: Call,
) -> Result<Answer, Fault> {
    let bucket = call.bucket(door, action(operation)).await?;
    let settings = door.store.settings(&bucket).await?;
    let rules = settings.rules(&bucket);
    let (key, version) = (call.target.key().cloned(), call.version()?);
    let address = key.as_ref().map(|key| Address {
        bucket: &bucket,
        key,
        version: version.as_ref(),
    });
    let object = match address {
        Some(address) => Some(
            address
                .head(&door.store)
                .await
                .map_err(|error| about_key(error, &call, &bucket))?,
        ),
        None => None,
    };
    let kept = match &object {
        Some(info) => info.metadata.beside.get(ACL).cloned(),
        None => settings.get(Setting::Acl).map(str::to_owned),
    };
    let respond = |answer| object.iter().fold(answer, with_version);
    if operation.method == "GET" {
        let acl = kept.as_deref().filter(|_| rules.uses_lists()).and_then(Acl::parse);
        let is_open = key.is_some() && bucket.is_public() && !(version.is_some() && rules.is_versioned);
        return Ok(respond(Answer::xml(shown(
            &bucket,
            acl.unwrap_or_else(Acl::private),
            is_open,
        ))));
    }
    let origin = call.origin()?;
    let owner = kept.as_deref().and_then(Acl::parse).and_then(|acl| acl.owner);
    let in_headers = named(&call.headers)?;
    let document = call.body.document(&call.headers, door.config.xml_max_bytes).await?;
    let mut acl = match (in_headers, document.is_empty()) {
        (Some(acl), true) => acl,
        (None, false) => read(&document, owner.as_ref().unwrap_or(&bucket.owner))?,
        (Some(_), false) => {
            let text = "Specify the ACL either in headers or in the request body, but not in both.";
            return Err(Fault::with(Code::InvalidRequest, text));
        }
        (None, true) => return Err(Fault::new(Code::MissingSecurityHeader).field("MissingHeaderName", ACL)),
    };
    check(door, rules, &bucket.owner, &acl).await?;
    acl.owner = owner;
    let text = text(&acl);
    if text != kept {
        match address {
            Some(address) => {
                let change = BesideChange::from([(ACL.to_owned(), text)]);
                address.change_beside(&door.store, &origin, change).await?;
            }
            None => {
                let change = SettingsChange::from([(Setting::Acl, text)]);
                door.store.change_settings(&origin, &bucket, change).await?;
            }
        }
    }
    Ok(respond(Answer::empty(StatusCode::OK)))
}

/// Reads the document that sets the list of what `of` owns.
fn read(document: &[u8], of: &AccessKey) -> Result<Acl, Fault> {
    let policy = xml::read(document, &POLICY).map_err(|fault| Fault::with(Code::MalformedACLError, fault.message))?;
    let owner = policy.child("Owner").and_then(|owner| owner.text("ID"));
    if owner.is_some_and(|owner| owner != of.as_str()) {
        return Err(Code::AccessDenied.into());
    }
    let list = policy.children("AccessControlList");
    let grants: Vec<&Element> = list.flat_map(|list| list.children("Grant")).collect();
    check_number(grants.len())?;
    let grants = grants.into_iter().map(|grant| {
        let permission = grant.text("Permission").and_then(Permission::parse);
        let permission = permission.ok_or(Code::MalformedACLError)?;
        let named = |name| grant.child("Grantee")?.text(name);
        let grantee = match (named("ID"), named("URI"), named("EmailAddress")) {
            (Some(id), _, _) if id == of.as_str() => Grantee::Owner,
            (Some(id), _, _) => Grantee::Key(AccessKey(id.to_owned())),
            (None, Some(uri), _) => group(uri)?,
            (None, None, Some(_)) => return Err(Code::UnresolvableGrantByEmailAddress.into()),
            (None, None, None) => {
                let text = "Each Grantee must contain an ID, a URI or an EmailAddress.";
                return Err(Fault::with(Code::MalformedACLError, text));
            }
        };
        Ok(AclGrant { grantee, permission })
    });
    grants.collect::<Result<_, Fault>>().map(Acl::of)
}

/// The document that tells a list. In a public bucket everybody reads every object, whatever its own list says.
fn shown(bucket: &BucketInfo, mut acl: Acl, is_open: bool) -> String {
    let everybody = AclGrant {
        grantee: Grantee::Everybody,
        permission: Permission::Read,
    };
    if is_open && !acl.grants.contains(&everybody) {
        acl.grants.insert(0, everybody);
    }
    let owner = acl.owner.as_ref().unwrap_or(&bucket.owner);
    if let Some(permission) = acl.for_bucket_owner().filter(|_| *owner != bucket.owner) {
        let grantee = Grantee::Key(bucket.owner.clone());
        acl.grants.push(AclGrant { grantee, permission });
    }
    let owner = owner_in(owner.as_str());
    let grants = acl.grants.iter().map(|grant| {
        let uri = GROUPS
            .iter()
            .find(|(_, group)| *group == grant.grantee)
            .map(|(uri, _)| *uri);
        let (kind, content) = match (&grant.grantee, uri) {
            (_, Some(uri)) => ("Group", format!("<URI>{}</URI>", escape(uri))),
            (Grantee::Key(key), None) => ("CanonicalUser", owner_in(key.as_str())),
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
