//! Authenticated encryption: rows reveal nothing about the content, and altered rows are rejected.
//!
//! An object is *sealed* if it has its own key, which is stored in wrapped form in its headers. Its *envelope* is the
//! header that authenticates its metadata.

use std::sync::Arc;
use std::time::Duration;

use futures_util::TryStreamExt;
use trellis_cluster::common::keyspace::PREFIX_BYTES;
use trellis_cluster::{ReplicaService, Scrub, Target};
use trellis_env::Boxed;
use trellis_env::simulation::Simulation;
use trellis_env::tags::table::INLINE_BODIES;
use trellis_link::{Message, PeerId, Service};
use trellis_s3api::body::Body as Incoming;
use trellis_s3api::checksum::{Algorithm, Checksum, ChecksumKind};
use trellis_s3api::encryption::{
    BodyKey, ClusterKey, CustomerKey, DEFAULT_KEY, KeyRing, Method, Scheme, Seal, SecretKey,
};
use trellis_s3api::error::StoreError;
use trellis_s3api::object::condition::{EtagSet, WriteCondition};
use trellis_s3api::object::{Etag, Metadata, ObjectInfo};
use trellis_s3api::store::multipart::{Completion, NamedPart, PartInfo};
use trellis_s3api::store::scan::{Scan, UploadId};
use trellis_s3api::store::{CompleteUpload, HeadObject, NewUpload, ObjectStore, PartTarget, PutObject};
use trellis_spec::register::{Content, Fetch};
use trellis_spec::row::{Address, Blob, BlockName, Body, Manifest, PartRef, Row};
use trellis_storage::Change;
use trellis_store::common::ids::parse_upload_id;
use trellis_store::common::index::BucketIndex;
use trellis_store::common::support::CoordinatorExt;
use trellis_store::data::body::parts::stored_parts;

use super::collection::Cluster;
use crate::fixtures::{key, open};

const CUSTOMER_KEY: [u8; 32] = [9; 32];

fn customer() -> CustomerKey {
    CustomerKey::new(CUSTOMER_KEY)
}

fn customer_method() -> Method {
    let md5 = customer().md5().to_owned();
    Method::Customer { md5 }
}

fn bytes(size: usize, seed: u8) -> Vec<u8> {
    (0..size).map(|offset| (offset % 251) as u8 ^ seed).collect()
}

pub(super) fn completion(parts: &[PartInfo]) -> Completion {
    let to_named_part = |part: &PartInfo| NamedPart {
        number: part.number,
        etag: part.etag.clone(),
        checksum: part.checksums.first().copied(),
    };
    Completion { parts: parts.iter().map(to_named_part).collect(), ..Completion::default() }
}

impl Cluster {
    pub(super) async fn seal(&self, scheme: Scheme, method: Method) -> (Metadata, BodyKey) {
        let wrapping = match method.key_name() {
            Some(name) => self.stores[0].cluster_key(name, None).await.unwrap().unwrap(),
            None => ClusterKey { version: 0, secret: SecretKey::new(CUSTOMER_KEY) },
        };
        let (seal, key) = Seal::new(&self.stores[0], scheme, method, &wrapping);
        let metadata = Metadata { internal: seal.to_internal_metadata(), ..Metadata::default() };
        (metadata, key)
    }

    async fn put_sealed(
        &self,
        name: &str,
        (scheme, method): (Scheme, Method),
        condition: WriteCondition,
        bytes: &[u8],
    ) -> Result<ObjectInfo, StoreError> {
        let (metadata, body_key) = self.seal(scheme, method).await;
        let body = Incoming::from_bytes(bytes.to_vec()).encrypted(Some(&body_key));
        let put = PutObject { metadata, condition, ..PutObject::default() };
        self.stores[0].put_object(&self.origin, &self.bucket, &key(name), put, body).await.map(|written| written.info)
    }

