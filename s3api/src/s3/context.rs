//! The context of a request, and the facts that its operation records for authorisation.

use std::sync::{Arc, OnceLock};

use hyper::header::{HeaderMap, HeaderValue};

use super::caching::Route;
use super::upload_context::UploadContext;
use crate::bucket::{BucketInfo, BucketName};
use crate::http::clock::WallTime;
use crate::http::connection::peer::Peer;
use crate::object::ObjectKey;
use crate::routing::operation::Operation;
use crate::settings::Settings;
use crate::tags::Tags;

/// The header in which a proxy reports the scheme that the client used.
pub(crate) const FORWARDED_SCHEME: &str = "x-forwarded-proto";

/// The operation, time and origin of a request, and the facts that are recorded while it runs.
pub(crate) struct RequestContext {
    pub(super) operation: &'static Operation,
    pub(super) peer: Peer,
    pub(super) now: WallTime,
    pub(crate) route: Route,
    /// The settings of the bucket that the request names, once they are known.
    pub(super) settings: OnceLock<Arc<Settings>>,
    /// The name of the caller in that bucket, if its policy uses names.
    pub(super) caller_name: OnceLock<String>,
    /// The source of a copy as `BUCKET/KEY`, once it is open: under the bucket's own name, and as the request names it.
    pub(super) copy_source: OnceLock<Vec<String>>,
    /// The tags that the object will have, if they do not come from a header.
    pub(super) new_tags: OnceLock<Tags>,
    /// The lock in the document of the request, as the names and values of the equivalent headers.
    pub(super) new_lock: OnceLock<Vec<(&'static str, String)>>,
    /// The multipart upload that the request names, if the policy depends on it.
    pub(super) upload: OnceLock<UploadContext>,
}

impl RequestContext {
    pub(crate) fn new(operation: &'static Operation, peer: Option<&Peer>, now: WallTime) -> RequestContext {
        RequestContext {
            operation,
            peer: peer.copied().unwrap_or_default(),
            now,
            route: Route::default(),
            settings: OnceLock::new(),
            caller_name: OnceLock::new(),
            copy_source: OnceLock::new(),
            new_tags: OnceLock::new(),
            new_lock: OnceLock::new(),
            upload: OnceLock::new(),
        }
    }

    /// Whether the connection is safe from eavesdropping: the client uses TLS to this server or its proxy, or is on
    /// this machine.
    pub(super) fn is_confidential(&self, headers: &HeaderMap) -> bool {
        let is_local = self.peer.address.is_none_or(|address| address.is_loopback());
        let is_https = |scheme: &HeaderValue| scheme.as_bytes().eq_ignore_ascii_case(b"https");
        // The header needs no trusted proxy, because a client that forges it exposes only its own SSE-C key.
        self.peer.secure || is_local || headers.get(FORWARDED_SCHEME).is_some_and(is_https)
    }

    /// The settings of the bucket that the request names.
    pub(crate) fn settings(&self) -> Arc<Settings> {
        self.settings.get().cloned().unwrap_or_default()
    }

    /// Records the source of a copy, before the write is authorised. `requested_name` is the bucket in the request,
    /// which can be an alias.
    pub(super) fn set_copy_source(&self, bucket: &BucketInfo, requested_name: &BucketName, key: &ObjectKey) {
        let mut names = vec![&bucket.name, requested_name];
        names.dedup();
        let sources = names.iter().map(|name| format!("{name}/{}", key.as_str()));
        // This cannot be set already, because a request has only one source.
        let _ = self.copy_source.set(sources.collect());
    }

    /// Records the lock that a PutObjectRetention or a PutObjectLegalHold sets, before it is authorised.
    pub(super) fn set_new_lock(&self, headers: Vec<(&'static str, String)>) {
        // This cannot be set already, because a request has only one document.
        let _ = self.new_lock.set(headers);
    }

    /// Records the tags that a copy or a PutObjectTagging sets, before the write is authorised.
    pub(super) fn set_new_tags(&self, tags: Tags) {
        // This cannot be set already, because a request has only one set of tags.
        let _ = self.new_tags.set(tags);
    }
}
