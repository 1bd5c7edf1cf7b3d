//! Authenticated encryption of a body in chunks, so that a range can be verified without reading the rest.
//!
//! This is the STREAM construction (Hoang et al., *Online Authenticated-Encryption and its Nonce-Reuse
//! Misuse-Resistance*, CRYPTO 2015) with AES-256-GCM. Each write of an object or part is one stream with a unique ID,
//! and its key is derived from the object's key and that ID. The nonce of a chunk is its index and a flag that marks
//! the final chunk. Therefore no nonce repeats under a key, and a chunk fails verification at any other position or in
//! any other stream.
//!
//! Every chunk but the last holds [`CHUNK_BYTES`] of plaintext. The last one holds fewer, possibly none.

use std::collections::VecDeque;
use std::ops::Range;

use aws_lc_rs::aead::{Aad, LessSafeKey, NONCE_LEN, Nonce};
use bytes::{Bytes, BytesMut};
use futures_core::Stream;
use futures_util::{TryStreamExt as _, stream};

use super::cipher::BodyKey;
use crate::error::StoreError;

const TAG_BYTES: usize = 16;
/// The stored size of a full chunk. A power of two, so that chunks do not straddle the blocks of a store.
const STORED_CHUNK_BYTES: usize = 64 << 10;
/// The plaintext size of a full chunk.
const CHUNK_BYTES: usize = STORED_CHUNK_BYTES - TAG_BYTES;

/// Identifies one write of an object or part. It must be unique among all writes under the same [`BodyKey`].
pub type StreamId = [u8; 16];

/// A range of the plaintext of one stream.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StreamRange {
    /// The ID of the stream.
    pub id: StreamId,
    /// The plaintext size of the whole stream, in bytes.
    pub size: u64,
    /// The plaintext bytes to return.
    pub range: Range<u64>,
}

impl StreamRange {
    /// The stored bytes that [`BodyKey::decrypt_ranges`] needs for this range.
    pub fn stored(&self) -> Range<u64> {
        let chunks = self.chunks();
        let offset = |index: u64| index.saturating_mul(STORED_CHUNK_BYTES as u64);
        offset(chunks.start)..offset(chunks.end).min(stored_size(self.size))
    }

    /// The indices of the chunks that cover the range. A range that reaches the end of the stream includes the final
    /// chunk, even if that is empty.
    fn chunks(&self) -> Range<u64> {
        let end = if self.range.end >= self.size {
            self.final_chunk() + 1
        } else {
            self.range.end.div_ceil(CHUNK_BYTES as u64)
        };
        self.range.start / CHUNK_BYTES as u64..end
    }

    fn final_chunk(&self) -> u64 {
        self.size / CHUNK_BYTES as u64
    }
}

/// The stored size of a stream with `size` bytes of plaintext.
pub(crate) fn stored_size(size: u64) -> u64 {
    size.saturating_add((size / CHUNK_BYTES as u64 + 1) * TAG_BYTES as u64)
}

fn stream_key(key: &BodyKey, id: &StreamId) -> LessSafeKey {
    key.key.derive("chunks", id).aead()
}

fn nonce(index: u64, is_final: bool) -> Nonce {
    let mut nonce = [0; NONCE_LEN];
    nonce[..8].copy_from_slice(&index.to_be_bytes());
    nonce[NONCE_LEN - 1] = is_final.into();
    Nonce::assume_unique_for_key(nonce)
}

/// Encrypts one stream, and buffers the ciphertext until it is taken.
pub(crate) struct Encryptor {
    key: LessSafeKey,
    next_index: u64,
    is_finished: bool,
    output: BytesMut,
}

impl Encryptor {
    pub(super) fn new(key: &BodyKey, id: &StreamId) -> Encryptor {
        Encryptor { key: stream_key(key, id), next_index: 0, is_finished: false, output: BytesMut::new() }
    }

    /// How much plaintext must be pushed before `bytes` of ciphertext can be taken. Always a whole number of chunks.
    pub(crate) fn plaintext_needed(&self, bytes: usize) -> usize {
        if self.is_finished {
            0
        } else {
            bytes.saturating_sub(self.output.len()).div_ceil(STORED_CHUNK_BYTES) * CHUNK_BYTES
        }
    }

