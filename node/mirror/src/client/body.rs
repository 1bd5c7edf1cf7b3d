//! The bodies of requests and responses.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use http_body_util::BodyExt;
use hyper::body::{Body, Frame, Incoming};
use hyper::header::HeaderMap;
use tokio::sync::mpsc;
use trellis_env::Boxed;

use super::{STALL_TIMEOUT, header};
use crate::error::{Error, Result};
use crate::session::Session;

/// Under a rate limit, bodies pass in chunks of this size, so that no connection is idle for long.
const THROTTLED_CHUNK_BYTES: usize = 16 << 10;

/// The body of a request. A stream that ends before its `Content-Length` aborts the request.
pub(crate) enum Payload {
    Complete(Bytes),
    Stream(mpsc::Receiver<Bytes>),
}

impl Payload {
    /// A body in memory, which is sent no faster than the rate limit allows.
    pub(super) fn paced(session: &Arc<Session>, mut bytes: Bytes) -> Payload {
        if session.options.bytes_per_s.is_none() || bytes.len() <= THROTTLED_CHUNK_BYTES {
            return Payload::Complete(bytes);
        }
        let (sender, receiver) = mpsc::channel(1);
        let pacer = Arc::clone(session);
        let task = async move {
            while !bytes.is_empty()
                && let Ok(slot) = sender.reserve().await
            {
                let chunk = bytes.split_to(THROTTLED_CHUNK_BYTES.min(bytes.len()));
                pacer.throttle_upload(chunk.len()).await;
                slot.send(chunk);
            }
        };
        session.env.spawner.spawn("pace an upload", Box::pin(task));
        Payload::Stream(receiver)
    }
}

impl Body for Payload {
    type Data = Bytes;
    type Error = std::convert::Infallible;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<std::result::Result<Frame<Bytes>, Self::Error>>> {
        let chunk = match self.get_mut() {
            Payload::Complete(bytes) => Poll::Ready(Some(std::mem::take(bytes)).filter(|bytes| !bytes.is_empty())),
            Payload::Stream(chunks) => chunks.poll_recv(context),
        };
        chunk.map(|chunk| chunk.map(|chunk| Ok(Frame::data(chunk))))
    }

    fn is_end_stream(&self) -> bool {
        matches!(self, Payload::Complete(bytes) if bytes.is_empty())
    }
}

/// The body of a response that is read from a snapshot.
pub(crate) trait StoredBody: Send + Sync {
    /// The next bytes; `None` at the end. The mirror retries none of the errors.
    fn chunk(&mut self) -> Boxed<'_, Result<Option<Bytes>>>;
}

/// The source of a response's body.
pub(super) enum Content {
    Network(Incoming),
    Snapshot(Option<Box<dyn StoredBody>>),
}

/// A response whose body has not been read. Reading it counts towards the rate limit.
pub(crate) struct Download {
    pub(crate) headers: HeaderMap,
    pub(super) status: u16,
    pub(super) session: Arc<Session>,
    /// The profile of the store.
    pub(super) profile: Arc<str>,
    pub(super) body: Content,
    /// The rest of the last chunk.
    pub(super) pending: Bytes,
}

impl Download {
    /// A response from a snapshot, with either a document or the content of an object.
    pub(crate) fn stored(
        session: &Arc<Session>,
        headers: HeaderMap,
        document: Bytes,
        body: Option<Box<dyn StoredBody>>,
    ) -> Download {
        Download {
            headers,
            status: 200,
            session: Arc::clone(session),
            profile: "the snapshot".into(),
            body: Content::Snapshot(body),
            pending: document,
        }
    }

    pub(super) fn is_gzip(&self) -> bool {
        header(&self.headers, "content-encoding") == Some("gzip")
    }

    /// Whether the response has the signs of a body that was compressed or decompressed in transit.
    pub(super) fn may_be_transcoded(&self) -> bool {
        !self.headers.contains_key("content-length")
            || header(&self.headers, "etag").is_some_and(|etag| etag.starts_with("W/"))
    }

    /// The next bytes, of which there are at most `limit`; `None` at the end.
    pub(crate) async fn chunk(&mut self, limit: usize) -> Result<Option<Bytes>> {
        while self.pending.is_empty() {
            let body = match &mut self.body {
                Content::Network(body) => body,
                Content::Snapshot(None) => return Ok(None),
                Content::Snapshot(Some(body)) => {
                    let Some(bytes) = body.chunk().await? else {
                        return Ok(None);
                    };
                    self.pending = bytes;
                    continue;
                }
            };
            let frame = self.session.env.timeout(STALL_TIMEOUT, body.frame()).await;
            let error = |cause: String| Error::Network(format!("a response from {} {cause}", self.profile));
            let Some(frame) = frame.map_err(|_| error("stalled".to_owned()))? else {
                return Ok(None);
            };
            let frame = frame.map_err(|cause| error(format!("was interrupted: {cause}")))?;
            self.pending = frame.into_data().unwrap_or_default();
        }
        let limit = match self.session.options.bytes_per_s {
            Some(_) => limit.min(THROTTLED_CHUNK_BYTES),
            None => limit,
        };
        let chunk = self.pending.split_to(limit.min(self.pending.len()));
        match self.body {
            Content::Network(_) => self.session.throttle(chunk.len()).await,
            // A repository counts its own reads, but those are large, and would be sent on in bursts.
            Content::Snapshot(_) => self.session.throttle_upload(chunk.len()).await,
        }
        Ok(Some(chunk))
    }

    pub(super) async fn collect(&mut self, max_bytes: usize) -> Result<Bytes> {
        let mut body = Vec::new();
        while let Some(chunk) = self.chunk(usize::MAX).await? {
            if body.len() + chunk.len() > max_bytes {
                return Err(Error::TooLarge(max_bytes));
            }
            body.extend_from_slice(&chunk);
        }
        Ok(body.into())
    }
}
