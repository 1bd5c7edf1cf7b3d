use futures_util::TryStreamExt as _;

use super::*;
use crate::encryption::test_ring::EmptyRing;
use crate::encryption::{ClusterKey, Method, Scheme, Seal, SecretKey, StreamRange};

async fn drain(expected: Expected, bytes: &'static [u8]) -> Result<Digests, BodyError> {
    let source = Box::pin(StoredSource(stream_of([Bytes::from_static(bytes)])));
    let body = Body::new(source, expected);
    body.collect(1 << 20).await.map(|(_, digests)| digests)
}

#[tokio::test]
async fn complete_body_yields_its_digests() {
    let digests = drain(Expected::default(), b"hello").await.unwrap();
    assert_eq!(digests.size, 5);
    assert_eq!(digests.etag().as_str(), "5d41402abc4b2a76b9719d911017c592");
    let crc = Checksum::of(Algorithm::Crc64Nvme, b"hello");
    assert_eq!(digests.object_checksum().map(|checksum| checksum.value), Some(crc));
}

#[tokio::test]
async fn reading_in_blocks_yields_the_same_bytes_and_digests() {
    let bytes: Bytes = (0..300_000_u32).map(|offset| (offset >> 3) as u8).collect();
    let expected = Body::from_bytes(bytes.clone()).collect(1 << 20).await.unwrap();
    for (chunk_bytes, block_bytes) in [(7_000, 100_000), (300_000, 100_000), (70_000, 65_000), (100, 400_000)] {
        let body = |size| {
            let chunks: Vec<Bytes> = bytes.chunks(chunk_bytes).map(Bytes::copy_from_slice).collect();
            Body::from_stream(stream_of(chunks), size).with_batch_hashing()
        };
        let mut blocks = Vec::new();
        let mut reader = body(300_000);
        while !reader.is_exhausted() {
            blocks.push(reader.block(block_bytes).await.unwrap());
        }
        assert_eq!(reader.block(block_bytes).await, Ok(Bytes::new()));
        assert!(blocks.iter().rev().skip(1).all(|full| full.len() == block_bytes));
        assert_eq!((Bytes::from(blocks.concat()), reader.end().await.unwrap()), expected);
        let mut reader = body(300_001);
        while !reader.block(block_bytes).await.unwrap().is_empty() {}
        assert_eq!(reader.end().await, Err(BodyError::Incomplete));
    }
}

#[tokio::test]
async fn body_that_differs_from_its_declared_size_or_digests_fails() {
    let size = |size| Expected { size: Some(size), ..Expected::default() };
    let checksum = |declared| Expected { checksum: Some((Algorithm::Sha1, declared)), ..Expected::default() };
    let good = Checksum::of(Algorithm::Sha1, b"hello");
    let bad = Checksum::of(Algorithm::Sha1, b"hallo");
    let trailer = |text: Option<String>| DeclaredChecksum::Trailer(Box::new(move || text));
    assert_eq!(drain(size(6), b"hello").await, Err(BodyError::Incomplete));
    assert_eq!(drain(size(4), b"hello").await, Err(BodyError::TooLong));
    let md5 = Expected { md5: Some([0; 16]), ..Expected::default() };
    assert_eq!(drain(md5, b"hello").await, Err(BodyError::Md5Mismatch));
    assert!(drain(checksum(DeclaredChecksum::Nothing), b"hello").await.is_ok());
    assert!(drain(checksum(DeclaredChecksum::Value(good)), b"hello").await.is_ok());
    assert!(drain(checksum(trailer(Some(good.to_base64()))), b"hello").await.is_ok());
    let mismatch = Err(BodyError::ChecksumMismatch(Algorithm::Sha1));
    assert_eq!(drain(checksum(DeclaredChecksum::Value(bad)), b"hello").await, mismatch);
    assert_eq!(drain(checksum(trailer(Some(bad.to_base64()))), b"hello").await, mismatch);
    let missing = drain(checksum(trailer(None)), b"hello").await;
    assert!(matches!(missing, Err(BodyError::Malformed(_))), "{missing:?}");
}

#[tokio::test]
async fn authenticated_bodies_fill_every_block_and_decrypt() {
    let wrapping_key = ClusterKey { version: 1, secret: SecretKey::new([1; 32]) };
    let (_, key) = Seal::new(&EmptyRing, Scheme::Gcm, Method::Cluster, &wrapping_key);
    for size in [0, 1, 65_519, 65_520, 65_521, 131_040, 300_000] {
        let plaintext: Bytes = (0..size).map(|offset| (offset % 251) as u8).collect();
        let body = |declared| {
            let chunks = stream_of(plaintext.chunks(7_000).map(Bytes::copy_from_slice));
            let expected = Expected { size: declared, ..Expected::default() };
            let mut body = Body::new(Box::pin(StoredSource(chunks)), expected).encrypted(Some(&key));
            body.set_stream(&[7; 16]).unwrap();
            body
        };
        let (stored, digests) = body(None).collect(1 << 20).await.unwrap();
        assert_eq!(stored.len() as u64, body(None).stored_size(size));
        let (_, unencrypted) = Body::from_bytes(plaintext.clone()).collect(1 << 20).await.unwrap();
        assert_eq!(digests, unencrypted);
        for (declared, block_bytes) in [(None, 65_536), (Some(size), 65_536), (None, 100_000), (Some(size), 9_999)] {
            let mut blocks = Vec::new();
            let mut body = body(declared).with_batch_hashing();
            while !body.is_exhausted() {
                blocks.push(body.block(block_bytes).await.unwrap());
            }
            assert!(blocks.iter().rev().skip(1).all(|full| full.len() == block_bytes));
            assert_eq!(body.block(block_bytes).await, Ok(Bytes::new()));
            assert!(blocks.concat() == stored, "size {size}, blocks of {block_bytes}");
            assert_eq!(body.end().await.unwrap(), digests);
        }
        let range = StreamRange { id: [7; 16], size, range: 0..size };
        let decrypted = key.decrypt_ranges(vec![range], stream_of([stored]));
        assert!(decrypted.try_collect::<Vec<_>>().await.unwrap().concat() == plaintext);
    }
}
