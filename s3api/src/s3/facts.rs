//! The values of the policy condition keys (the *facts*) for one action of a request.
//!
//! A key has a value only if AWS defines it for the action, and if the operation acts on the header or parameter.
//! Otherwise a client could satisfy a condition with input that has no effect.

use std::borrow::Cow;
use std::cell::OnceCell;

use hyper::header::AUTHORIZATION;

use super::request::S3Request;
use crate::access::actions;
use crate::access::budget::Evaluation;
use crate::access::facts::{COPY_SOURCE, Facts, IF_MATCH, Key, SESSION_NAME, Source, UPLOAD_HEADERS};
use crate::access::identity::{principal_arn, principal_type};
use crate::bucket::Caller;
use crate::http::{clock, headers, xml};
use crate::object::condition::WriteCondition;
use crate::object::lock::RETAIN_UNTIL;
use crate::object::{ObjectInfo, Timestamp};
use crate::routing::headers::LOCK;
use crate::settings::lifecycle::DAY_MS;
use crate::tags::{HEADER as TAGGING, OBJECT_TAGS_MAX, Tags};

const PAYLOAD_HASH: &str = "x-amz-content-sha256";
/// The operations that create an object; a part is not an object yet.
const CREATING_OPERATIONS: [&str; 4] = ["PutObject", "CopyObject", "CompleteMultipartUpload", "PostObject"];
/// The operations whose headers describe a new object.
const DESCRIBING_OPERATIONS: [&str; 4] = ["PutObject", "CopyObject", "CreateMultipartUpload", "PostObject"];

/// Values for one object that do not come from the headers or the query.
#[derive(Clone, Copy, Default)]
pub(super) struct Entry<'e> {
    /// The addressed version.
    pub(super) version_id: Option<&'e str>,
    /// The `ETag` of an entry of DeleteObjects.
    pub(super) etag: Option<&'e str>,
    /// The prefix of a listing that would show whether the object exists.
    pub(super) prefix: Option<&'e str>,
}

/// The facts for one action of a request.
pub(super) struct RequestFacts<'c> {
    request: &'c S3Request,
    action: &'static str,
    caller_name: Option<&'c str>,
    entry: Entry<'c>,
    /// The stored object.
    object: Option<&'c ObjectInfo>,
    evaluation: &'c Evaluation,
    existing_tags: OnceCell<Tags>,
    header_tags: OnceCell<Tags>,
}

impl Facts for RequestFacts<'_> {
    fn values(&self, key: &Key) -> Vec<Cow<'_, str>> {
        let source = match key {
            // Whether this key exists for an action differs between `Allow` and `Deny`, so the policy checks that
            // itself.
            Key::ExistingTag(tag) => {
                let tags =
                    self.object.map(|object| self.existing_tags.get_or_init(|| Tags::from_metadata(&object.metadata)));
                return borrowed(tags.and_then(|tags| tags.get(tag)));
            }
            Key::Claim(name) => {
                let identity = self.request.identity.as_ref().filter(|_| name == SESSION_NAME);
                return borrowed(identity.and_then(|identity| Some(identity.session.as_ref()?.name.as_str())));
            }
            Key::Known(_) | Key::RequestTag(_) if !self.defines(key) => return Vec::new(),
            Key::RequestTag(tag) => return borrowed(self.new_tags().get(tag)),
            Key::Known(known_key) => known_key.source,
        };
        let context = &self.request.context;
        let names = || self.caller_name.into_iter().chain(self.caller());
        let is_role = self.request.identity.as_ref().is_some_and(|identity| identity.is_role);
        match source {
            Source::TagNames => borrowed(self.new_tags().iter().map(|tag| tag.key.as_str())),
            Source::Parameter(name) => borrowed(self.parameter(name)),
            Source::Header(COPY_SOURCE) => {
                borrowed(context.copy_source.get().into_iter().flatten().map(String::as_str))
            }
            Source::Header(name) => borrowed(self.effective_header(name)),
            Source::Address => owned(context.peer.address),
            Source::Tls => boolean(context.peer.secure),
            Source::TlsVersion => borrowed(context.peer.tls_version),
            Source::Never => boolean(false),
            Source::Creation => boolean(CREATING_OPERATIONS.contains(&context.operation.name)),
            Source::RetainUntil => owned(self.retain_until().map(clock::iso_ms)),
            Source::RetentionDays => {
                let remaining_s = |until: Timestamp| until.seconds().saturating_sub_signed(context.now.seconds());
                owned(self.retain_until().map(|until| remaining_s(until).div_ceil(DAY_MS / 1000)))
            }
            Source::Date => owned([clock::iso(context.now)]),
            Source::Epoch => owned([context.now.seconds()]),
            Source::Caller => borrowed(self.caller()),
            Source::CallerName => borrowed(names()),
            Source::CallerArn => owned(names().map(|name| principal_arn(is_role, name))),
            Source::CallerKind => borrowed([self.caller().map_or("Anonymous", |_| principal_type(is_role))]),
            Source::AuthType => borrowed(self.signature().map(|signature| signature.auth_type)),
            Source::SignatureVersion => borrowed(self.signature().map(|signature| signature.version)),
            Source::SignatureAge => {
                let signed_at = self.signature().and_then(|signature| clock::parse_any(signature.date?));
                owned(signed_at.map(|signed_at| (context.now.seconds() - signed_at.seconds()).max(0) * 1000))
            }
        }
    }

    fn evaluation(&self) -> Option<&Evaluation> {
        Some(self.evaluation)
    }
}

/// How a request was signed.
struct Signature<'c> {
    auth_type: &'static str,
    version: &'static str,
    /// The signing time. Presigned URLs and forms of Version 2 have none.
    date: Option<&'c str>,
}

