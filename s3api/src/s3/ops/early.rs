//! The headers of a copy or a multipart completion whose response [starts early](crate::http::delayed).
//!
//! They are determined only once the write has become slow, so a fast one needs no further call to the store.

use std::convert::Infallible;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use hyper::header::{HeaderName, HeaderValue};
use tokio::time::sleep;

use super::read::now;
use super::settings::encryption::{echo_key_md5, with_encryption};
use super::settings::lifecycle::{EXPIRATION, expiration};
use crate::bucket::BucketInfo;
use crate::encryption::CUSTOMER_KEY_MD5;
use crate::http::response::S3Response;
use crate::object::version::VERSION_ID;
use crate::object::{Metadata, ObjectKey, Timestamp};
use crate::reads::{SESSION, SessionToken};
use crate::s3::request::S3Request;
use crate::s3::server::ServerState;
use crate::settings::Settings;
use crate::settings::versioning::Versioning;
use crate::store::Rest;
use crate::store::scan::UploadId;
use crate::task_context;

/// The interval between attempts to reserve a version ID.
const RESERVATION_INTERVAL: Duration = Duration::from_secs(1);
/// The time within which even a slow write is expected to finish: the copy of 5 GiB at 4 Mbit/s.
const SLOW_WRITE_MS: u64 = 3 * 3600 * 1000;
/// The number of parts whose sizes are read at once.
const PAGE_PARTS: usize = 1_000;

/// Runs a write. If it is slow, also runs `prediction`, and starts the response with the headers that it returns.
pub(super) async fn with_early_response<T>(
    write: impl Future<Output = T>,
    prediction: impl Future<Output = Option<S3Response>>,
) -> T {
    let start_response = async {
        if let Some(early_response) = task_context::with(|context| context.early_response.take()).flatten() {
            early_response.until_due().await;
            if let Some(response) = prediction.await {
                early_response.start(response.headers);
            }
        }
        pending::<Infallible>().await
    };
    tokio::select! {
        biased;
        result = write => result,
        never = start_response => match never {},
    }
}

/// Predicts the headers of the response to a write. A prediction is `None` if a header cannot be known in advance.
pub(super) struct Predictor<'a> {
    server: &'a ServerState,
    bucket: &'a BucketInfo,
    key: &'a ObjectKey,
    settings: Arc<Settings>,
    customer_key_md5: Option<HeaderValue>,
}

impl<'a> Predictor<'a> {
    /// A predictor for a request that has been authorised to write this key.
    pub(super) fn new(
        server: &'a ServerState,
        request: &S3Request,
        bucket: &'a BucketInfo,
        key: &'a ObjectKey,
    ) -> Self {
        Predictor {
            server,
            bucket,
            key,
            settings: request.context.settings(),
            customer_key_md5: request.headers.get(CUSTOMER_KEY_MD5).cloned(),
        }
    }

    /// The response to the write of an object.
    pub(super) async fn object(&self, metadata: &Metadata, size: u64) -> Option<S3Response> {
        let start = now(self.server);
        let expiration_at = |modified| expiration(&self.settings, self.key, (size, modified, metadata));
        // The expiration depends on the day on which the write finishes, so it is omitted if that is uncertain.
        let latest = expiration_at(Timestamp::from_ms(start.ms() + SLOW_WRITE_MS));
        let header = expiration_at(start).filter(|earliest| Some(earliest) == latest.as_ref());
        let response = self.common_headers(metadata).opt_header(HeaderName::from_static(EXPIRATION), header);
        if self.settings.versioning() != Versioning::Enabled {
            return Some(response);
        }
        let version = loop {
            match self.server.store.reserve_version(self.bucket, self.key).await {
                Some(version) => break version,
                None => sleep(RESERVATION_INTERVAL).await,
            }
        };
        let response = response.header(HeaderName::from_static(VERSION_ID), version.as_str());
        let reservation = task_context::with(|context| context.reservation.clone()).flatten()?;
        reservation.assign(version).then_some(response)
    }

    /// The response to the write of a part.
    pub(super) async fn part(&self, upload: &UploadId) -> Option<S3Response> {
        Some(self.common_headers(&self.upload_metadata(upload).await?))
    }

    /// The response to the completion of an upload with these part numbers, in ascending order. `None` if an earlier
    /// request has completed it, because its version ID is then fixed.
    pub(super) async fn completion(&self, upload: &UploadId, numbers: &[u16]) -> Option<S3Response> {
        let metadata = self.upload_metadata(upload).await?;
        // The size is needed only for lifecycle rules. The parts are listed at least once anyway, because the listing
        // fails if the upload has already been completed.
        let needs_size = self.settings.lifecycle().is_some();
        let limit = if needs_size { PAGE_PARTS } else { 1 };
        let store = &self.server.store;
        let mut size = 0_u64;
        let mut after = 0;
        loop {
            let page = store.list_parts(self.bucket, self.key, upload, after, limit, None);
            let page = page.await.ok()?;
            for part in &page.parts {
                if numbers.binary_search(&part.number).is_ok() {
                    size = size.saturating_add(part.size);
                }
            }
            if !needs_size || page.rest == Rest::End {
                return self.object(&metadata, size).await;
            }
            after = page.parts.last()?.number;
        }
    }

    async fn upload_metadata(&self, upload: &UploadId) -> Option<Metadata> {
        let metadata = self.server.store.upload_metadata(self.bucket, self.key, upload);
        metadata.await.ok()
    }

    /// The encryption headers and, if the bucket allows reads without a quorum, a session token that makes the client's
    /// next read linearizable. That token is valid whatever the write does.
    fn common_headers(&self, metadata: &Metadata) -> S3Response {
        let has_sessions = self.settings.consistency().allows_local_reads();
        let token = has_sessions.then(|| SessionToken::Quorum.to_string());
        let mut response = with_encryption(S3Response::xml(Bytes::new()), metadata);
        if let Some(md5) = &self.customer_key_md5 {
            echo_key_md5(&mut response, md5.clone());
        }
        response.opt_header(HeaderName::from_static(SESSION), token)
    }
}
