//! Estimates the memory of one connection from what it has transferred and declared.
//!
//! The estimate covers the buffers of the HTTP and TLS libraries and of the kernel, and the state of requests that is too
//! small to be reserved in the [budget](crate::http::budget).

use hyper::Request;
use hyper::body::Body;

use super::unread::SMALL_BUFFER_BYTES;
use super::unsent::UNSENT_MAX_BYTES;

/// A connection in the HTTP library, with its initial buffers.
const CONNECTION_BYTES: usize = 24 << 10;
/// A connection whose K2V poll is waiting outside the HTTP library, including that request.
const PARKED_BYTES: usize = 8 << 10;
/// The additional state of each protocol.
const TLS_BYTES: usize = 12 << 10;
const HTTP2_BYTES: usize = 32 << 10;
/// The task of a request in progress, with a small result.
const REQUEST_BYTES: usize = 24 << 10;
/// The largest read buffer of the HTTP library, which can hold the largest headers.
const READ_BUFFER_MAX_BYTES: usize = 128 << 10;
/// The default size of the kernel's receive buffer, which holds a body that is not being read.
const RECEIVE_BUFFER_BYTES: usize = 128 << 10;
/// The unread bodies that the HTTP library buffers for all streams of an HTTP/2 connection.
const HTTP2_WINDOW_BYTES: usize = 1 << 20;
/// The encrypted data that the TLS library buffers.
const TLS_OUTPUT_MAX_BYTES: usize = 64 << 10;
/// Estimates are rounded down to this unit, so that small transfers do not change them.
const UNIT_BYTES: usize = 4 << 10;

/// The sizes that a request declares.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct RequestSize {
    header_bytes: usize,
    /// As much of the body as can be buffered.
    body_bytes: usize,
}

/// The inputs of the estimate.
#[derive(Debug, Default)]
pub(super) struct Footprint {
    pub(super) has_tls: bool,
    /// Whether the client may still be sending a body that no operation reads.
    pub(super) has_unread_body: bool,
    is_parked: bool,
    /// The bytes received since the last were sent.
    burst_bytes: usize,
    /// The largest such burst, to which the library's read buffer has grown.
    read_buffer_bytes: usize,
    /// The bytes sent since the client last showed that it has read everything.
    sent_bytes: usize,
    /// The sums for the requests in progress.
    requests: RequestSize,
}

impl RequestSize {
    pub(crate) fn of(request: &Request<impl Body>) -> RequestSize {
        let target_bytes = request.uri().path_and_query().map_or(0, |target| target.as_str().len());
        let headers = request.headers().iter();
        let header_bytes: usize = headers.map(|(name, value)| name.as_str().len() + value.len()).sum();
        let body_bytes = if request.body().is_end_stream() {
            Some(0)
        } else {
            (request.body().size_hint().exact()).and_then(|bytes| usize::try_from(bytes).ok())
        };
        RequestSize {
            header_bytes: target_bytes + header_bytes,
            body_bytes: (body_bytes.unwrap_or(usize::MAX)).min(HTTP2_WINDOW_BYTES + RECEIVE_BUFFER_BYTES),
        }
    }
}

impl Footprint {
    pub(super) fn record_received(&mut self, bytes: usize) {
        self.is_parked = false;
        self.burst_bytes = (self.burst_bytes + bytes).min(READ_BUFFER_MAX_BYTES);
        self.read_buffer_bytes = self.read_buffer_bytes.max(self.burst_bytes);
    }

    pub(super) fn record_sent(&mut self, bytes: usize) {
        self.burst_bytes = 0;
        self.sent_bytes = self.sent_bytes.saturating_add(bytes);
    }

    /// Records a new request. If no other is in progress, its client has presumably read the earlier responses.
    pub(super) fn open(&mut self, size: RequestSize, is_only_request: bool) {
        self.requests.header_bytes += size.header_bytes;
        self.requests.body_bytes += size.body_bytes;
        if is_only_request {
            self.sent_bytes = 0;
        }
    }

    pub(super) fn close(&mut self, size: RequestSize) {
        self.requests.header_bytes -= size.header_bytes;
        self.requests.body_bytes -= size.body_bytes;
    }

    /// Whether the client can send more than fits into a small receive buffer.
    pub(super) fn expects_large_body(&self) -> bool {
        self.has_unread_body || self.requests.body_bytes > SMALL_BUFFER_BYTES
    }

    /// Records that the connection has left the HTTP library, until it next receives data.
    pub(super) fn park(&mut self) {
        (self.is_parked, self.burst_bytes, self.read_buffer_bytes) = (true, 0, 0);
    }

    /// The estimate, for a connection with this many requests in progress.
    pub(super) fn bytes(&self, requests: usize, is_http2: bool, is_blocked: bool) -> usize {
        let unsent_bytes =
            if is_blocked { UNSENT_MAX_BYTES as usize } else { self.sent_bytes.min(UNSENT_MAX_BYTES as usize) };
        let (protocol_bytes, window_bytes) = if is_http2 { (HTTP2_BYTES, HTTP2_WINDOW_BYTES) } else { (0, 0) };
        let body_bytes = self.requests.body_bytes + usize::from(self.has_unread_body) * RECEIVE_BUFFER_BYTES;
        let unread_bytes = body_bytes.min(window_bytes + RECEIVE_BUFFER_BYTES);
        let state_bytes = if self.is_parked {
            PARKED_BYTES
        } else {
            CONNECTION_BYTES + protocol_bytes + requests * REQUEST_BYTES + unread_bytes
        };
        let tls_bytes = usize::from(self.has_tls) * (TLS_BYTES + usize::from(is_blocked) * TLS_OUTPUT_MAX_BYTES);
        // Headers are copied when they are parsed and when their signature is verified.
        let header_bytes = 2 * self.requests.header_bytes;
        (state_bytes + tls_bytes + header_bytes + self.read_buffer_bytes + unsent_bytes) / UNIT_BYTES * UNIT_BYTES
    }
}