impl<'c> RequestFacts<'c> {
    pub(super) fn new(
        request: &'c S3Request,
        action: &'static str,
        caller_name: Option<&'c str>,
        entry: Entry<'c>,
        object: Option<&'c ObjectInfo>,
        evaluation: &'c Evaluation,
    ) -> RequestFacts<'c> {
        RequestFacts {
            request,
            action,
            caller_name,
            entry,
            object,
            evaluation,
            existing_tags: OnceCell::new(),
            header_tags: OnceCell::new(),
        }
    }

    /// The tags that the request gives an object. Invalid tags count as none, and the operation rejects them.
    pub(super) fn new_tags(&self) -> &Tags {
        let context = &self.request.context;
        let from_upload = || context.upload.get().map(|upload| &upload.tags);
        let from_header = || {
            let text = self.header(TAGGING).filter(|_| DESCRIBING_OPERATIONS.contains(&context.operation.name));
            let tags = text.and_then(Tags::decode);
            tags.and_then(|tags| tags.checked(OBJECT_TAGS_MAX).ok()).unwrap_or_default()
        };
        let recorded = context.new_tags.get().or_else(from_upload);
        recorded.unwrap_or_else(|| self.header_tags.get_or_init(from_header))
    }

    /// Whether the condition key exists for the action. A write that also sets an ACL or tags needs further actions,
    /// such as `PutObjectAcl`. Those actions also have the condition keys of the write itself.
    fn defines(&self, key: &Key) -> bool {
        let operation_action = || actions::for_operation(self.request.context.operation.name);
        key.exists_for(self.action) || (self.action.starts_with("Put") && key.exists_for(operation_action()))
    }

    fn parameter(&self, name: &str) -> Option<&str> {
        let in_query = self.request.query.get(name);
        let in_query = in_query.filter(|_| self.request.context.operation.parameters.contains(&name));
        match name {
            "prefix" => self.entry.prefix.or(in_query),
            "delimiter" => in_query,
            "versionId" => self.entry.version_id,
            // Operations ignore the other parameters if they are empty.
            _ => in_query.filter(|value| !value.is_empty()),
        }
    }

    /// The value of a header, if the operation acts on it. Parts have the headers of their upload.
    fn effective_header(&self, name: &str) -> Option<&str> {
        let operation = self.request.context.operation;
        let is_effective = match name {
            IF_MATCH if operation.name == "DeleteObjects" => return self.entry.etag,
            IF_MATCH => operation.name == "DeleteObject" || CREATING_OPERATIONS.contains(&operation.name),
            // Values other than `*` let a write replace the object, so they do not guarantee a creation.
            "if-none-match" => {
                let condition = headers::write_condition(&self.request.headers).ok()?;
                let only_creates = condition.if_none_match == WriteCondition::create().if_none_match;
                return (only_creates && CREATING_OPERATIONS.contains(&operation.name)).then_some("*");
            }
            _ if LOCK.contains(&name) && self.request.context.new_lock.get().is_some() => {
                let mut values = self.request.context.new_lock.get()?.iter();
                return values.find(|(header, _)| *header == name).map(|(_, value)| value.as_str());
            }
            PAYLOAD_HASH => !operation.is_form(),
            _ if !name.starts_with("x-amz-") => true,
            _ if UPLOAD_HEADERS.contains(&name) && operation.selectors.contains(&"uploadId") => {
                return self.request.context.upload.get()?.headers.get(name);
            }
            _ if UPLOAD_HEADERS.contains(&name) && DESCRIBING_OPERATIONS.contains(&operation.name) => true,
            _ => operation.headers.iter().any(|group| group.contains(&name)),
        };
        self.header(name).filter(|_| is_effective)
    }

    fn retain_until(&self) -> Option<Timestamp> {
        xml::parse_iso_time(self.effective_header(RETAIN_UNTIL)?)
    }

    fn header(&self, name: &str) -> Option<&'c str> {
        headers::text(&self.request.headers, name).ok().flatten()
    }

    fn caller(&self) -> Option<&'c str> {
        match &self.request.caller {
            Caller::Key(key) => Some(key.as_str()),
            Caller::Anonymous => None,
        }
    }

    /// How the request was signed, according to only the headers and parameters that authentication used.
    fn signature(&self) -> Option<Signature<'c>> {
        self.caller()?;
        let query = &self.request.query;
        let date = self.header("x-amz-date");
        let (auth_type, is_version_4, date) = match self.header(AUTHORIZATION.as_str()) {
            // Forms of Version 4 must have the date as a field, and those of Version 2 have none.
            _ if self.request.context.operation.is_form() => ("POST", date.is_some(), date),
            Some(text) => ("REST-HEADER", text.trim_start().starts_with("AWS4"), date.or(self.header("date"))),
            None if query.has("X-Amz-Signature") => ("REST-QUERY-STRING", true, query.get("X-Amz-Date")),
            None => ("REST-QUERY-STRING", false, None),
        };
        let version = if is_version_4 { "AWS4-HMAC-SHA256" } else { "AWS" };
        Some(Signature { auth_type, version, date })
    }
}

fn borrowed<'v>(values: impl IntoIterator<Item = &'v str>) -> Vec<Cow<'v, str>> {
    values.into_iter().map(Cow::Borrowed).collect()
}

fn owned(values: impl IntoIterator<Item = impl ToString>) -> Vec<Cow<'static, str>> {
    values.into_iter().map(|value| value.to_string().into()).collect()
}

fn boolean(value: bool) -> Vec<Cow<'static, str>> {
    borrowed([if value { "true" } else { "false" }])
}
