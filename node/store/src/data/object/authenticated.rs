//! Reads the body of an object that is encrypted with AES-GCM.
//!
//! Replicas verify only checksums when they serve a range, so an altered chunk can pass them and then fail
//! authentication. The read then continues from that chunk with data that matches its hash, from whichever replica has
//! it.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::{TryStreamExt, stream};
use trellis_cluster::Coordinator;
use trellis_s3api::encryption::{BodyKey, StreamId, StreamRange};
use trellis_s3api::error::StoreError;
use trellis_s3api::store::ByteStream;
use trellis_spec::row::Body;

use super::envelope::Envelope;
use crate::data::body::download::{PageReads, read_body, read_parts, verify_inline};

/// An object whose [envelope](super::envelope), the header that authenticates its metadata, has been verified.
pub(super) struct AuthenticatedBody {
    pub(super) coordinator: Arc<Coordinator>,
    pub(super) key: BodyKey,
    pub(super) envelope: Box<Envelope>,
    /// Identifies this write of the object in the encryption of its chunks.
    pub(super) stream: StreamId,
    pub(super) body: Body,
    /// The size of the plaintext.
    pub(super) size: u64,
    pub(super) reads: PageReads,
}

/// A read in progress.
struct Reader {
    source: AuthenticatedBody,
    /// The plaintext that has not been returned yet.
    remaining: Range<u64>,
    plaintext: ByteStream,
}

impl AuthenticatedBody {
    /// The plaintext in `range`.
    pub(super) fn read(self, range: Range<u64>) -> ByteStream {
        let reader = Reader { plaintext: self.decrypt(range.clone()), remaining: range, source: self };
        Box::pin(stream::try_unfold(reader, |mut reader| async move {
            Ok(reader.next().await?.map(|bytes| (bytes, reader)))
        }))
    }

    fn decrypt(&self, range: Range<u64>) -> ByteStream {
        let coordinator = self.coordinator.clone();
        let id = self.stream;
        let size = self.size;
        let (ciphertext, ranges) = if self.envelope.has_parts() {
            let (parts, ranges): (Vec<_>, Vec<_>) = self.envelope.parts_in(range).into_iter().unzip();
            let ciphertext = parts.into_iter().zip(ranges.iter().map(StreamRange::stored));
            (read_parts(coordinator, self.reads, ciphertext.collect()), ranges)
        } else {
            let range = StreamRange { id, size, range };
            let ciphertext = read_body(coordinator, self.reads, self.body.clone(), range.stored(), None);
            (ciphertext, vec![range])
        };
        Box::pin(self.key.decrypt_ranges(ranges, ciphertext))
    }
}

impl Reader {
    async fn next(&mut self) -> Result<Option<Bytes>, StoreError> {
        loop {
            match self.plaintext.try_next().await {
                Err(StoreError::Internal(cause))
                    if self.source.reads != PageReads::Verified && !self.remaining.is_empty() =>
                {
                    tracing::warn!(cause, "cannot decrypt an object; reading it from other replicas");
                    let source = &mut self.source;
                    if let Some(row) = &source.envelope.stored_at {
                        Box::pin(verify_inline(&source.coordinator, row, &mut source.body)).await;
                    }
                    source.reads = PageReads::Verified;
                    self.plaintext = source.decrypt(self.remaining.clone());
                }
                next => {
                    let next = next?;
                    self.remaining.start += next.as_ref().map_or(0, |bytes| bytes.len() as u64);
                    return Ok(next);
                }
            }
        }
    }
}
