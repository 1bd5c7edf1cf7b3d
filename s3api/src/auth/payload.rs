//! Determines from the request headers how a body is framed and verified.

use hyper::header::HeaderMap;
use trellis_locks::Mutex;

use super::chunked;
use super::signature::ChunkSigner;
use crate::body::ByteSource;
use crate::checksum::sha256;
use crate::http::error::{Code, S3Error};
use crate::object::unhex;

/// The payload hash of a body that the signature does not cover.
pub(super) const UNSIGNED: &str = "UNSIGNED-PAYLOAD";

/// How the body is protected.
pub(in super::super) enum Payload {
    /// The body is verified only by its checksums, if it has any.
    Unsigned,
    /// The body must have this SHA-256.
    Hash([u8; 32]),
    /// The body is `aws-chunked`. Each chunk is signed if there is a signer.
    Chunks(Option<ChunkSigner>, Trailer),
    /// The body is the file of a POST form, whose length is unknown. The mutex only makes the stream `Sync`, which a
    /// request must be while it waits for the store.
    File(Mutex<ByteSource>),
}

/// Whether trailers follow the last chunk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in super::super) enum Trailer {
    Absent,
    Present,
}

impl Payload {
    /// Parses a payload hash, which is a SHA-256 or the name of a mode. Chunk framing that the headers declare is never
    /// stored as content, even if the mode is not a streaming one: it is either removed, or the request is rejected.
    pub(crate) fn read(
        text: &str,
        headers: &HeaderMap,
        signer: impl FnOnce() -> Option<ChunkSigner>,
    ) -> Result<Payload, S3Error> {
        let payload = Payload::parse_mode(text, signer)?;
        match payload {
            Payload::Unsigned if chunked::is_framed(headers) => {
                let trailer = if headers.contains_key("x-amz-trailer") { Trailer::Present } else { Trailer::Absent };
                Ok(Payload::Chunks(None, trailer))
            }
            // A body with the hash of the empty string cannot contain framing.
            Payload::Hash(hash) if chunked::is_framed(headers) && hash != sha256(b"") => {
                let text = "The x-amz-content-sha256 header describes a plain body, but the other headers declare \
                            aws-chunked encoding. Send x-amz-content-sha256: STREAMING-UNSIGNED-PAYLOAD-TRAILER, or a plain \
                            body without x-amz-decoded-content-length.";
                Err(S3Error::with(Code::InvalidRequest, text))
            }
            Payload::Unsigned | Payload::Hash(_) | Payload::Chunks(..) | Payload::File(_) => Ok(payload),
        }
    }

    fn parse_mode(text: &str, signer: impl FnOnce() -> Option<ChunkSigner>) -> Result<Payload, S3Error> {
        match text {
            UNSIGNED => Ok(Payload::Unsigned),
            "STREAMING-UNSIGNED-PAYLOAD-TRAILER" => Ok(Payload::Chunks(None, Trailer::Present)),
            "STREAMING-AWS4-HMAC-SHA256-PAYLOAD" => signed_chunks(signer(), Trailer::Absent),
            "STREAMING-AWS4-HMAC-SHA256-PAYLOAD-TRAILER" => signed_chunks(signer(), Trailer::Present),
            text if text.starts_with("STREAMING-AWS4-ECDSA") => Err(S3Error::not_implemented("Signature Version 4A")),
            text => unhex(text).map(Payload::Hash).ok_or_else(|| {
                let message = "x-amz-content-sha256 must be UNSIGNED-PAYLOAD, STREAMING-UNSIGNED-PAYLOAD-TRAILER, \
                               STREAMING-AWS4-HMAC-SHA256-PAYLOAD, STREAMING-AWS4-HMAC-SHA256-PAYLOAD-TRAILER, or a valid \
                               sha256 value.";
                S3Error::argument("x-amz-content-sha256", text, message)
            }),
        }
    }
}

fn signed_chunks(signer: Option<ChunkSigner>, trailer: Trailer) -> Result<Payload, S3Error> {
    let signer =
        signer.ok_or_else(|| S3Error::with(Code::AccessDenied, "A chunk-signed payload requires a signed request."))?;
    Ok(Payload::Chunks(Some(signer), trailer))
}
