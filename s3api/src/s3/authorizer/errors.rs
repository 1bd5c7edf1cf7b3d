//! The S3 errors for denied requests and missing objects. They reveal only what the caller is allowed to know.

use tracing::{debug, info};

use super::{Authorizer, is_missing};
use crate::access::{Subject, Verdict, actions};
use crate::bucket::{Action, Caller, EVERYONE};
use crate::error::StoreError;
use crate::http::clock;
use crate::http::error::{Code, DELETE_MARKER, S3Error};
use crate::object::ObjectKey;
use crate::object::version::VERSION_ID;
use crate::s3::caching::Route;
use crate::s3::ops::compatibility;
use crate::s3::server::ServerState;

impl Authorizer<'_> {
    /// Converts a store error about an object. A caller that may not list the bucket does not learn that the object is
    /// missing.
    pub(crate) fn object_error(&self, error: StoreError, key: &ObjectKey) -> S3Error {
        if is_missing(&error) && !self.may_list(key) && !self.reveals_absence(key) {
            Code::AccessDenied.into()
        } else {
            self.convert_error(error, key, self.version.is_some())
        }
    }

    /// The error for an action that is not allowed. In compatibility mode, a writer needs no permission to learn that ACLs are
    /// not supported, but an explicit denial is still reported as one.
    pub(super) async fn rejection(
        &self,
        server: &ServerState,
        action: &'static str,
        key: Option<&ObjectKey>,
        verdict: Verdict,
    ) -> S3Error {
        if matches!(&verdict, Verdict::Denied(reason) if !reason.is_explicit())
            && let Some(error) = compatibility::acl_change_error(self.request, &self.settings)
            && matches!(self.allows(server, "PutObject", Action::Write, key).await, Ok(true))
        {
            return error;
        }
        self.deny(action, key, &verdict)
    }

    /// The error for a key that is stored with a leading slash, which compatibility mode would drop. A caller that may
    /// not list the bucket does not learn that the key exists.
    pub(crate) fn ambiguous_key_error(&self, key: &ObjectKey) -> S3Error {
        if !self.may_list(key) {
            return Code::AccessDenied.into();
        }
        let message = "An object is stored under this key, but compatibility mode drops the leading slash, so the request \
                       is ambiguous. Set the bucket tag trellis-compatibility to off, move or delete the objects with the \
                       prefix /, and set the tag again.";
        S3Error::with(Code::InvalidBucketState, message).field("Key", key.as_str())
    }

    /// On a website, and in compatibility mode as on MinIO, a caller that may read a key also learns that it is missing.
    fn reveals_absence(&self, key: &ObjectKey) -> bool {
        let permission = self.permission("GetObject", Action::Read, Some(key));
        let is_website = self.request.context.route != Route::Api;
        (is_website || self.settings.dialect().is_some())
            && self.evaluate(permission, Subject::None, None) == Verdict::Allowed
    }

    /// Converts a store error about the tags or the lock of an object. As on AWS, these operations are not allowed on a
    /// delete marker even if the request has no version ID.
    pub(crate) fn subresource_error(&self, error: StoreError, key: &ObjectKey) -> S3Error {
        self.convert_error(error, key, true)
    }

    fn convert_error(&self, error: StoreError, key: &ObjectKey, addresses_marker: bool) -> S3Error {
        if let (StoreError::DeleteMarker { version, modified }, true) = (&error, addresses_marker) {
            return S3Error::new(Code::MethodNotAllowed)
                .field("Method", self.request.context.operation.method)
                .field("ResourceType", "DeleteMarker")
                .header("allow", "DELETE")
                .header("last-modified", clock::http(*modified))
                .header(DELETE_MARKER, "true")
                .header(VERSION_ID, version.as_str());
        }
        if !is_missing(&error) {
            return error.into();
        }
        match (error, &self.version) {
            (StoreError::NoSuchVersion, _) if !self.rules().is_versioned => S3Error::new(Code::NoSuchKey),
            (StoreError::NoSuchVersion, Some(version)) => {
                S3Error::new(Code::NoSuchVersion).field("VersionId", version.as_str())
            }
            (error, _) => error.into(),
        }
        .field("Key", key.as_str())
    }

    /// Logs the reason for a denial, and returns an `AccessDenied` error that does not reveal it.
    pub(crate) fn deny(&self, action: &'static str, key: Option<&ObjectKey>, verdict: &Verdict) -> S3Error {
        let action = self.version.as_ref().map_or(action, |_| actions::for_version(action));
        let rule = match verdict {
            Verdict::Denied(reason) => reason.to_string(),
            Verdict::Allowed | Verdict::NeedsObject => "the decision depends on an object that was not read".to_owned(),
        };
        let bucket = self.bucket.name.as_str();
        let object = key.map(ObjectKey::as_str);
        match &self.request.caller {
            Caller::Key(caller) => info!(key = caller.as_str(), action, bucket, object, rule, "access denied"),
            // Anyone can send anonymous requests, so they could flood the log.
            Caller::Anonymous => debug!(key = EVERYONE, action, bucket, object, rule, "access denied"),
        }
        Code::AccessDenied.into()
    }
}
