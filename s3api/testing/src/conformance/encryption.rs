//! Encrypted objects are stored as ciphertext, and can be read and copied with their key.
//!
//! `Metadata::internal` is an object's internal metadata, such as its tags, ACL, lock and encryption parameters.

use std::ops::Range;

use trellis_s3api::body::Body;
use trellis_s3api::encryption::{BodyKey, DEFAULT_KEY, Method, Scheme, Seal};
use trellis_s3api::error::StoreError;
use trellis_s3api::object::condition::WriteCondition;
use trellis_s3api::object::{Metadata, ObjectInfo, PART_MIN_BYTES};
use trellis_s3api::store::{CopyObject, NewUpload, PutObject, Reader};

use super::multipart::completion_of;
use super::{CaseResult, Fixture, Suite, check_bytes, check_eq, check_ok, key, pattern, read};

/// Object sizes that cover inline storage and several blocks.
const SIZES: [usize; 3] = [0, 100, (2 << 20) + 17];

pub(crate) async fn run(suite: &mut Suite<'_>) {
    let cases = [
        (Scheme::Gcm, "encrypted objects are stored unreadable", "encrypted parts are stored unreadable"),
        (Scheme::Ctr, "objects in counter mode stay readable", "uploads in counter mode can be completed"),
    ];
    for (scheme, objects_case, parts_case) in cases {
        suite.case(objects_case, |fixture| objects(fixture, scheme)).await;
        suite.case(parts_case, |fixture| parts(fixture, scheme)).await;
    }
}

impl Fixture<'_> {
    async fn seal(&self, scheme: Scheme, metadata: &mut Metadata) -> Result<BodyKey, String> {
        let cluster_key = check_ok("the default key", self.store.cluster_key(DEFAULT_KEY, None).await)?;
        let wrapping_key = cluster_key.ok_or("every cluster has a default key")?;
        let (seal, key) = Seal::new(self.store, scheme, Method::Cluster, &wrapping_key);
        metadata.internal = seal.to_internal_metadata();
        Ok(key)
    }

    /// Opens an object and, if it is encrypted, unlocks it with the key from its metadata.
    async fn open(&self, name: &str) -> Result<Reader, String> {
        let mut reader = check_ok("open", self.reader(name).await)?;
        if let Some(seal) = check_ok("its encryption", Seal::from_metadata(&reader.info().metadata))? {
            let body_key = check_ok("its key", seal.open(self.store, None).await)?;
            check_ok("unlock", reader.unlock(body_key))?;
        }
        Ok(reader)
    }

    async fn read_decrypted(&self, name: &str, range: Range<usize>) -> Result<Vec<u8>, String> {
        let range = range.start as u64..range.end as u64;
        check_ok("read", read(self.open(name).await?, range).await)
    }

    async fn copy(
        &self,
        source: Reader,
        metadata: Metadata,
        body_key: Option<BodyKey>,
    ) -> Result<ObjectInfo, StoreError> {
        let copy = CopyObject { metadata, key: body_key, ..CopyObject::default() };
        let store = self.store;
        let origin = &self.origin;
        store.copy_object(origin, source, &self.bucket, &key("copy"), copy).await.map(|written| written.info)
    }

    /// Checks that the object `name` is stored encrypted, and that reads and copies return the plaintext `bytes`.
    async fn check(&self, name: &str, bytes: &[u8], ranges: &[Range<usize>]) -> CaseResult {
        let stored = check_ok("read without the key", self.get(name).await)?;
        check_eq("the stored size", stored.len(), bytes.len())?;
        if bytes.len() > 16 {
            check_eq("stored as plaintext", stored == bytes, false)?;
        }
        check_bytes("with the key", &self.read_decrypted(name, 0..bytes.len()).await?, bytes)?;
        for range in ranges {
            let part = self.read_decrypted(name, range.clone()).await?;
            check_bytes("a range", &part, &bytes[range.clone()])?;
        }
        let source = self.open(name).await?;
        let metadata = source.info().metadata.clone();
        let seal = check_ok("its encryption", Seal::from_metadata(&metadata))?.ok_or("the object must be encrypted")?;
        let same_key = check_ok("its key", seal.open(self.store, None).await)?;
        check_ok("copy with the same key", self.copy(source, metadata, Some(same_key)).await)?;
        check_bytes("the copy", &self.read_decrypted("copy", 0..bytes.len()).await?, bytes)?;
        let mut other_metadata = Metadata::default();
        let other_key = self.seal(Scheme::Gcm, &mut other_metadata).await?;
        let copied = self.copy(self.open(name).await?, other_metadata, Some(other_key)).await;
        check_ok("copy with another key", copied)?;
        check_bytes("that copy", &self.read_decrypted("copy", 0..bytes.len()).await?, bytes)?;
        let plain = self.copy(self.open(name).await?, Metadata::default(), None).await;
        check_ok("copy without encryption", plain)?;
        check_bytes("the plain copy", &check_ok("read", self.get("copy").await)?, bytes)
    }
}

async fn objects(fixture: Fixture<'_>, scheme: Scheme) -> CaseResult {
    for size in SIZES {
        let bytes = pattern(size, 5);
        let plain = check_ok("write unencrypted", fixture.put("plain", bytes.clone()).await)?;
        let mut put = PutObject::default();
        let body_key = fixture.seal(scheme, &mut put.metadata).await?;
        let body = Body::from_bytes(bytes.clone()).encrypted(Some(&body_key));
        let store = fixture.store;
        let origin = &fixture.origin;
        let written = check_ok(
            "write",
            store.put_object(origin, &fixture.bucket, &key("a"), put, body).await.map(|written| written.info),
        )?;
        check_eq("size", written.size, plain.size)?;
        check_eq("ETag of the plaintext", written.etag, plain.etag)?;
        check_eq("checksum of the plaintext", written.checksum, plain.checksum)?;
        let ranges = [size / 3..size / 2, size.saturating_sub(1)..size];
        fixture.check("a", &bytes, &ranges).await?;
    }
    Ok(())
}

async fn parts(fixture: Fixture<'_>, scheme: Scheme) -> CaseResult {
    let mut new_upload = NewUpload::default();
    fixture.seal(scheme, &mut new_upload.metadata).await?;
    let upload = check_ok("initiate", fixture.initiate("a", new_upload).await)?;
    let first_size = usize::try_from(PART_MIN_BYTES).unwrap_or(usize::MAX) + 5;
    let bytes = pattern(first_size + 1000, 7);
    let first = fixture.part("a", &upload, 1, bytes[..first_size].to_vec()).await;
    let last = fixture.part("a", &upload, 2, bytes[first_size..].to_vec()).await;
    let first = check_ok("store a part", first)?;
    let last = check_ok("store the last part", last)?;
    let completion = completion_of(&[&first, &last]);
    let written = fixture.complete("a", &upload, completion, WriteCondition::none()).await;
    check_ok("complete", written)?;
    fixture.check("a", &bytes, &[3..20, first_size - 10..first_size + 10, first_size + 1..first_size + 2]).await
}
