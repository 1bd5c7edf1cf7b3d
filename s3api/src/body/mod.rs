//! The incoming body of a write: a stream that is hashed as it is read, and ends with its digests or an error.
//!
//! The S3 server wraps the request body in a [`Body`], and a store pulls from it at its own speed. Nothing is read from
//! the socket until the store needs it.
//!
//! The length, MD5, checksums, payload hash and chunk signatures are verified *before* the end is reported. A truncated
//! or altered body yields an error instead of [`BodyItem::End`] or the result of [`Body::end`]. These are the only
//! sources of the [`Digests`] that a commit needs, so a store cannot commit data that the client did not send.
//!
//! The key of an encrypted body, and the *stream ID* that makes its nonces unique, are described in
//! [`crate::encryption`].

use std::collections::VecDeque;
use std::fmt;
use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::{Bytes, BytesMut};
use futures_core::Stream;

use crate::checksum::batch::BatchHasher;
use crate::checksum::{Algorithm, Checksum, Digests, Hasher};
use crate::encryption::{BodyKey, CustomerKey, Encryption, Encryptor, StreamId, stored_size};
use crate::error::StoreError;
use crate::object::hex;

pub use crate::error::BodyError;

/// The bytes of a request body, with the transfer framing removed.
pub type ByteSource = Pin<Box<dyn Stream<Item = Result<Bytes, BodyError>> + Send>>;

/// The bytes of an object that is being read. An error means that the rest is unavailable, and aborts the response.
pub type ByteStream = Pin<Box<dyn Stream<Item = Result<Bytes, StoreError>> + Send>>;

/// [`Body::block`] hashes blocks up to this size inline, because waking a hashing thread would take longer.
const INLINE_HASH_MAX_BYTES: usize = 64 << 10;

/// The incoming body of a write.
pub struct Body {
    source: ByteSource,
    expected: Expected,
    /// The SHA-256 that the key of a content-addressed object ends in.
    content_address: Option<[u8; 32]>,
    received: u64,
    /// One hasher for each algorithm that is needed for any purpose.
    hashers: Vec<Hasher>,
    /// Hashes large blocks in batches with those of other bodies.
    batch_hasher: Option<BatchHasher>,
    /// Bytes that were received but not yet consumed.
    unconsumed: Bytes,
    /// Whether the source has ended.
    is_ended: bool,
    /// The checksum algorithms that the client or the store requested, the client's first.
    requested: Vec<Algorithm>,
    /// Encrypts the bytes after they are hashed, so that the store receives only ciphertext.
    pub(crate) encryption: Option<Box<Encryption>>,
    /// The SSE-C key sent with a part. The part's upload determines how it is encrypted.
    pub(crate) customer_key: Option<CustomerKey>,
}

/// The length and digests that the client declared for a body.
#[derive(Default)]
pub struct Expected {
    /// `Content-Length`, or `x-amz-decoded-content-length`.
    pub size: Option<u64>,
    /// `Content-MD5`.
    pub md5: Option<[u8; 16]>,
    /// The signed SHA-256, `x-amz-content-sha256`.
    pub sha256: Option<[u8; 32]>,
    /// The checksum algorithm and where its value is found.
    pub checksum: Option<(Algorithm, DeclaredChecksum)>,
}

/// Where the value of the declared checksum is found.
pub enum DeclaredChecksum {
    /// There is no value: the client names only the algorithm, and the server computes the checksum.
    Nothing,
    /// In a header.
    Value(Checksum),
    /// In a trailer, which can be read once the source has ended.
    Trailer(TrailerReader),
}

/// Returns the value of the declared trailer after the source has ended; `None` if the trailer is missing.
pub type TrailerReader = Box<dyn FnOnce() -> Option<String> + Send>;

/// A result of [`Body::next`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum BodyItem {
    /// The next bytes, never empty.
    Data(Bytes),
    /// The end of the body, whose declared length and digests have been verified.
    End(Digests),
}

impl Body {
    /// Creates a body that is verified against `expected`.
    pub fn new(source: ByteSource, expected: Expected) -> Body {
        let algorithm = expected.checksum.as_ref().map_or(Algorithm::Crc64Nvme, |(algorithm, _)| *algorithm);
        let mut hashers = vec![Algorithm::Md5.hasher()];
        if expected.sha256.is_some() {
            hashers.push(Algorithm::Sha256.hasher());
        }
        let mut body = Body {
            source,
            expected,
            content_address: None,
            received: 0,
            hashers,
            batch_hasher: None,
            unconsumed: Bytes::new(),
            is_ended: false,
            requested: Vec::new(),
            encryption: None,
            customer_key: None,
        };
        body.also_compute(algorithm);
        body
    }

