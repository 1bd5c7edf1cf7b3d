//! How an S3 operation is selected, and which of its headers and parameters are supported.
//!
//! A request matches the first row of [`TABLE`] with its method, scope and selectors. Headers and parameters that S3
//! does not define (see [`service_model`]) are ignored, except for [MinIO's extensions](minio). Those that S3
//! defines but the row does not list are rejected, unless their value has no effect. Headers in the query of a
//! presigned URL are treated as headers.

use hyper::Method;
use hyper::header::HeaderMap;

use super::table::TABLE;
use super::{minio, search, service_model};
use crate::http::error::{Code, S3Error};
use crate::http::uri::{Query, Target};

/// The kind of resource that an operation addresses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scope {
    /// All buckets.
    Service,
    /// A bucket.
    Bucket,
    /// An object.
    Object,
}

/// The level of support for an operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Support {
    /// The operation is implemented.
    Full(Handler),
    /// The feature is unsupported, and the response reports it as disabled or absent.
    Fixed,
    /// A write that succeeds if it would change nothing, and otherwise returns `501 NotImplemented`.
    AsIs,
    /// The operation returns `501 NotImplemented`.
    Refused,
}

/// The handlers of the implemented operations.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names are those of the S3 API")]
pub enum Handler {
    ListBuckets,
    GetBucketLocation,
    ListMultipartUploads,
    ListObjectsV2,
    ListObjects,
    ListObjectVersions,
    HeadBucket,
    CreateBucket,
    DeleteBucket,
    DeleteObjects,
    ListParts,
    GetObject,
    HeadObject,
    GetObjectAttributes,
    UploadPartCopy,
    UploadPart,
    CopyObject,
    PutObject,
    AbortMultipartUpload,
    DeleteObject,
    CreateMultipartUpload,
    CompleteMultipartUpload,
    BucketPolicy,
    PublicAccessBlock,
    OwnershipControls,
    Acl,
    BucketCors,
    BucketWebsite,
    Tagging,
    Annotations,
    Lifecycle,
    BucketEncryption,
    Notification,
    PostObject,
    GetBucketVersioning,
    PutBucketVersioning,
    GetObjectLockConfiguration,
    PutObjectLockConfiguration,
    GetObjectRetention,
    GetObjectLegalHold,
    /// `PutObjectRetention` and `PutObjectLegalHold`.
    PutObjectLock,
}

/// An S3 operation: one row of the routing table.
#[derive(Debug, Clone, Copy)]
pub struct Operation {
    /// The operation's name in the S3 API.
    pub name: &'static str,
    /// The HTTP method.
    pub method: &'static str,
    /// The kind of resource that the operation addresses.
    pub scope: Scope,
    /// The parameters (`name` or `name=value`) and headers (`@name`) that distinguish the operation from other
    /// operations with the same method and scope.
    pub selectors: &'static [&'static str],
    /// The level of support.
    pub support: Support,
    /// The supported parameters, in addition to the selectors.
    pub parameters: &'static [&'static str],
    /// The groups of supported `x-amz-` headers.
    pub headers: &'static [&'static [&'static str]],
}

/// Most requests address an object, and most rows do not, so those requests start their search here.
const FIRST_OBJECT_ROW: usize = {
    let mut row = 0;
    while !matches!(TABLE[row].scope, Scope::Object) {
        row += 1;
    }
    row
};

/// The headers that every operation honours, or that have no effect here. The most frequent come first.
const COMMON: [&str; 6] = [
    "x-amz-date",
    "x-amz-content-sha256",
    "x-amz-user-agent",
    "x-amz-expected-bucket-owner",
    "x-amz-request-payer",
    "x-amz-sdk-checksum-algorithm",
];

/// Unsupported headers, with the values that request the default behaviour. Values are compared case-insensitively.
const NO_OP_VALUES: [(&str, &[&str]); 2] =
    [("x-amz-bucket-namespace", &["global"]), ("x-amz-object-lock-event-hold", &["OFF"])];

/// The values with which an unsupported header is accepted, because they have no effect.
pub(super) fn no_op_values(header: &str) -> &'static [&'static str] {
    let found = NO_OP_VALUES.iter().find(|(name, _)| *name == header);
    found.map_or(&[], |(_, values)| values)
}