    async fn put_with_customer_key(&self, name: &str, bytes: &[u8]) -> ObjectInfo {
        let encryption = (Scheme::Gcm, customer_method());
        self.put_sealed(name, encryption, WriteCondition::none(), bytes).await.unwrap()
    }

    async fn get_with_customer_key(&self, name: &str) -> Result<(ObjectInfo, Vec<u8>), StoreError> {
        let mut reader = open(&self.stores[1], &self.bucket, name).await?;
        let seal = Seal::from_metadata(&reader.info().metadata).unwrap().unwrap();
        reader.unlock(seal.open(&self.stores[1], Some(&customer())).await.unwrap())?;
        let info = reader.info().clone();
        let chunks: Vec<_> = reader.read(0..info.size).try_collect().await?;
        Ok((info, chunks.concat()))
    }

    async fn start_sealed_upload(
        &self,
        name: &str,
        scheme: Scheme,
        checksum: Option<(Algorithm, ChecksumKind)>,
    ) -> UploadId {
        let (metadata, _) = self.seal(scheme, customer_method()).await;
        let new_upload = NewUpload { metadata, checksum };
        self.stores[0].create_upload(&self.origin, &self.bucket, &key(name), new_upload).await.unwrap()
    }

    async fn sealed_part(&self, name: &str, upload: &UploadId, number: u16, bytes: &[u8]) -> PartInfo {
        let target = PartTarget { key: key(name), upload: upload.clone(), number };
        let body = Incoming::from_bytes(bytes.to_vec()).with_checksum_algorithm(Some(Algorithm::Crc32));
        let body = body.with_customer_key(Some(customer()));
        let request = self.stores[0].put_part(&self.origin, &self.bucket, &target, body);
        request.await.unwrap()
    }

    async fn complete_sealed(
        &self,
        name: &str,
        upload: &UploadId,
        parts: &[PartInfo],
        customer_key: Option<CustomerKey>,
    ) -> Result<ObjectInfo, StoreError> {
        let request = CompleteUpload {
            upload: upload.clone(),
            completion: Completion {
                customer_md5: customer_key.as_ref().map(|key| key.md5().to_owned()),
                ..completion(parts)
            },
            condition: WriteCondition::none(),
            customer_key,
        };
        self.stores[0]
            .complete_upload(&self.origin, &self.bucket, &key(name), request)
            .await
            .map(|written| written.info)
    }

    fn address(&self, name: &str) -> Address {
        BucketIndex::of(&self.bucket).object(&key(name)).address
    }

    async fn row(&self, address: &Address) -> Row {
        let target = Target::of(address.clone());
        let found = self.stores[2].coordinator.read_row(&target, Fetch::Full).await;
        found.unwrap().into_live().unwrap()
    }

    /// Replaces a row on every replica, as someone with access to the disks could.
    async fn overwrite(&self, address: &Address, row: Row) {
        let store = &self.stores[2];
        let target = Target::of(address.clone());
        let request = store.coordinator.write_row(&target, store.coordinator.fresh_op(), Content::Value(row), u64::MAX);
        request.await.unwrap();
    }
}

fn is_rejected<T>(result: &Result<T, StoreError>) -> bool {
    matches!(result, Err(StoreError::Internal(text)) if text.contains("altered"))
}

#[test]
fn rows_hold_no_checksum_etag_or_key_digest() {
    Simulation::run(1, |simulation| async move {
        let cluster = Cluster::start(simulation).await;
        let named_key = Method::Named { id: DEFAULT_KEY.to_owned(), bucket_key: false, context: None };
        for method in [Method::Cluster, named_key, customer_method()] {
            let customer_key = method.key_name().is_none().then(customer);
            let put = cluster.put_sealed("a", (Scheme::Gcm, method), WriteCondition::none(), b"1234");
            let info = put.await.unwrap();
            let checksum = Checksum::of(Algorithm::Crc64Nvme, b"1234");
            assert_eq!(info.checksum.map(|stored| stored.value), Some(checksum));
            let row = format!("{:?}", cluster.row(&cluster.address("a")).await);
            for secret in [&checksum.to_base64()[..], info.etag.as_str(), customer().md5()] {
                assert!(!row.contains(secret), "{secret} in {row}");
            }
            let name = key("a");
            let head = cluster.stores[1]
                .head_object(HeadObject::current(&cluster.bucket, &name).with_checksums(customer_key.as_ref()));
            assert_eq!(head.await.result, Ok(info));
        }
    });
}

