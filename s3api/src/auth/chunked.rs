//! The `aws-chunked` encoding: optionally signed chunks, followed by trailers.
//!
//! [`Decoder`] yields the payload without copying it. It keeps only the running hash of a chunk, so its memory does not
//! depend on the chunk size. A chunk's bytes are passed on before its signature is verified. This is safe because a
//! wrong signature causes an error before the end of the body, and a store commits only a body that ended cleanly.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use aws_lc_rs::digest::{self, SHA256};
use bytes::{Buf as _, Bytes};
use futures_core::Stream;
use hyper::header::{CONTENT_LENGTH, HeaderMap};
use trellis_locks::Mutex;

use super::{ChunkSigner, Trailer};
use crate::body::ByteSource;
use crate::error::BodyError;

/// The maximum length of a chunk header, which holds a size and a signature.
const CHUNK_LINE_MAX_BYTES: usize = 1024;
/// The maximum total size of the trailers.
const TRAILERS_MAX_BYTES: usize = 16 << 10;

/// The name of the encoding in `Content-Encoding`.
const CODING: &str = "aws-chunked";

/// The trailers, by lower-case name. They are filled in when the body ends.
pub(crate) type Trailers = Arc<Mutex<TrailerList>>;

type TrailerList = Vec<(String, String)>;

/// Whether the headers declare an `aws-chunked` body.
///
/// Framing adds bytes, so the body is framed if its length differs from its decoded length, or if only the decoded
/// length is given. `Content-Encoding` is not reliable: some stores saved `aws-chunked` with their objects, and tools
/// that copy those objects send it with unframed bodies.
pub(super) fn is_framed(headers: &HeaderMap) -> bool {
    let length = |name: &str| crate::http::headers::find(headers, name)?.to_str().ok()?.trim().parse::<u64>().ok();
    let content_length = length(CONTENT_LENGTH.as_str());
    let decoded_length = length("x-amz-decoded-content-length");
    match (content_length, decoded_length) {
        (Some(0), _) => false,
        (Some(content_length), Some(decoded_length)) => content_length != decoded_length,
        (_, Some(_)) => true,
        (_, None) => false,
    }
}

/// Whether an item of `Content-Encoding` is `aws-chunked`.
pub(crate) fn is_coding(name: &str) -> bool {
    name.trim().eq_ignore_ascii_case(CODING)
}

/// Decodes an `aws-chunked` body. The trailers are available once the returned stream has ended.
pub(crate) fn decode(source: ByteSource, signer: Option<ChunkSigner>, trailer: Trailer) -> (ByteSource, Trailers) {
    let trailers = Trailers::default();
    let decoder = Decoder::new(signer, trailer, Arc::clone(&trailers));
    (Box::pin(DecodedStream { source, decoder: Some(decoder), ready: VecDeque::new() }), trailers)
}

struct DecodedStream {
    source: ByteSource,
    /// `None` once the body has ended or failed.
    decoder: Option<Decoder>,
    ready: VecDeque<Bytes>,
}

impl Stream for DecodedStream {
    type Item = Result<Bytes, BodyError>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        loop {
            if let Some(bytes) = self.ready.pop_front() {
                return Poll::Ready(Some(Ok(bytes)));
            }
            let Some(mut decoder) = self.decoder.take() else {
                return Poll::Ready(None);
            };
            match self.source.as_mut().poll_next(cx) {
                Poll::Pending => {
                    self.decoder = Some(decoder);
                    return Poll::Pending;
                }
                Poll::Ready(Some(Ok(bytes))) => {
                    if let Err(error) = decoder.feed(bytes, &mut self.ready) {
                        self.ready.clear();
                        return Poll::Ready(Some(Err(error)));
                    }
                    self.decoder = Some(decoder);
                }
                Poll::Ready(Some(Err(error))) => return Poll::Ready(Some(Err(error))),
                Poll::Ready(None) => return Poll::Ready(decoder.finish().err().map(Err)),
            }
        }
    }
}

/// An incremental `aws-chunked` decoder.
pub(crate) struct Decoder {
    signer: Option<ChunkSigner>,
    trailer: Trailer,
    trailers: Trailers,
    state: State,
    /// The incomplete line, or the trailers, received so far.
    line: Vec<u8>,
}

enum State {
    /// Reading a chunk header.
    Header,
    /// Reading the data of a chunk.
    Data { remaining: u64, signature: String, hash: digest::Context },
    /// Reading the CRLF after the data of a chunk.
    LineEnd,
    /// Reading the trailers after the last chunk.
    Trailers,
}

