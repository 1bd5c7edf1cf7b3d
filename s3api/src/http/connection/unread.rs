//! The limit on the unread data that the kernel buffers for uploads.
//!
//! The kernel enlarges the receive buffer of a fast upload to megabytes, which a long link needs. Those buffers fill up
//! when the disks are slower than the clients, and they count towards the memory limit of a container. Only a few
//! connections may therefore keep an enlarged buffer. The others are fixed at a small size as soon as they exceed it,
//! because shrinking a buffer that the client already uses would discard packets.

use std::sync::atomic::{AtomicUsize, Ordering};

use socket2::SockRef;
use tokio::net::TcpStream;

use super::activity::Activity;

/// The size that the receive buffer of any connection may have.
pub(super) const SMALL_BUFFER_BYTES: usize = 256 << 10;
/// A larger buffer counts as at least this size, because it usually continues to grow.
const LARGE_BUFFER_MIN_BYTES: usize = 2 << 20;
/// The total up to which small buffers may become large.
const ADMISSION_MAX_BYTES: usize = 32 << 20;
/// The total up to which large buffers may grow.
const GROWTH_MAX_BYTES: usize = 64 << 20;
/// The data that is read between two checks of a buffer's size.
const CHECK_INTERVAL_BYTES: usize = 64 << 10;

/// The total size of the large buffers of the process.
static LARGE_BUFFERS: AtomicUsize = AtomicUsize::new(0);

/// The receive buffer of one connection.
pub(super) struct ReceiveBuffer {
    total_bytes: &'static AtomicUsize,
    /// The buffer's part of the total. It is zero for a small buffer.
    counted_bytes: usize,
    bytes_since_check: usize,
    is_fixed: bool,
}

impl Default for ReceiveBuffer {
    fn default() -> ReceiveBuffer {
        ReceiveBuffer::with_total(&LARGE_BUFFERS)
    }
}

impl ReceiveBuffer {
    fn with_total(total_bytes: &'static AtomicUsize) -> ReceiveBuffer {
        ReceiveBuffer { total_bytes, counted_bytes: 0, bytes_since_check: 0, is_fixed: false }
    }

    /// Records a read, during which the kernel may have enlarged the buffer. A connection also works without the limit,
    /// so errors are ignored.
    pub(super) fn record_read(&mut self, bytes: usize, stream: &TcpStream, activity: &Activity) {
        self.bytes_since_check = self.bytes_since_check.saturating_add(bytes);
        if self.is_fixed || self.bytes_since_check < CHECK_INTERVAL_BYTES {
            return;
        }
        self.bytes_since_check = 0;
        if !activity.is_uploading() {
            return;
        }
        let socket = SockRef::from(stream);
        if !self.try_count(socket.recv_buffer_size().unwrap_or(0)) {
            // Linux doubles the value.
            let _ = socket.set_recv_buffer_size(self.counted_bytes.max(SMALL_BUFFER_BYTES) / 2);
            self.is_fixed = true;
        }
    }

    /// Counts the buffer with this size, if the total permits that.
    fn try_count(&mut self, size_bytes: usize) -> bool {
        if size_bytes <= self.counted_bytes.max(SMALL_BUFFER_BYTES) {
            return true;
        }
        let added_bytes = size_bytes.max(LARGE_BUFFER_MIN_BYTES) - self.counted_bytes;
        let limit_bytes = match self.counted_bytes {
            0 => ADMISSION_MAX_BYTES,
            _ => GROWTH_MAX_BYTES,
        };
        if self.total_bytes.fetch_add(added_bytes, Ordering::Relaxed) + added_bytes > limit_bytes {
            self.total_bytes.fetch_sub(added_bytes, Ordering::Relaxed);
            return false;
        }
        self.counted_bytes += added_bytes;
        true
    }
}

impl Drop for ReceiveBuffer {
    fn drop(&mut self) {
        self.total_bytes.fetch_sub(self.counted_bytes, Ordering::Relaxed);
    }
}

#[cfg(target_os = "linux")]
#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use http_body_util::Full;
    use hyper::{Request, Version};
    use tokio::net::TcpListener;

    use super::*;
    use crate::http::connection::footprint::RequestSize;

    #[tokio::test]
    async fn only_a_few_uploads_keep_an_enlarged_buffer_and_all_keep_their_connection() {
        static TOTAL: AtomicUsize = AtomicUsize::new(0);
        const ENLARGED_BYTES: usize = 400 << 10;
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let size = RequestSize::of(&Request::new(Full::new(Bytes::from(vec![0; 1 << 20]))));
        let mut buffers = Vec::new();
        let mut results = Vec::new();
        for _ in 0..20 {
            let stream = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
            let activity = Activity::new(1, 1);
            let mut buffer = ReceiveBuffer::with_total(&TOTAL);
            let socket = SockRef::from(&stream);
            let _request = activity.open_request(Version::HTTP_11, size);
            socket.set_recv_buffer_size(ENLARGED_BYTES / 2).unwrap();
            buffer.record_read(CHECK_INTERVAL_BYTES, &stream, &activity);
            let is_closing = activity.must_announce_close(Version::HTTP_11);
            results.push((socket.recv_buffer_size().unwrap(), is_closing));
            buffers.push(buffer);
        }
        assert_eq!(results[..16], [(ENLARGED_BYTES, false); 16]);
        assert_eq!(results[16..], [(SMALL_BUFFER_BYTES, false); 4]);
        assert!(buffers[0].try_count(32 << 20) && !buffers[1].try_count(6 << 20));
        drop(buffers);
        assert_eq!(TOTAL.load(Ordering::Relaxed), 0);
    }
}