#[test]
fn listings_and_conditions_use_the_plaintext_etag() {
    Simulation::run(2, |simulation| async move {
        let cluster = Cluster::start(simulation).await;
        let put = |condition| cluster.put_sealed("a", (Scheme::Gcm, Method::Cluster), condition, b"hello");
        let etag = put(WriteCondition::none()).await.unwrap().etag;
        assert_eq!(etag.as_str(), "5d41402abc4b2a76b9719d911017c592");
        let scan = Scan::first_page("", 10);
        let entries = cluster.stores[1].scan(&cluster.bucket, scan).await.unwrap().entries;
        let checksum = Some((Algorithm::Crc64Nvme, ChecksumKind::FullObject));
        assert_eq!((&entries[0].etag, entries[0].size, entries[0].checksum), (&etag, 5, checksum));
        let if_match = |etag| WriteCondition { if_match: Some(EtagSet::Of(vec![etag])), if_none_match: None };
        let other = put(if_match(Etag::of_md5([0; 16]))).await;
        assert_eq!(other, Err(StoreError::PreconditionFailed));
        put(if_match(etag)).await.unwrap();
    });
}

#[test]
fn an_altered_truncated_or_moved_object_is_rejected() {
    Simulation::run(3, |simulation| async move {
        let cluster = Cluster::start(simulation).await;
        for size in [100, 200_000] {
            cluster.put_with_customer_key("a", &bytes(size, 1)).await;
            cluster.put_with_customer_key("b", &bytes(size, 2)).await;
            let address = cluster.address("a");
            let original = cluster.row(&address).await;
            let other = cluster.row(&cluster.address("b")).await;
            let mut altered = [(); 4].map(|()| original.clone());
            let [emptied, exchanged, flipped, stripped] = altered.each_mut().map(|row| row.object_mut().unwrap());
            emptied.size = 0;
            exchanged.body = other.object().unwrap().body.clone();
            match &mut flipped.body {
                Body::Inline(inline) => {
                    let mut stored = inline.bytes.as_deref().unwrap().to_vec();
                    stored[7] ^= 1;
                    (inline.digest, inline.bytes) = (BlockName::of(&stored), Some(Blob::from(&stored[..])));
                }
                Body::Blocks(blocks) => blocks.swap(0, 1),
                Body::Paged(_) => panic!("the object is small"),
            }
            stripped.headers.remove("x-trellis-envelope").unwrap();
            for (case, row) in altered.into_iter().chain([other]).enumerate() {
                cluster.overwrite(&address, row).await;
                assert!(is_rejected(&cluster.get_with_customer_key("a").await), "{size}, {case}");
            }
            cluster.overwrite(&address, original).await;
            assert!(cluster.get_with_customer_key("a").await.unwrap().1 == bytes(size, 1));
        }
    });
}

/// A node that sends altered data for the last block of an object, as it would if the checksums had been altered too.
struct AlteringService(ReplicaService);

impl Service for AlteringService {
    fn serve(&self, from: PeerId, message: Message) -> Boxed<'static, Message> {
        let reply = self.0.serve(from, message);
        Box::pin(async move {
            let Message { head, body } = reply.await;
            let mut body = body.to_vec();
            // The first block stays intact, so that the read fails after it has returned some data.
            if body.len() < 60_000 && !body.is_empty() {
                body[0] ^= 1;
            }
            let body = body.into();
            Message { head, body }
        })
    }
}