impl Decoder {
    pub(crate) fn new(signer: Option<ChunkSigner>, trailer: Trailer, trailers: Trailers) -> Decoder {
        Decoder { signer, trailer, trailers, state: State::Header, line: Vec::new() }
    }

    /// Consumes encoded input and appends the decoded bytes to `out`.
    pub(crate) fn feed(&mut self, mut bytes: Bytes, out: &mut VecDeque<Bytes>) -> Result<(), BodyError> {
        while !bytes.is_empty() {
            match &mut self.state {
                State::Header => {
                    if let Some(line) = self.take_line(&mut bytes)? {
                        self.start_chunk(&line)?;
                    }
                }
                State::Data { remaining, hash, .. } => {
                    let len = usize::try_from(*remaining).unwrap_or(usize::MAX).min(bytes.len());
                    let data = bytes.split_to(len);
                    if self.signer.is_some() {
                        hash.update(&data);
                    }
                    *remaining -= len as u64;
                    out.push_back(data);
                    self.end_data()?;
                }
                State::LineEnd => {
                    if let Some(line) = self.take_line(&mut bytes)? {
                        if !line.is_empty() {
                            return Err(malformed("a chunk is longer than its declared size"));
                        }
                        self.state = State::Header;
                    }
                }
                State::Trailers => {
                    if self.line.len() + bytes.len() > TRAILERS_MAX_BYTES {
                        return Err(malformed("the trailers are too long"));
                    }
                    self.line.extend_from_slice(&bytes);
                    bytes.clear();
                }
            }
        }
        Ok(())
    }

    /// Consumes input up to the end of the current line. Once the line is complete, returns it without its CRLF.
    fn take_line(&mut self, bytes: &mut Bytes) -> Result<Option<Vec<u8>>, BodyError> {
        let end = bytes.iter().position(|&byte| byte == b'\n');
        let consumed = end.map_or(bytes.len(), |end| end + 1);
        if self.line.len() + consumed > CHUNK_LINE_MAX_BYTES {
            return Err(malformed("a chunk header is too long"));
        }
        self.line.extend_from_slice(bytes.get(..consumed).unwrap_or_default());
        bytes.advance(consumed);
        if end.is_none() {
            return Ok(None);
        }
        let line = std::mem::take(&mut self.line);
        line.strip_suffix(b"\r\n")
            .map(|line| Some(line.to_vec()))
            .ok_or_else(|| malformed("a line does not end with CRLF"))
    }

    fn start_chunk(&mut self, line: &[u8]) -> Result<(), BodyError> {
        let invalid = || malformed("a chunk header is invalid");
        let line = std::str::from_utf8(line).map_err(|_| invalid())?;
        let (len, extension) = line.split_once(';').unwrap_or((line, ""));
        let is_hex = !len.is_empty() && len.bytes().all(|byte| byte.is_ascii_hexdigit());
        let remaining = u64::from_str_radix(len, 16).ok().filter(|_| is_hex).ok_or_else(invalid)?;
        let signature = extension.strip_prefix("chunk-signature=").unwrap_or_default().to_owned();
        if self.signer.is_some() && signature.is_empty() {
            return Err(malformed("a chunk has no signature"));
        }
        self.state = State::Data { remaining, signature, hash: digest::Context::new(&SHA256) };
        if remaining == 0 {
            self.check_chunk_signature()?;
            self.state = State::Trailers;
        }
        Ok(())
    }

    fn end_data(&mut self) -> Result<(), BodyError> {
        if matches!(self.state, State::Data { remaining: 0, .. }) {
            self.check_chunk_signature()?;
            self.state = State::LineEnd;
        }
        Ok(())
    }

    /// Checks the signature of the chunk that has just ended.
    fn check_chunk_signature(&mut self) -> Result<(), BodyError> {
        match (&mut self.signer, &self.state) {
            (Some(signer), State::Data { signature, hash, .. }) => {
                let is_valid = signer.check_chunk(hash.clone().finish().as_ref(), signature);
                if is_valid { Ok(()) } else { Err(BodyError::ChunkSignatureMismatch) }
            }
            (None, _) | (_, State::Header | State::LineEnd | State::Trailers) => Ok(()),
        }
    }

    /// Parses the trailers at the end of the input, and checks that the body is complete.
    pub(crate) fn finish(mut self) -> Result<(), BodyError> {
        if !matches!(self.state, State::Trailers) {
            return Err(BodyError::Incomplete);
        }
        let text = std::str::from_utf8(&self.line).map_err(|_| malformed("the trailers are not valid UTF-8"))?;
        let mut trailers = Vec::new();
        for line in text.split('\n').map(|line| line.trim_end_matches('\r')).filter(|line| !line.is_empty()) {
            let (name, value) = line.split_once(':').ok_or_else(|| malformed("a trailer has no value"))?;
            trailers.push((name.trim().to_ascii_lowercase(), value.trim().to_owned()));
        }
        if self.trailer == Trailer::Absent && !trailers.is_empty() {
            return Err(malformed("the request has trailers that it did not declare"));
        }
        self.check_trailers(&mut trailers)?;
        *self.trailers.lock() = trailers;
        Ok(())
    }