impl Operation {
    /// Selects the operation of a request.
    pub(crate) fn from_request(
        method: &Method,
        target: &Target,
        query: &Query,
        headers: &HeaderMap,
    ) -> Result<&'static Operation, S3Error> {
        let scope = match target {
            Target::Service => Scope::Service,
            Target::Bucket(_) => Scope::Bucket,
            Target::Object(..) => Scope::Object,
        };
        let has_query = query.iter().next().is_some();
        let is_selected = |selector: &str| match selector.strip_prefix('@') {
            Some(header) => headers.contains_key(header),
            None if !has_query => false,
            None => match selector.split_once('=') {
                Some((name, value)) => query.get(name) == Some(value),
                None => query.has(selector),
            },
        };
        let first_row = if scope == Scope::Object { FIRST_OBJECT_ROW } else { 0 };
        TABLE[first_row..]
            .iter()
            .filter(|row| row.scope == scope && row.method == method.as_str())
            .find(|row| row.selectors.iter().all(|selector| is_selected(selector)))
            .ok_or_else(|| {
                let extension = minio::check_parameters(scope, query).err();
                extension.unwrap_or_else(|| S3Error::new(Code::MethodNotAllowed).field("Method", method.as_str()))
            })
    }

    /// Whether this is a browser form upload. Its signature is in the body, so the caller is unknown until that is
    /// read.
    pub(crate) fn is_form(&self) -> bool {
        self.name == "PostObject"
    }

    /// Rejects the parameters and headers that S3 defines but the operation does not support.
    pub(crate) fn check(&self, query: &Query, headers: &HeaderMap) -> Result<(), S3Error> {
        if self.support == Support::Refused {
            return Err(S3Error::not_implemented(self.name));
        }
        minio::check(self.name, self.scope, query, headers)?;
        self.check_selectors(query)?;
        search::check(self.name, query, headers)?;
        for (name, value) in query.iter() {
            self.check_parameter(name, value)?;
        }
        for (name, value) in headers.iter().filter(|(name, _)| !self.honours_header(name.as_str())) {
            self.check_header(name.as_str(), &String::from_utf8_lossy(value.as_bytes()))?;
        }
        Ok(())
    }

    /// Rejects the selectors of other operations. If they were ignored, `DELETE /bucket?versioning` would delete the
    /// bucket.
    fn check_selectors(&self, query: &Query) -> Result<(), S3Error> {
        let mut names: Vec<&str> = query.iter().map(|(name, _)| name).collect();
        names.retain(|name| service_model::is_selector(name));
        let Some(unsupported) = names.iter().copied().find(|name| !self.supports_parameter(name)) else {
            return Ok(());
        };
        if names.iter().all(|name| !self.supports_parameter(name)) {
            let error = S3Error::new(Code::MethodNotAllowed).field("Method", self.method);
            return Err(error.field("ResourceType", unsupported));
        }
        names.sort_unstable();
        let text = format!("Conflicting query string parameters: {}", names.join(", "));
        Err(S3Error::argument("ResourceType", unsupported, text))
    }

    fn check_parameter(&self, name: &str, value: &str) -> Result<(), S3Error> {
        // Parameters that start with `x-` belong to the signature, are headers, or are always ignored by S3.
        let is_extension = name.get(..2).is_some_and(|start| start.eq_ignore_ascii_case("x-"));
        if is_extension || self.supports_parameter(name) {
            return Ok(());
        }
        if name == "versionId" {
            return Err(S3Error::argument(name, value, "This operation does not accept a version-id."));
        }
        if let Some((_, _, text)) = MISPLACED.iter().find(|(row, misplaced, _)| (*row, *misplaced) == (self.name, name))
        {
            return Err(S3Error::argument(name, value, *text));
        }
        // S3 selects operations by parameters without a value. A request for an operation that is newer than the
        // service model must not fall back to a PutObject, which would store its document, or to a delete.
        let names_operation = value.is_empty() && self.method != "GET" && self.method != "HEAD";
        if names_operation || service_model::is_parameter(self.name, name) {
            return Err(S3Error::not_implemented(&format!("The parameter {name} of {}", self.name)));
        }
        Ok(())
    }

    /// Whether the operation supports the parameter.
    pub(super) fn supports_parameter(&self, name: &str) -> bool {
        let selects = |selector: &str| selector.split('=').next() == Some(name);
        self.selectors.iter().any(|selector| selects(selector)) || self.parameters.contains(&name)
    }

    /// Rejects an unsupported header, unless its value has no effect.
    fn check_header(&self, name: &str, value: &str) -> Result<(), S3Error> {
        if !service_model::is_header(self.name, name) || value.is_empty() {
            return Ok(());
        }
        if !service_model::is_value(name, value) {
            return Err(S3Error::argument(name, value, "The value of the header is not defined by S3."));
        }
        let no_ops = no_op_values(name);
        if no_ops.iter().any(|no_op| no_op.eq_ignore_ascii_case(value)) {
            return Ok(());
        }
        let header = format!("header {name} of {}", self.name);
        Err(S3Error::not_implemented(&if no_ops.is_empty() {
            format!("The {header}")
        } else {
            format!("The value {value} of the {header}")
        }))
    }

    /// Whether the operation supports every value of the header.
    pub(super) fn honours_header(&self, name: &str) -> bool {
        !name.starts_with("x-amz-") || COMMON.contains(&name) || self.headers.iter().any(|group| group.contains(&name))
    }
}