#[test]
fn a_chunk_that_fails_authentication_is_read_from_another_replica() {
    Simulation::run(30, |simulation| async move {
        let cluster = Cluster::start(simulation).await;
        let small = bytes(100, 1);
        let large = bytes(150_000, 2);
        cluster.put_with_customer_key("inline", &small).await;
        cluster.put_with_customer_key("blocks", &large).await;
        let upload = cluster.start_sealed_upload("parts", Scheme::Gcm, None).await;
        let parts = [
            cluster.sealed_part("parts", &upload, 1, &large).await,
            cluster.sealed_part("parts", &upload, 2, &small).await,
        ];
        let request = cluster.complete_sealed("parts", &upload, &parts, Some(customer()));
        request.await.unwrap();
        cluster.sleep(Duration::from_secs(1)).await;

        // The reading node has altered inline bodies and no blocks, and one of its peers alters blocks.
        let rows = &cluster.stores[1].coordinator.replica.cells().rows;
        let bodies = rows.scan(&[INLINE_BODIES], &[INLINE_BODIES + 1], usize::MAX).unwrap();
        // The settings of the bucket are an inline body too.
        let mut encrypted = bodies.value.clone();
        encrypted.retain(|(key, _)| key[PREFIX_BYTES] != b'b');
        assert_eq!(encrypted.len(), 2);
        for (key, body) in encrypted {
            let altered = [&[!body[0]][..], &body[1..]].concat();
            rows.apply(vec![(key, Change::Put(altered.into()))]).unwrap();
        }
        for name in cluster.blocks[1].names() {
            cluster.blocks[1].lose(name);
        }
        let serve = |node: usize, alters: bool| {
            let service = ReplicaService::new(cluster.stores[node].coordinator.replica.clone(), None);
            let service: Arc<dyn Service> = if alters { Arc::new(AlteringService(service)) } else { Arc::new(service) };
            let id = PeerId(cluster.members[node].key);
            cluster.network.attach(&cluster.nodes[node], id, service)
        };
        for altering in [0, 2] {
            let _endpoints = [0, 2].map(|node| serve(node, node == altering));
            let both = [&large[..], &small].concat();
            for (name, expected) in [("inline", &small), ("blocks", &large), ("parts", &both)] {
                assert!(cluster.get_with_customer_key(name).await.unwrap().1 == *expected, "{name}");
            }
        }
        let _endpoints = [0, 2].map(|node| serve(node, true));
        assert!(cluster.get_with_customer_key("blocks").await.is_err());

        // The reads have listed the altered inline bodies for repair.
        let coordinator = cluster.stores[1].coordinator.clone();
        let scrub = Scrub::new(coordinator.clone());
        coordinator.env.spawner.spawn("scrub", Box::pin(scrub.run()));
        cluster.sleep(Duration::from_secs(5)).await;
        let repaired = rows.scan(&[INLINE_BODIES], &[INLINE_BODIES + 1], usize::MAX).unwrap();
        assert_eq!(repaired.value, bodies.value);
    });
}