    fn check_trailers(&mut self, trailers: &mut TrailerList) -> Result<(), BodyError> {
        let Some(signer) = self.signer.as_mut().filter(|_| self.trailer == Trailer::Present) else {
            return Ok(());
        };
        let index = trailers.iter().position(|(name, _)| name == "x-amz-trailer-signature");
        let (_, signature) =
            index.map(|index| trailers.remove(index)).ok_or_else(|| malformed("the trailers are not signed"))?;
        let canonical: String = trailers.iter().map(|(name, value)| format!("{name}:{value}\n")).collect();
        if signer.check_trailer(&canonical, &signature) { Ok(()) } else { Err(BodyError::ChunkSignatureMismatch) }
    }
}

fn malformed(text: &str) -> BodyError {
    BodyError::Malformed(text.to_owned())
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec as vectors;
    use proptest::prelude::{any, prop_assert_eq, proptest};

    use super::*;

    /// Decodes `wire`, fed in slices of `step` bytes.
    fn decode_in_steps(wire: &[u8], step: usize, trailer: Trailer) -> Result<(Vec<u8>, TrailerList), BodyError> {
        let trailers = Trailers::default();
        let mut decoder = Decoder::new(None, trailer, Arc::clone(&trailers));
        let mut out = VecDeque::new();
        for slice in wire.chunks(step) {
            decoder.feed(Bytes::copy_from_slice(slice), &mut out)?;
        }
        decoder.finish()?;
        let trailers = trailers.lock().clone();
        Ok((out.into_iter().flatten().collect(), trailers))
    }

    #[test]
    fn chunks_and_trailers_decode_however_the_input_is_split() {
        let wire = b"5\r\nhello\r\nA;x=y\r\n, trellis!\r\n0\r\nX-Amz-Checksum-Crc32: AAAAAA==\r\n\r\n";
        for step in 1..=wire.len() {
            let (body, trailers) = decode_in_steps(wire, step, Trailer::Present).unwrap();
            assert_eq!(body, b"hello, trellis!");
            assert_eq!(trailers, [("x-amz-checksum-crc32".to_owned(), "AAAAAA==".to_owned())]);
        }
        assert_eq!(decode_in_steps(b"0\r\n\r\n", 3, Trailer::Present).unwrap(), (vec![], vec![]));
    }

    proptest! {
        #[test]
        fn complete_body_round_trips_and_truncated_body_fails(
            chunks in vectors(vectors(any::<u8>(), 1..40), 0..6),
            trailer in "[!-~]{1,20}",
            step in 1..50_usize,
            cut in any::<usize>(),
        ) {
            let framed = chunks.iter().map(|chunk| [format!("{:x}\r\n", chunk.len()).as_bytes(), chunk, b"\r\n"].concat());
            let wire = [framed.collect::<Vec<_>>().concat(), b"0\r\n".to_vec()].concat();
            let truncated = decode_in_steps(&wire[..cut % wire.len()], step, Trailer::Present);
            prop_assert_eq!(truncated, Err(BodyError::Incomplete));
            let wire = [wire, format!("X-Trailer:{trailer}\r\n\r\n").into_bytes()].concat();
            let trailers = vec![("x-trailer".to_owned(), trailer)];
            prop_assert_eq!(decode_in_steps(&wire, step, Trailer::Present), Ok((chunks.concat(), trailers)));
        }
    }

    #[test]
    fn invalid_framing_is_rejected_as_malformed() {
        let long = vec![b'1'; 5000];
        let cases: [&[u8]; 11] = [
            b"\r\n",
            b"g\r\n",
            b"-1\r\n",
            b"+5\r\nhello\r\n",
            b"5\nhello\r\n",
            b"5\r\nhello!\r\n",
            b"5 \r\nhello\r\n",
            &long,
            b"ffffffffffffffffff\r\n",
            b"0\r\nx:y\r\n\r\n",
            b"0\r\nnothing\r\n",
        ];
        for wire in cases {
            let result = decode_in_steps(wire, 7, Trailer::Absent);
            assert!(matches!(result, Err(BodyError::Malformed(_))), "{:?}: {result:?}", String::from_utf8_lossy(wire));
        }
    }
}