/// The parameters that S3 rejects because they belong to the other version of the listing. If they were ignored, the
/// client would fetch the first page forever.
const MISPLACED: [(&str, &str, &str); 3] = [
    ("ListObjects", "continuation-token", "continuation-token is only supported with list-type=2."),
    ("ListObjects", "start-after", "start-after is only supported with list-type=2."),
    ("ListObjectsV2", "marker", "marker is not supported with list-type=2."),
];

#[cfg(test)]
mod tests {
    use hyper::header::HeaderValue;

    use super::*;

    fn route(method: Method, path: &str, headers: &[(&'static str, &str)]) -> (&'static str, Result<(), Code>) {
        let (path, query) = path.split_once('?').unwrap_or((path, ""));
        let query = Query::parse(query).unwrap();
        let target = Target::parse(path, "", None).unwrap();
        let mut map = HeaderMap::new();
        for (name, value) in headers {
            map.insert(*name, HeaderValue::from_bytes(value.as_bytes()).unwrap());
        }
        let row = Operation::from_request(&method, &target, &query, &map).unwrap();
        (row.name, row.check(&query, &map).map_err(|error| error.code))
    }

    #[test]
    fn requests_select_their_operation() {
        let cases = [
            (Method::GET, "/", "ListBuckets"),
            (Method::GET, "/bucket", "ListObjects"),
            (Method::GET, "/bucket?list-type=2&prefix=x", "ListObjectsV2"),
            (Method::GET, "/bucket?uploads", "ListMultipartUploads"),
            (Method::PUT, "/bucket", "CreateBucket"),
            (Method::POST, "/bucket?delete", "DeleteObjects"),
            (Method::GET, "/bucket/key?x-id=GetObject", "GetObject"),
            (Method::GET, "/bucket/key?uploadId=1", "ListParts"),
            (Method::PUT, "/bucket/key", "PutObject"),
            (Method::PUT, "/bucket/key?partNumber=1&uploadId=2", "UploadPart"),
            (Method::POST, "/bucket/key?uploads", "CreateMultipartUpload"),
            (Method::POST, "/bucket/key?uploadId=2", "CompleteMultipartUpload"),
            (Method::DELETE, "/bucket/key?uploadId=2", "AbortMultipartUpload"),
            (Method::GET, "/bucket?versioning", "GetBucketVersioning"),
        ];
        for (method, path, name) in cases {
            assert_eq!(route(method, path, &[]), (name, Ok(())), "{path}");
        }
        let source = [("x-amz-copy-source", "/a/b")];
        assert_eq!(route(Method::PUT, "/bucket/key", &source), ("CopyObject", Ok(())));
        assert_eq!(route(Method::PUT, "/bucket/key?partNumber=1&uploadId=2", &source), ("UploadPartCopy", Ok(())));
    }

    #[test]
    fn input_that_s3_does_not_define_is_ignored() {
        let undefined = [("x-amz-api-version", "2006-03-01"), ("x-amz-hello", "1"), ("x-amz-meta-a", "1")];
        assert_eq!(route(Method::PUT, "/bucket", &undefined), ("CreateBucket", Ok(())));
        assert_eq!(route(Method::PUT, "/bucket/key?customer=7", &undefined), ("PutObject", Ok(())));
        assert_eq!(route(Method::GET, "/bucket/key?customer", &undefined), ("GetObject", Ok(())));
        let lifecycle = route(Method::GET, "/bucket?lifecycle&withUpdatedAt=true", &[]);
        assert_eq!(lifecycle, ("GetBucketLifecycleConfiguration", Ok(())));
        assert_eq!(route(Method::GET, "/bucket?list-type=1", &[]), ("ListObjects", Ok(())));
        // S3 defines this header, but not for this operation.
        assert_eq!(route(Method::GET, "/bucket/key", &[("x-amz-acl", "public-read")]).1, Ok(()));
    }

    #[test]
    fn headers_that_s3_defines_are_honoured_or_rejected() {
        let put = |name, value| route(Method::PUT, "/bucket/key", &[(name, value)]).1;
        let rejected = Err(Code::NotImplemented);
        assert_eq!(put("x-amz-object-lock-mode", "COMPLIANCE"), Ok(()));
        assert_eq!(put("x-amz-object-lock-event-hold", "ON"), rejected);
        assert_eq!(put("x-amz-object-lock-event-hold", "maybe"), Err(Code::InvalidArgument));
        let bucket = |name, value| route(Method::PUT, "/bucket", &[(name, value)]).1;
        assert_eq!(bucket("x-amz-bucket-namespace", "account-regional"), rejected);
    }

    #[test]
    fn header_values_without_effect_are_accepted() {
        let put = |name, value| route(Method::PUT, "/bucket/key", &[(name, value)]).1;
        for (name, value) in
            [("x-amz-tagging", ""), ("x-amz-object-lock-event-hold", "OFF"), ("x-amz-storage-class", "STANDARD_IA")]
        {
            assert_eq!(put(name, value), Ok(()), "{name}: {value}");
        }
        let bucket = |name, value| route(Method::PUT, "/bucket", &[(name, value)]).1;
        assert_eq!(bucket("x-amz-bucket-namespace", "global"), Ok(()));
        for directive in ["COPY", "EXCLUDE"] {
            let copy = [("x-amz-copy-source", "/a/b"), ("x-amz-object-annotation-directive", directive)];
            assert_eq!(route(Method::PUT, "/bucket/key", &copy), ("CopyObject", Ok(())));
        }
    }

    /// Otherwise these requests would overwrite an object, or delete an object or a bucket.
    #[test]
    fn unknown_selectors_do_not_fall_back_to_another_operation() {
        let error_of = |method, path| route(method, path, &[]).1.unwrap_err();
        for path in ["/bucket?somethingNew", "/bucket/key?somethingNew", "/bucket/key?somethingNew=&a=b"] {
            assert_eq!(error_of(Method::PUT, path), Code::NotImplemented);
            assert_eq!(error_of(Method::DELETE, path), Code::NotImplemented);
        }
        assert_eq!(error_of(Method::DELETE, "/bucket?versioning"), Code::MethodNotAllowed);
        assert_eq!(error_of(Method::DELETE, "/bucket/key?acl=1"), Code::MethodNotAllowed);
        assert_eq!(error_of(Method::PUT, "/bucket/key?partNumber=1"), Code::MethodNotAllowed);
        assert_eq!(error_of(Method::PUT, "/bucket/key?versionId=1"), Code::InvalidArgument);
        assert_eq!(error_of(Method::GET, "/bucket?uploads&versioning"), Code::InvalidArgument);
        // The other version of the listing would restart at the first key.
        assert_eq!(error_of(Method::GET, "/bucket?continuation-token=x"), Code::InvalidArgument);
        assert_eq!(error_of(Method::GET, "/bucket?list-type=2&marker=x"), Code::InvalidArgument);
    }

    #[test]
    fn no_row_hides_another() {
        for (position, row) in TABLE.iter().enumerate() {
            let earlier =
                TABLE.iter().take(position).filter(|other| other.method == row.method && other.scope == row.scope);
            for other in earlier {
                let hides = other.selectors.iter().all(|selector| row.selectors.contains(selector));
                assert!(!hides, "{} hides {}", other.name, row.name);
            }
        }
        let mut names: Vec<&str> = TABLE.iter().map(|row| row.name).collect();
        names.sort_unstable();
        names.dedup();
        assert_eq!(names.len(), TABLE.len());
    }
}