    /// Creates a body from memory, for tests and for a store's internal writes.
    pub fn from_bytes(bytes: impl Into<Bytes>) -> Body {
        let bytes = bytes.into();
        let size = bytes.len() as u64;
        Body::from_stream(stream_of([bytes]), size)
    }

    /// Creates a body from a stored object of `size` bytes.
    pub fn from_stream(stream: ByteStream, size: u64) -> Body {
        let expected = Expected { size: Some(size), ..Expected::default() };
        Body::new(Box::pin(StoredSource(stream)), expected)
    }

    /// Replaces the declared checksum with one that is only computed, not verified. Call it before reading the body.
    #[must_use]
    pub fn with_checksum_algorithm(self, algorithm: Option<Algorithm>) -> Body {
        let checksum = algorithm.map(|algorithm| (algorithm, DeclaredChecksum::Nothing));
        let expected = Expected { checksum, ..self.expected };
        Body {
            batch_hasher: self.batch_hasher,
            encryption: self.encryption,
            customer_key: self.customer_key,
            ..Body::new(self.source, expected).with_content_address(self.content_address)
        }
    }

    /// Makes the body end with an error unless its plaintext has this SHA-256.
    #[must_use]
    pub(crate) fn with_content_address(mut self, content_address: Option<[u8; 32]>) -> Body {
        if content_address.is_some() {
            self.add_hasher(Algorithm::Sha256);
        }
        Body { content_address, ..self }
    }

    /// Moves the hashing of large blocks to dedicated threads, which batch them with those of other bodies.
    #[must_use]
    pub(crate) fn with_batch_hashing(self) -> Body {
        let batch_hasher = BatchHasher::new();
        Body { batch_hasher, ..self }
    }

    /// Encrypts the body if `key` is given. Its length and digests remain those of the plaintext.
    #[must_use]
    pub fn encrypted(self, key: Option<&BodyKey>) -> Body {
        let encryption = key.map(Encryption::for_object).map(Box::new);
        Body { encryption, ..self }
    }

    /// Sets the stream ID of a body that is encrypted with [`Scheme::Gcm`](crate::encryption::Scheme::Gcm), and returns
    /// its key. Returns `None` for any other body. Call it before reading the body.
    pub fn set_stream(&mut self, id: &StreamId) -> Option<&BodyKey> {
        self.encryption.as_mut()?.set_stream(id)
    }

    /// How many bytes this body yields for `size` bytes of plaintext.
    pub fn stored_size(&self, size: u64) -> u64 {
        self.encryptor().map_or(size, |_| stored_size(size))
    }

    /// Attaches the SSE-C key that the client sent with a part.
    #[must_use]
    pub fn with_customer_key(self, customer_key: Option<CustomerKey>) -> Body {
        Body { customer_key, ..self }
    }

    /// The length that the client declared. A store may use it to reject a write early. It is verified at the end of
    /// the body.
    pub fn declared_size(&self) -> Option<u64> {
        self.expected.size
    }

    /// The checksum algorithm that the client specified, if any.
    pub fn declared_algorithm(&self) -> Option<Algorithm> {
        self.expected.checksum.as_ref().map(|(algorithm, _)| *algorithm)
    }

    /// Requests an additional checksum. Call it before reading the body.
    pub fn also_compute(&mut self, algorithm: Algorithm) {
        if !self.requested.contains(&algorithm) {
            self.requested.push(algorithm);
        }
        self.add_hasher(algorithm);
    }

    /// Computes `algorithm` instead of the default checksum. Call it before reading the body.
    pub(crate) fn replace_default_checksum(&mut self, algorithm: Algorithm) {
        debug_assert!(self.expected.checksum.is_none(), "a declared checksum must be verified");
        self.requested.clear();
        self.hashers.retain(|hasher| hasher.algorithm() != Algorithm::Crc64Nvme);
        self.also_compute(algorithm);
    }

    fn add_hasher(&mut self, algorithm: Algorithm) {
        if self.hashers.iter().all(|hasher| hasher.algorithm() != algorithm) {
            self.hashers.push(algorithm.hasher());
        }
    }

