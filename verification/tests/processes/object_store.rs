//! Runs the S3 integration suite of the `object_store` crate against three nodes. This adds a Rust client to those in
//! `verification/clients`. The client retries transparently, so no history is recorded.

use std::sync::Arc;

use object_store::aws::{AmazonS3, AmazonS3Builder, Checksum, S3ConditionalPut};
use object_store::path::Path;
use object_store::{Error, ObjectStoreExt, PutPayload, integration};
use trellis_verification::cluster::{Cluster, Shape};
use trellis_verification::s3client::{Recorder, Session};

use super::binary::launch;

struct Fixture {
    cluster: Cluster,
    _directory: tempfile::TempDir,
}

impl Fixture {
    async fn start() -> Self {
        // The HTTP client needs a TLS cryptography provider. Another test may have installed it already.
        let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
        let directory = tempfile::tempdir().unwrap();
        let launch = launch(directory.path(), 3, Shape::Dev);
        let cluster = Cluster::start(&launch).await.unwrap();
        let mut session = Session::new(0, cluster.target(), &Arc::new(Recorder::start()));
        session.create_bucket().await.unwrap();
        Fixture { cluster, _directory: directory }
    }

    fn client(&self) -> AmazonS3Builder {
        let target = self.cluster.target();
        AmazonS3Builder::new()
            .with_endpoint(format!("http://{}", target.endpoints[0].0))
            .with_allow_http(true)
            .with_access_key_id(&target.credentials.access_key_id)
            .with_secret_access_key(&target.credentials.secret_access_key)
            .with_region(&target.credentials.region)
            .with_bucket_name(&target.bucket)
            .with_conditional_put(S3ConditionalPut::ETagMatch)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn object_store_integration_suite_passes() {
    let fixture = Fixture::start().await;
    let store: AmazonS3 = fixture.client().build().unwrap();
    integration::put_get_delete_list(&store).await;
    integration::list_with_offset_exclusivity(&store).await;
    integration::get_opts(&store).await;
    integration::list_uses_directories_correctly(&store).await;
    integration::list_with_delimiter(&store).await;
    integration::rename_and_copy(&store).await;
    integration::stream_get(&store).await;
    integration::multipart(&store, &store).await;
    integration::multipart_with_opts(&store, &store).await;
    integration::multipart_put_part_out_of_order(&store, &store).await;
    integration::multipart_race_condition(&store, true).await;
    integration::multipart_out_of_order(&store).await;
    integration::put_get_attributes(&store).await;
    integration::list_paginated(&store, &store).await;
    integration::put_opts(&store, true).await;
    for checksum in [Checksum::SHA256, Checksum::CRC64NVME] {
        let store = fixture.client().with_checksum_algorithm(checksum).build().unwrap();
        integration::put_get_delete_list(&store).await;
    }
    let store = fixture.client().with_unsigned_payload(true).build().unwrap();
    integration::put_get_delete_list(&store).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn missing_objects_and_buckets_return_not_found() {
    let fixture = Fixture::start().await;
    let store = fixture.client().build().unwrap();
    let missing = Path::from("not/there");
    assert!(matches!(store.get(&missing).await, Err(Error::NotFound { .. })));
    store.delete(&missing).await.unwrap();
    let store = fixture.client().with_bucket_name("not-there").build().unwrap();
    assert!(matches!(store.get(&missing).await, Err(Error::NotFound { .. })));
    let put = store.put(&missing, PutPayload::from("body")).await;
    assert!(matches!(put, Err(Error::NotFound { .. })), "{put:?}");
}
