//! The settings of the HTTP library.

use hyper_util::rt::TokioExecutor;
use hyper_util::server::conn::auto::Builder;

use crate::s3::config::S3ServerConfig;

/// The maximum number of headers in a request.
pub(super) const HEADERS_MAX: usize = 200;

pub(super) fn http_builder(config: &S3ServerConfig) -> Builder<TokioExecutor> {
    let mut builder = Builder::new(TokioExecutor::new());
    builder
        .http1()
        // `Activity` enforces the timeouts for both HTTP versions.
        .header_read_timeout(None)
        // `HeaderCase` depends on headers and bodies being in separate slices.
        .writev(true)
        // The library requires at least 8 KiB.
        .max_buf_size(config.header_max_bytes.max(8192))
        .max_headers(HEADERS_MAX);
    builder
        .http2()
        // The memory budget assumes that a stream buffers no more than an HTTP/1 connection.
        .max_send_buf_size(64 << 10)
        .max_header_list_size(u32::try_from(config.header_max_bytes).unwrap_or(u32::MAX));
    builder
}