    /// Encrypts the next plaintext, which must be a whole number of chunks unless it is the last.
    pub(crate) fn push(&mut self, plaintext: &[u8], is_last: bool) {
        if self.is_finished {
            return;
        }
        let (full_chunks, rest) = plaintext.as_chunks::<CHUNK_BYTES>();
        self.output.reserve(plaintext.len() + (full_chunks.len() + usize::from(is_last)) * TAG_BYTES);
        full_chunks.iter().for_each(|chunk| self.seal(chunk, false));
        if is_last {
            self.seal(rest, true);
            self.is_finished = true;
        }
    }

    /// Removes up to `bytes` of ciphertext from the buffer.
    pub(crate) fn take(&mut self, bytes: usize) -> Bytes {
        self.output.split_to(bytes.min(self.output.len())).freeze()
    }

    /// Whether the final chunk has been encrypted and taken.
    pub(crate) fn is_drained(&self) -> bool {
        self.is_finished && self.output.is_empty()
    }

    fn seal(&mut self, chunk: &[u8], is_final: bool) {
        let start = self.output.len();
        self.output.extend_from_slice(chunk);
        let nonce = nonce(self.next_index, is_final);
        let tag = self
            .key
            .seal_in_place_separate_tag(nonce, Aad::empty(), &mut self.output[start..])
            .expect("a chunk is far below the limit of the cipher");
        self.output.extend_from_slice(tag.as_ref());
        self.next_index += 1;
    }
}

impl BodyKey {
    /// Verifies and decrypts ranges of streams that were written with [`Scheme::Gcm`](super::Scheme::Gcm).
    ///
    /// `stored` yields the [`StreamRange::stored`] bytes of each range, in order. No byte is returned before its chunk
    /// has been verified, and the first chunk that is altered or missing ends the result with an error.
    pub fn decrypt_ranges<S>(
        &self,
        ranges: Vec<StreamRange>,
        stored: S,
    ) -> impl Stream<Item = Result<Bytes, StoreError>> + Send + use<S>
    where
        S: Stream<Item = Result<Bytes, StoreError>> + Send + Unpin,
    {
        let decryptor = Decryptor {
            key: self.clone(),
            ranges: ranges.into_iter().filter(|part| !part.range.is_empty()).collect(),
            current: None,
            stored,
            unread: Bytes::new(),
        };
        stream::try_unfold(decryptor, |mut decryptor| async move {
            Ok(decryptor.next().await?.map(|bytes| (bytes, decryptor)))
        })
    }
}

struct Decryptor<S> {
    key: BodyKey,
    ranges: VecDeque<StreamRange>,
    /// The key of the first range, and the index of its next chunk.
    current: Option<(Box<LessSafeKey>, u64)>,
    stored: S,
    unread: Bytes,
}

impl<S: Stream<Item = Result<Bytes, StoreError>> + Unpin> Decryptor<S> {
    async fn next(&mut self) -> Result<Option<Bytes>, StoreError> {
        while let Some(requested) = self.ranges.front().cloned() {
            let chunks = requested.chunks();
            let first = || (Box::new(stream_key(&self.key, &requested.id)), chunks.start);
            let (key, index) = self.current.take().unwrap_or_else(first);
            let start = index * CHUNK_BYTES as u64;
            let offset_in_chunk = |offset: u64| offset.saturating_sub(start).min(CHUNK_BYTES as u64) as usize;
            let mut chunk = self.read(offset_in_chunk(requested.size) + TAG_BYTES).await?;
            let nonce = nonce(index, index == requested.final_chunk());
            if key.open_in_place(nonce, Aad::empty(), &mut chunk).is_err() {
                return Err(corrupt(&format!("chunk {index} failed authentication")));
            }
            if index + 1 < chunks.end {
                self.current = Some((key, index + 1));
            } else {
                self.ranges.pop_front();
            }
            let selected =
                offset_in_chunk(requested.range.start)..offset_in_chunk(requested.range.end.min(requested.size));
            if !selected.is_empty() {
                return Ok(Some(chunk.freeze().slice(selected)));
            }
        }
        Ok(None)
    }

