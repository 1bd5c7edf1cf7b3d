//! An authenticated and routed request, which is the input of every operation.

use std::sync::Arc;

use hyper::header::{HeaderMap, HeaderName, HeaderValue};

use super::address::parse_version;
use super::authorizer::Authorizer;
use super::consistency;
use super::context::RequestContext;
use super::ops::acl;
use super::server::ServerState;
use crate::access::identity::Identity;
use crate::auth::Payload;
use crate::auth::source::UnreadBody;
use crate::bucket::{AccessKey, Action, BucketInfo, Caller, Credential, EVERYONE};
use crate::checksum::{Algorithm, Checksum};
use crate::http::budget::account::Account;
use crate::http::error::{Code, S3Error};
use crate::http::headers;
use crate::http::uri::{Query, Target};
use crate::object::ObjectKey;
use crate::object::version::VersionId;
use crate::store::{Origin, OriginRequest};

/// The parameters of a presigned URL that belong to the signature.
const SIGNATURE_PARAMETERS: [&str; 8] = [
    "x-amz-algorithm",
    "x-amz-credential",
    "x-amz-date",
    "x-amz-expires",
    "x-amz-signedheaders",
    "x-amz-signature",
    "x-amz-security-token",
    "x-amz-content-sha256",
];

const EXPECTED_OWNER: &str = "x-amz-expected-bucket-owner";

/// An authenticated request whose body has not been read yet.
pub(crate) struct S3Request {
    pub(crate) target: Target,
    pub(crate) query: Query,
    pub(crate) headers: HeaderMap,
    pub(crate) caller: Caller,
    pub(crate) credential: Option<Credential>,
    /// The policies and the session of the caller; `None` if it has neither.
    pub(crate) identity: Option<Arc<Identity>>,
    pub(crate) body: UnreadBody,
    pub(crate) context: RequestContext,
}

impl S3Request {
    /// The key that signed the request. Fails with `AccessDenied` for an anonymous request.
    pub(super) fn access_key(&self) -> Result<&AccessKey, S3Error> {
        match &self.caller {
            Caller::Key(key) => Ok(key),
            Caller::Anonymous => Err(Code::AccessDenied.into()),
        }
    }

    /// The author of a change. Call this only after authorisation, because it accepts an anonymous caller as
    /// [`EVERYONE`].
    pub(crate) fn origin(&self) -> Result<Origin, S3Error> {
        let invocation = headers::text(&self.headers, "amz-sdk-invocation-id")?.map(str::to_owned);
        let caller = match &self.caller {
            Caller::Key(key) => key.clone(),
            Caller::Anonymous => AccessKey(EVERYONE.to_owned()),
        };
        let operation = self.context.operation;
        let details = &self.body.raw_body.details;
        let request = Some(OriginRequest {
            operation: operation.name,
            is_signed: self.caller != Caller::Anonymous,
            address: details.peer.address,
            id: Arc::clone(&details.request_id),
        });
        Ok(Origin { caller, invocation, request })
    }

    /// The caller as the initiator of a multipart upload. The users of a role are separate initiators.
    pub(crate) fn initiator(&self) -> Result<Origin, S3Error> {
        let mut origin = self.origin()?;
        if let Some(user) = self.identity.as_deref().and_then(Identity::user_id) {
            origin.caller = user;
        }
        Ok(origin)
    }

    /// Moves the body out, so that it can be consumed while the rest of the request is borrowed.
    pub(crate) fn take_body(&mut self) -> UnreadBody {
        let placeholder = UnreadBody {
            raw_body: self.body.raw_body.clone(),
            payload: Payload::Unsigned,
            idle_timeout: self.body.idle_timeout,
        };
        std::mem::replace(&mut self.body, placeholder)
    }

    /// The account to which the memory of the request is charged.
    pub(crate) fn account(&self) -> Account {
        self.body.raw_body.account()
    }

    /// The key of the object; operations on objects always have one.
    pub(crate) fn object_key(&self) -> Result<ObjectKey, S3Error> {
        self.target.key().cloned().ok_or_else(|| Code::InvalidURI.into())
    }

    /// The version that the query addresses.
    pub(crate) fn version(&self) -> Result<Option<VersionId>, S3Error> {
        let text = self.query.text("versionId");
        text.map(|text| parse_version("versionId", text)).transpose()
    }

    /// Whether the connection is safe from eavesdropping.
    pub(crate) fn is_confidential(&self) -> bool {
        self.context.is_confidential(&self.headers)
    }

    /// Authorises the operation and returns its bucket. `grant` is the per-bucket permission with which an access key
    /// may perform it without any policy or ACL.
    pub(crate) async fn authorize(&self, server: &ServerState, grant: Action) -> Result<BucketInfo, S3Error> {
        let authorizer = self.authorizer(server).await?;
        authorizer.authorize(server, grant).await?;
        acl::authorize_headers(server, &authorizer, self).await?;
        Ok(authorizer.bucket)
    }

    /// Looks up the request's bucket and its access rules, without authorising the operation yet.
    pub(crate) async fn authorizer(&self, server: &ServerState) -> Result<Authorizer<'_>, S3Error> {
        let name = self.target.bucket().ok_or(Code::InvalidURI)?;
        Authorizer::for_bucket(self, server, name, EXPECTED_OWNER).await
    }
}

/// Adds the headers that a presigned URL carries in its query. A header that is sent in both ways must have the same
/// value.
///
/// The SDK for JavaScript signs the checksum of an empty body into an upload URL, because it does not know the real
/// checksum. That value is never intended, so it is ignored. Other checksums are enforced, although AWS does not
/// enforce them.
pub(crate) fn with_query_headers(mut headers: HeaderMap, query: &Query) -> Result<HeaderMap, S3Error> {
    for (name, value) in query.iter() {
        let name = name.to_ascii_lowercase();
        let is_s3_header = name.starts_with("x-amz-") && !SIGNATURE_PARAMETERS.contains(&name.as_str());
        let is_header = is_s3_header || consistency::is_mode_parameter(&name);
        if !is_header || name == "x-amz-sdk-checksum-algorithm" || is_empty_body_checksum(&name, value) {
            continue;
        }
        let invalid = || S3Error::argument(&name, value, "The header in the query is not valid");
        let header = HeaderName::try_from(&name).map_err(|_| invalid())?;
        let value = HeaderValue::from_bytes(value.as_bytes()).map_err(|_| invalid())?;
        if headers.get(&header).is_some_and(|in_header| *in_header != value) {
            return Err(invalid());
        }
        headers.insert(header, value);
    }
    Ok(headers)
}

fn is_empty_body_checksum(name: &str, value: &str) -> bool {
    let algorithm = Algorithm::ALL.into_iter().find(|algorithm| algorithm.header() == name);
    algorithm.is_some_and(|algorithm| Checksum::of(algorithm, b"").to_base64() == value)
}