#[test]
fn parts_cannot_be_reordered_dropped_or_replaced_by_an_earlier_upload() {
    Simulation::run(4, |simulation| async move {
        let cluster = Cluster::start(simulation).await;
        for customer_key in [Some(customer()), None] {
            let upload = cluster.start_sealed_upload("a", Scheme::Gcm, None).await;
            cluster.sealed_part("a", &upload, 1, &bytes(100, 0)).await;
            let stored = stored_parts(&cluster.stores[0].coordinator, parse_upload_id(&upload).unwrap(), 0, 10).await;
            let earlier = stored.unwrap().0.remove(&1).unwrap().remove(0);
            let earlier_row = cluster.row(&earlier.address).await;
            let first = cluster.sealed_part("a", &upload, 1, &bytes(100, 1)).await;
            let second = cluster.sealed_part("a", &upload, 2, &bytes(100, 2)).await;
            let parts = [first, second];
            cluster.complete_sealed("a", &upload, &parts, customer_key).await.unwrap();
            let (_, read) = cluster.get_with_customer_key("a").await.unwrap();
            assert!(read == [bytes(100, 1), bytes(100, 2)].concat());

            let object = cluster.row(&cluster.address("a")).await;
            let Body::Paged(pages) = &object.object().unwrap().body else {
                panic!("a multipart object has a manifest")
            };
            let address = Address::manifest(pages.manifest, 0);
            let Row::Page(page) = cluster.row(&address).await else { panic!("a manifest has pages") };
            let Manifest::Parts(entries) = page.listed.clone() else { panic!("the page lists parts") };
            let [first, second] = <[PartRef; 2]>::try_from(entries).unwrap();
            let replaced = PartRef { part: earlier.address, op: earlier.op, ..first.clone() };
            for entries in [vec![second.clone(), first.clone()], vec![first.clone()], vec![replaced, second]] {
                let mut page = page.clone();
                page.listed = Manifest::Parts(entries);
                cluster.overwrite(&address, Row::Page(page)).await;
                assert!(is_rejected(&cluster.get_with_customer_key("a").await));
            }
            cluster.overwrite(&address, Row::Page(page)).await;
            cluster.overwrite(&first.part, earlier_row).await;
            assert!(is_rejected(&cluster.get_with_customer_key("a").await));
        }
    });
}

#[test]
fn multipart_checksums_need_the_customer_key_in_both_schemes() {
    Simulation::run(5, |simulation| async move {
        let cluster = Cluster::start(simulation).await;
        let content = [bytes(140_000, 1), bytes(10, 2)];
        for scheme in [Scheme::Ctr, Scheme::Gcm] {
            let upload_checksum = Some((Algorithm::Crc32, ChecksumKind::FullObject));
            let upload = cluster.start_sealed_upload("a", scheme, upload_checksum).await;
            let parts = [
                cluster.sealed_part("a", &upload, 1, &content[0]).await,
                cluster.sealed_part("a", &upload, 2, &content[1]).await,
            ];
            for customer_key in [Some(customer()), None] {
                let store = &cluster.stores[1];
                let name = key("a");
                let request = store.list_parts(&cluster.bucket, &name, &upload, 0, 10, customer_key.as_ref());
                let entries = request.await.unwrap().parts;
                assert_eq!(entries[1].etag, parts[1].etag);
                let is_readable = scheme == Scheme::Ctr || customer_key.is_some();
                let expected = is_readable.then(|| Checksum::of(Algorithm::Crc32, &content[1]));
                assert_eq!(entries[1].checksum(Algorithm::Crc32), expected);
            }
            for wrong_key in [None, Some(CustomerKey::new([1; 32]))] {
                let rejected = cluster.complete_sealed("a", &upload, &parts, wrong_key).await;
                assert!(matches!(rejected, Err(StoreError::InvalidRequest(_))), "{rejected:?}");
            }
            let complete = || cluster.complete_sealed("a", &upload, &parts, Some(customer()));
            let info = complete().await.unwrap();
            let checksum = Checksum::of(Algorithm::Crc32, &content.concat());
            assert_eq!(info.checksum.map(|stored| stored.value), Some(checksum));
            assert_eq!(info.parts[1].checksum, parts[1].checksum(Algorithm::Crc32));
            assert_eq!(complete().await.as_ref(), Ok(&info), "a retry");
            let (mut read_info, read_content) = cluster.get_with_customer_key("a").await.unwrap();
            // The read has not requested the parts.
            read_info.parts.clone_from(&info.parts);
            assert_eq!(read_info, info);
            assert!(read_content == content.concat());
        }
    });
}