    async fn read(&mut self, bytes: usize) -> Result<BytesMut, StoreError> {
        let mut chunk = BytesMut::with_capacity(bytes);
        while chunk.len() < bytes {
            if self.unread.is_empty() {
                let next = self.stored.try_next().await?;
                self.unread = next.ok_or_else(|| corrupt("it is truncated"))?;
            }
            let length = self.unread.len().min(bytes - chunk.len());
            chunk.extend_from_slice(&self.unread.split_to(length));
        }
        Ok(chunk)
    }
}

fn corrupt(cause: &str) -> StoreError {
    StoreError::Internal(format!("the stored data of an encrypted object is corrupt or was altered: {cause}"))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::{ProptestConfig, prop_assert_eq, proptest};

    use super::*;
    use crate::encryption::{Scheme, SecretKey};

    const ID: StreamId = [1; 16];

    fn key(byte: u8) -> BodyKey {
        BodyKey { key: SecretKey::new([byte; 32]), etag_key: None, scheme: Scheme::Gcm }
    }

    fn plaintext(size: usize) -> Vec<u8> {
        (0..size).map(|offset| (offset % 251) as u8).collect()
    }

    fn encrypt(key: &BodyKey, id: StreamId, plaintext: &[u8]) -> Vec<u8> {
        let mut encryptor = Encryptor::new(key, &id);
        encryptor.push(plaintext, true);
        encryptor.take(usize::MAX).to_vec()
    }

    fn decrypt(stored: &[u8], size: usize, range: Range<usize>) -> Result<Vec<u8>, StoreError> {
        let range = StreamRange { id: ID, size: size as u64, range: range.start as u64..range.end as u64 };
        let needed = range.stored();
        let needed = &stored[stored.len().min(needed.start as usize)..stored.len().min(needed.end as usize)];
        let slices = stream::iter(needed.chunks(10_000).map(|slice| Ok(Bytes::copy_from_slice(slice))));
        let decrypted = key(1).decrypt_ranges(vec![range], slices).try_collect::<Vec<_>>();
        let decrypted = futures_util::FutureExt::now_or_never(decrypted).unwrap();
        decrypted.map(|slices| slices.concat())
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]
        #[test]
        fn ranges_near_chunk_boundaries_round_trip(
            offsets in proptest::array::uniform3((0..3_usize, 0..3_usize)),
        ) {
            let mut offsets = offsets.map(|(chunk, delta)| (chunk * CHUNK_BYTES + delta).saturating_sub(1));
            offsets.sort_unstable();
            let [start, end, size] = offsets;
            let plaintext = plaintext(size);
            let stored = encrypt(&key(1), ID, &plaintext);
            prop_assert_eq!(stored.len() as u64, stored_size(size as u64));
            prop_assert_eq!(decrypt(&stored, size, start..end).unwrap(), &plaintext[start..end]);
        }
    }

    #[test]
    fn a_small_range_reads_one_chunk() {
        let range = StreamRange { id: ID, size: 1 << 30, range: 200_000..200_100 };
        assert_eq!(range.stored(), 3 << 16..4 << 16);
    }

    #[test]
    fn altered_reordered_truncated_and_foreign_chunks_are_rejected() {
        let size = 3 * CHUNK_BYTES + 100;
        let plaintext = plaintext(size);
        let stored = encrypt(&key(1), ID, &plaintext);
        let chunks: Vec<&[u8]> = stored.chunks(STORED_CHUNK_BYTES).collect();
        let mut flipped = stored.clone();
        flipped[STORED_CHUNK_BYTES + 5] ^= 1;
        assert_eq!(decrypt(&flipped, size, 0..100).unwrap(), plaintext[..100]);
        for (case, altered) in [
            ("flipped bit", flipped),
            ("reordered", [chunks[1], chunks[0], chunks[2], chunks[3]].concat()),
            ("repeated", [chunks[0], chunks[0], chunks[2], chunks[3]].concat()),
            ("truncated", chunks[..3].concat()),
            ("other stream", encrypt(&key(1), [2; 16], &plaintext)),
            ("other object", encrypt(&key(2), ID, &plaintext)),
        ] {
            assert!(decrypt(&altered, size, 0..size).is_err(), "{case}");
        }
        for shorter in [CHUNK_BYTES, 2 * CHUNK_BYTES + 1, size - 1] {
            assert!(decrypt(&stored, shorter, 0..shorter).is_err(), "size {shorter}");
        }
    }
}