    /// Reads the next bytes, or the end. The body must not be read again after [`BodyItem::End`] or an error.
    pub async fn next(&mut self) -> Result<BodyItem, BodyError> {
        let (bytes, requested_bytes) = match self.encryptor() {
            Some(encryptor) if !encryptor.is_drained() => {
                let requested_bytes = encryptor.plaintext_needed(1);
                (self.fill(requested_bytes).await?, requested_bytes)
            }
            Some(_) | None => {
                if !self.has_more().await? {
                    return self.finish().map(BodyItem::End);
                }
                (std::mem::take(&mut self.unconsumed), 0)
            }
        };
        self.hashers.iter_mut().for_each(|hasher| hasher.update(&bytes));
        Ok(BodyItem::Data(self.encrypt(bytes, requested_bytes, usize::MAX)))
    }

    /// Reads the next `bytes` bytes as one block. A shorter block is the last, after which the caller must call
    /// [`Body::end`]. Large blocks are hashed in the background, so calls must not be mixed with [`Body::next`].
    pub async fn block(&mut self, bytes: usize) -> Result<Bytes, BodyError> {
        let requested_bytes = self.encryptor().map_or(bytes, |encryptor| encryptor.plaintext_needed(bytes));
        let block = self.fill(requested_bytes).await?;
        match &mut self.batch_hasher {
            _ if block.is_empty() => {}
            Some(batch_hasher) if block.len() > INLINE_HASH_MAX_BYTES || batch_hasher.is_started() => {
                batch_hasher.hash(&mut self.hashers, block.clone()).await;
            }
            Some(_) | None => self.hashers.iter_mut().for_each(|hasher| hasher.update(&block)),
        }
        Ok(self.encrypt(block, requested_bytes, bytes))
    }

    /// Whether all bytes have been returned, according to the declared length or the end of the source.
    pub fn is_exhausted(&self) -> bool {
        self.encryptor().map_or(self.is_source_exhausted(), Encryptor::is_drained)
    }

    /// Whether all plaintext has been read, according to the declared length or the end of the source.
    fn is_source_exhausted(&self) -> bool {
        self.is_ended || (self.unconsumed.is_empty() && self.expected.size == Some(self.received))
    }

    /// Finishes a body that was read in blocks: verifies the declared length and digests, and returns the computed
    /// ones.
    pub async fn end(mut self) -> Result<Digests, BodyError> {
        if self.has_more().await? || !self.is_exhausted() {
            return Err(BodyError::Incomplete);
        }
        if let Some(batch_hasher) = &mut self.batch_hasher {
            batch_hasher.flush(&mut self.hashers).await;
        }
        self.finish()
    }

    /// Reads `bytes` bytes, or fewer at the end. A result that is one small chunk is not copied.
    async fn fill(&mut self, bytes: usize) -> Result<Bytes, BodyError> {
        let mut single_chunk = Bytes::new();
        let mut block = BytesMut::new();
        while single_chunk.len() + block.len() < bytes && self.has_more().await? {
            let missing = bytes - single_chunk.len() - block.len();
            let chunk = self.unconsumed.split_to(missing.min(self.unconsumed.len()));
            if single_chunk.is_empty() && block.is_empty() && chunk.len() <= INLINE_HASH_MAX_BYTES {
                single_chunk = chunk;
                continue;
            }
            if block.is_empty() {
                let declared = self.expected.size.map_or(0, |size| usize::try_from(size).unwrap_or(bytes));
                block.reserve(declared.min(bytes));
                block.extend_from_slice(&std::mem::take(&mut single_chunk));
            }
            block.extend_from_slice(&chunk);
        }
        Ok(if block.is_empty() { single_chunk } else { block.freeze() })
    }

    /// Refills `unconsumed` if it is empty, and returns whether any bytes are left.
    async fn has_more(&mut self) -> Result<bool, BodyError> {
        while self.unconsumed.is_empty() && !self.is_ended {
            match poll_fn(|cx| self.source.as_mut().poll_next(cx)).await {
                Some(bytes) => self.unconsumed = bytes?,
                None => self.is_ended = true,
            }
            self.received += self.unconsumed.len() as u64;
            if self.expected.size.is_some_and(|size| self.received > size) {
                return Err(BodyError::TooLong);
            }
        }
        Ok(!self.unconsumed.is_empty())
    }

    /// Returns at most `limit` bytes for the store, encrypted if necessary. `plaintext` is the result of a read of
    /// `requested_bytes` bytes.
    fn encrypt(&mut self, plaintext: Bytes, requested_bytes: usize, limit: usize) -> Bytes {
        let is_last = plaintext.len() < requested_bytes || self.is_source_exhausted();
        match &mut self.encryption {
            Some(encryption) => encryption.apply(plaintext, is_last, limit),
            None => plaintext,
        }
    }

