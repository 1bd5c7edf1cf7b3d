//! The row of a content-addressed bucket, whose object keys are the hashes of their contents.

use std::time::Duration;

use trellis_cluster::{decode_settings, encode_settings};
use trellis_env::tags::table::INLINE_BODIES;
use trellis_s3api::access::PublicAccessBlock;
use trellis_s3api::bucket::BucketName;
use trellis_s3api::error::StoreError;
use trellis_s3api::settings::Settings;
use trellis_s3api::settings::consistency::ContentAddressing;
use trellis_s3api::store::{ObjectStore, Origin};

use super::corrupt_versions::is_in;
use super::{Cluster, Simulation, origin};

const DELETABLE: ContentAddressing = ContentAddressing { allow_delete: true };

#[test]
fn earlier_versions_can_parse_the_settings_of_other_buckets_only() {
    let stored = r#"{"content_addressed":{"documents":{"content-addressing":"{\"allow_delete\":true}"}}}"#;
    for (settings, document, is_readable) in
        [(DELETABLE.settings(), stored, false), (Settings::default(), r#"{"documents":{}}"#, true)]
    {
        assert_eq!(encode_settings(&settings), document.as_bytes());
        assert_eq!(decode_settings(document.as_bytes()), Some(settings));
        assert_eq!(serde_json::from_str::<Settings>(document).is_ok(), is_readable);
    }
}

#[test]
fn repeated_invocation_cannot_hide_or_add_content_addressing() {
    Simulation::run(1, |simulation| async move {
        let cluster = Cluster::three_nodes(&simulation).await;
        let first = &cluster.nodes[0].store;
        let second = &cluster.nodes[1].store;
        let origin = Origin { invocation: Some("repeated".to_owned()), ..origin() };
        let [blobs, plain] = ["blobs", "plain"].map(|name| BucketName::parse(name).unwrap());
        let request = first.create_bucket(&origin, &blobs, Some(DELETABLE));
        let bucket = request.await.unwrap();
        assert_eq!(second.create_bucket(&origin, &blobs, None).await.unwrap(), bucket);
        for store in [first, second] {
            assert_eq!(store.settings(&bucket).await.unwrap().content_addressing(), Some(DELETABLE));
        }
        first.create_bucket(&origin, &plain, None).await.unwrap();
        let request = second.create_bucket(&origin, &plain, Some(DELETABLE));
        assert_eq!(request.await, Err(StoreError::BucketAlreadyOwnedByYou));
    });
}

#[test]
fn salvage_keeps_content_addressing_when_settings_are_lost() {
    Simulation::run(3, |simulation| async move {
        let mut cluster = Cluster::start(&simulation, 1, 1).await;
        let origin = origin();
        let name = BucketName::parse("blobs").unwrap();
        let request = cluster.nodes[0].store.create_bucket(&origin, &name, Some(DELETABLE));
        let bucket = request.await.unwrap();
        simulation.sleep(Duration::from_secs(1)).await;
        let request = cluster.salvage_without(&simulation, |key| is_in(key, INLINE_BODIES, b'b'));
        let lost = ["the settings of bucket blobs", "the settings of bucket bucket"];
        assert_eq!(request.await.lost, lost);
        let settings = cluster.nodes[0].store.buckets.settings_uncached(&bucket).await.unwrap();
        let initial = Settings::for_new_bucket(PublicAccessBlock::NEW_BUCKET, Some(DELETABLE));
        assert_eq!(*settings, initial);
    });
}
