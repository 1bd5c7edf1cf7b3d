//! Streams the body of a GET into a PUT, without copying it.

use bytes::Bytes;
use tokio::sync::mpsc;
use trellis_s3api::checksum::{Algorithm, Checksum, Hasher};
use trellis_s3api::object::unhex;

use crate::client::{Call, Client, Download, Payload, Reply, STALL_TIMEOUT, bare_etag};
use crate::error::{Error, Result};
use crate::object::Encryption;

/// The size of a chunk in the `aws-chunked` encoding. Some stores buffer a whole chunk.
const CHUNK_BYTES: u64 = 1 << 20;
/// The number of buffers between the two connections. Each holds up to 400 KiB.
const QUEUE_BUFFERS: usize = 4;

/// The digests that are computed while a body passes.
#[derive(Clone, Copy, Default)]
pub(super) struct Digests {
    /// Whether to compute the MD5, and to compare it with the ETag in the response.
    pub(super) md5: bool,
    /// The checksum to send after the body, which the destination verifies.
    pub(super) trailer: Option<Algorithm>,
}

/// A body that the destination has stored.
pub(super) struct Sent {
    pub(super) reply: Reply,
    pub(super) md5: Option<Vec<u8>>,
    pub(super) checksum: Option<Checksum>,
}

/// Sends `size` bytes of `source` as the body of a request. `source` is `None` only if the size is 0.
pub(super) async fn stream(
    client: &Client,
    mut call: Call,
    source: Option<Download>,
    size: u64,
    digests: Digests,
) -> Result<Sent> {
    let mut length = size;
    let mut hash = "UNSIGNED-PAYLOAD";
    if let Some(algorithm) = digests.trailer {
        call = call.header("x-amz-trailer", algorithm.header());
        call = call.header("x-amz-decoded-content-length", size.to_string());
        (length, hash) = (framed_length(size, algorithm), "STREAMING-UNSIGNED-PAYLOAD-TRAILER");
    }
    let (sender, receiver) = mpsc::channel(QUEUE_BUFFERS);
    let mut response = client.start(&call, Payload::Stream(receiver), length, hash)?;
    let outcome = tokio::select! {
        biased;
        result = pump(client, source, size, digests, sender) => Ok(result?),
        early = &mut response => Err(early),
    };
    let computed = match outcome {
        Ok(computed) => computed,
        Err(early) => {
            response = Box::pin(std::future::ready(early));
            None
        }
    };
    // If the destination did not take the whole body, its response has the reason.
    let download = client.receive(&call, response).await?;
    let reply = client.read(&call, download).await?;
    let name = &client.profile.name;
    let (md5, checksum) =
        computed.ok_or_else(|| Error::Network(format!("{name} responded before the end of an upload")))?;
    let etag = reply.header("etag").map(bare_etag).and_then(unhex::<16>);
    let etag = etag.filter(|_| Encryption::parse(&reply.headers).shows_md5());
    if md5.as_ref().zip(etag).is_some_and(|(md5, etag)| *md5 != etag) {
        return Err(Error::Other(format!("the ETag from {name} does not match the data that was sent")));
    }
    Ok(Sent { reply, md5, checksum })
}

fn chunk_header(size: u64) -> String {
    format!("{size:x}\r\n")
}

fn trailer(checksum: Checksum) -> String {
    format!("0\r\n{}:{}\r\n\r\n", checksum.algorithm().header(), checksum.to_base64())
}

/// The length of a body in the `aws-chunked` encoding.
fn framed_length(size: u64, algorithm: Algorithm) -> u64 {
    let framing = |bytes: u64| {
        if bytes == 0 { 0 } else { chunk_header(bytes).len() as u64 + 2 }
    };
    let trailer_bytes = trailer(Checksum::of(algorithm, b"")).len() as u64;
    size + size / CHUNK_BYTES * framing(CHUNK_BYTES) + framing(size % CHUNK_BYTES) + trailer_bytes
}

/// Passes the body on, and returns its MD5 and its checksum; `None` if the destination closed the connection.
async fn pump(
    client: &Client,
    mut source: Option<Download>,
    size: u64,
    digests: Digests,
    sender: mpsc::Sender<Bytes>,
) -> Result<Option<(Option<Vec<u8>>, Option<Checksum>)>> {
    let mut hashers =
        [digests.md5.then_some(Algorithm::Md5), digests.trailer].map(|algorithm| algorithm.map(Algorithm::hasher));
    let is_framed = digests.trailer.is_some();
    let mut offset = 0;
    let mut chunk_end = if is_framed { 0 } else { size };
    while offset < size {
        if offset == chunk_end {
            chunk_end = size.min(offset + CHUNK_BYTES);
            let separator = if offset == 0 { "" } else { "\r\n" };
            if !send(client, &sender, format!("{separator}{}", chunk_header(chunk_end - offset)).into()).await? {
                return Ok(None);
            }
        }
        let bytes = match &mut source {
            Some(source) => source.chunk(usize::try_from(chunk_end - offset).unwrap_or(usize::MAX)).await?,
            None => None,
        };
        let bytes = bytes.ok_or_else(|| Error::Network("the source sent fewer bytes than it listed".to_owned()))?;
        for hasher in hashers.iter_mut().flatten() {
            hasher.update(&bytes);
        }
        offset += bytes.len() as u64;
        // The last bytes complete the write, which must not store the start of a longer body.
        if offset == size
            && let Some(source) = &mut source
            && source.chunk(1).await?.is_some()
        {
            return Err(Error::Other(
                "the source sent more bytes than it listed; check whether a proxy decompresses objects".to_owned(),
            ));
        }
        if !send(client, &sender, bytes).await? {
            return Ok(None);
        }
    }
    let [md5, checksum] = hashers.map(|hasher| hasher.map(Hasher::finish));
    if let Some(checksum) = checksum {
        let separator = if size == 0 { "" } else { "\r\n" };
        if !send(client, &sender, format!("{separator}{}", trailer(checksum)).into()).await? {
            return Ok(None);
        }
    }
    Ok(Some((md5.map(|md5| md5.to_bytes()), checksum)))
}

/// Queues bytes, and returns whether the connection is still open.
async fn send(client: &Client, sender: &mpsc::Sender<Bytes>, bytes: Bytes) -> Result<bool> {
    let result = client.session.env.timeout(STALL_TIMEOUT, sender.send(bytes)).await;
    let result = result.map_err(|_| Error::Network(format!("an upload to {} stalled", client.profile.name)))?;
    Ok(result.is_ok())
}