    fn encryptor(&self) -> Option<&Encryptor> {
        self.encryption.as_ref()?.encryptor()
    }

    /// Reads the whole body into memory, at most `limit_bytes`.
    pub async fn collect(mut self, limit_bytes: u64) -> Result<(Bytes, Digests), BodyError> {
        // The chunks are copied, because even a short one keeps a whole buffer of its connection in memory.
        let mut content = Vec::new();
        loop {
            match self.next().await? {
                BodyItem::Data(_) if self.received > limit_bytes => return Err(BodyError::TooLarge),
                BodyItem::Data(bytes) => content.extend_from_slice(&bytes),
                BodyItem::End(digests) => return Ok((content.into(), digests)),
            }
        }
    }

    fn finish(&mut self) -> Result<Digests, BodyError> {
        let size = self.received;
        if self.expected.size.is_some_and(|expected| expected != size) {
            return Err(BodyError::Incomplete);
        }
        let computed: Vec<Checksum> = std::mem::take(&mut self.hashers).into_iter().map(Hasher::finish).collect();
        let checksum_for = |algorithm| computed.iter().copied().find(|checksum| checksum.algorithm() == algorithm);
        let signed = self.expected.sha256.map(Checksum::Sha256);
        if signed.is_some() && signed != checksum_for(Algorithm::Sha256) {
            return Err(BodyError::PayloadHashMismatch);
        }
        // The MD5 is missing only if the body was already finished.
        let Some(Checksum::Md5(md5)) = checksum_for(Algorithm::Md5) else {
            return Err(BodyError::Incomplete);
        };
        if self.content_address.is_some()
            && self.content_address.map(Checksum::Sha256) != checksum_for(Algorithm::Sha256)
        {
            let Some(Checksum::Sha256(actual)) = checksum_for(Algorithm::Sha256) else {
                return Err(BodyError::Incomplete);
            };
            return Err(BodyError::AddressMismatch(hex(&actual)));
        }
        if self.expected.md5.is_some_and(|expected| expected != md5) {
            return Err(BodyError::Md5Mismatch);
        }
        let checksums = self.requested.iter().filter_map(|algorithm| checksum_for(*algorithm)).collect();
        let encryption = self.encryption.take();
        let digests = Digests {
            size,
            md5: encryption.as_ref().map_or(md5, |encryption| encryption.etag_digest(md5)),
            checksums,
            encryption: encryption.map(|encryption| encryption.response_headers).unwrap_or_default(),
        };
        self.verify_checksum(&digests)?;
        Ok(digests)
    }

    fn verify_checksum(&mut self, digests: &Digests) -> Result<(), BodyError> {
        let Some((algorithm, declared)) = self.expected.checksum.take() else {
            return Ok(());
        };
        let expected = match declared {
            DeclaredChecksum::Nothing => return Ok(()),
            DeclaredChecksum::Value(value) => value,
            DeclaredChecksum::Trailer(read) => read_trailer(algorithm, read)?,
        };
        if digests.checksum(algorithm) == Some(expected) { Ok(()) } else { Err(BodyError::ChecksumMismatch(algorithm)) }
    }
}

fn read_trailer(algorithm: Algorithm, read: TrailerReader) -> Result<Checksum, BodyError> {
    let text = read().ok_or_else(|| BodyError::Malformed(format!("the trailer {} is missing", algorithm.header())))?;
    Checksum::from_base64(algorithm, text.trim())
        .ok_or_else(|| BodyError::Malformed(format!("the trailer {} is not a checksum", algorithm.header())))
}

/// Creates a stream from chunks in memory.
pub fn stream_of(chunks: impl IntoIterator<Item = Bytes>) -> ByteStream {
    Box::pin(ChunkStream(chunks.into_iter().collect()))
}

struct ChunkStream(VecDeque<Bytes>);

impl Stream for ChunkStream {
    type Item = Result<Bytes, StoreError>;

    fn poll_next(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        Poll::Ready(self.0.pop_front().map(Ok))
    }
}

struct StoredSource(ByteStream);

impl Stream for StoredSource {
    type Item = Result<Bytes, BodyError>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.0.as_mut().poll_next(cx).map_err(|error| BodyError::Source(error.to_string()))
    }
}

impl fmt::Debug for Body {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Body")
            .field("announced", &self.expected.size)
            .field("received", &self.received)
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests;
