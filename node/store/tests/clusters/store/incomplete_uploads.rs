//! Incomplete multipart uploads are removed with their bucket, or aborted when they are idle.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join;
use futures_util::stream;
use trellis_cluster::Limits;
use trellis_env::simulation::Simulation;
use trellis_s3api::body::Body as Incoming;
use trellis_s3api::error::StoreError;
use trellis_s3api::object::condition::WriteCondition;
use trellis_s3api::store::multipart::{Completion, NamedPart, PartInfo};
use trellis_s3api::store::scan::UploadId;
use trellis_s3api::store::{CompleteUpload, ObjectStore, PartTarget};

use super::collection::{COLLECTION_TIME, Cluster, block_hashes, bytes, limits};
use crate::fixtures::key;

const HOUR: Duration = Duration::from_secs(3600);
const DAY: Duration = Duration::from_secs(24 * 3600);

impl Cluster {
    /// Sends one completion request to the node `node`.
    async fn try_to_complete(&self, node: usize, upload: &UploadId, part: &PartInfo) -> Result<(), StoreError> {
        let named_part = NamedPart { number: part.number, etag: part.etag.clone(), checksum: None };
        let completion = Completion { parts: vec![named_part], ..Completion::default() };
        let key = key("a");
        let condition = WriteCondition::none();
        let request = self.stores[node].complete_upload(
            &self.origin,
            &self.bucket,
            &key,
            CompleteUpload::new(upload, completion, condition),
        );
        request.await.map(drop)
    }

    async fn delete_bucket(&self, node: usize) -> Result<(), StoreError> {
        self.stores[node].delete_bucket(&self.origin, &self.bucket).await
    }

    async fn is_open(&self, upload: &UploadId) -> bool {
        let parts = self.stores[1].list_parts(&self.bucket, &key("a"), upload, 0, 10, None).await;
        match parts {
            Ok(_) => true,
            Err(StoreError::NoSuchUpload) => false,
            Err(error) => panic!("{error}"),
        }
    }
}

/// Retries a request until it has a definite result, as a client does.
async fn retry_until_decided(request: impl AsyncFn() -> Result<(), StoreError>) -> Result<(), StoreError> {
    loop {
        match request().await {
            Err(StoreError::SlowDown | StoreError::OutcomeUnknown | StoreError::Unavailable(_)) => {}
            result => return result,
        }
    }
}

#[test]
fn parts_are_collected_when_their_bucket_is_deleted() {
    Simulation::run(1, |simulation| async move {
        let cluster = Cluster::start(simulation).await;
        let upload = cluster.start_upload("a").await;
        // A short part, and one whose block list needs manifest pages.
        cluster.upload_part("a", &upload, 1, &bytes(1, 2)).await;
        cluster.upload_part("a", &upload, 2, &bytes(2, 70)).await;
        cluster.sleep(COLLECTION_TIME).await;
        assert_eq!(cluster.stored_blocks(&[0]).len(), 72);
        cluster.delete_bucket(1).await.unwrap();
        cluster.sleep(COLLECTION_TIME).await;
        assert_eq!(cluster.stored_blocks(&[0, 1, 2]), BTreeSet::new());
    });
}

#[test]
fn exactly_one_of_a_completion_and_a_bucket_deletion_succeeds() {
    let mut completed = 0;
    let mut deleted = 0;
    for seed in 0..30 {
        let exists = Simulation::run(seed, |simulation| async move {
            let cluster = Cluster::start(simulation.clone()).await;
            let upload = cluster.start_upload("a").await;
            let content = bytes(1, 2);
            let part = cluster.upload_part("a", &upload, 1, &content).await;
            let [completion_delay, deletion_delay] =
                [0, 1].map(|_| simulation.draw_duration(Duration::from_millis(20)));
            let complete = async {
                simulation.sleep(completion_delay).await;
                retry_until_decided(async || cluster.try_to_complete(0, &upload, &part).await).await
            };
            let delete = async {
                simulation.sleep(deletion_delay).await;
                retry_until_decided(async || cluster.delete_bucket(1).await).await
            };
            match join(complete, delete).await {
                (Ok(()), Err(StoreError::BucketNotEmpty)) => {
                    assert_eq!(cluster.get("a").await.unwrap(), content, "seed {seed}");
                    true
                }
                (Err(StoreError::NoSuchBucket | StoreError::NoSuchUpload), Ok(())) => {
                    cluster.sleep(COLLECTION_TIME).await;
                    assert_eq!(cluster.stored_blocks(&[0, 1, 2]), BTreeSet::new(), "seed {seed}");
                    false
                }
                result => panic!("seed {seed}: {result:?}"),
            }
        });
        *(if exists { &mut completed } else { &mut deleted }) += 1;
    }
    assert!(completed > 0 && deleted > 0, "{completed} {deleted}");
}

/// The default upload timeouts, with rare collector rounds so that a week is quick to simulate.
pub(super) fn default_upload_limits() -> Limits {
    let Limits { upload_timeout_max_s, upload_idle_s, .. } = Limits::default();
    Limits {
        upload_timeout_max_s,
        upload_idle_s,
        // Every part gets the same timeout as one of unknown size.
        upload_timeout_min_s: upload_timeout_max_s,
        gc_interval_ms: 3_600_000,
        ..limits()
    }
}

#[test]
fn upload_is_aborted_after_a_week_without_writes() {
    Simulation::run(2, |simulation| async move {
        let cluster = Cluster::start_with(simulation, default_upload_limits()).await;
        let idle_upload = cluster.start_upload("a").await;
        let active_upload = cluster.start_upload("a").await;
        cluster.upload_part("a", &idle_upload, 1, &bytes(1, 2)).await;
        for _ in 0..13 {
            cluster.sleep(DAY / 2).await;
            assert!(cluster.is_open(&idle_upload).await, "the upload was aborted too early");
        }
        let part = cluster.upload_part("a", &active_upload, 1, &bytes(2, 1)).await;
        let totals = cluster.stores[2].unfinished_uploads().unwrap();
        assert_eq!((totals.count, totals.bytes), (2, bytes(1, 2).len() as u64));
        cluster.sleep(DAY).await;
        assert!(!cluster.is_open(&idle_upload).await && cluster.is_open(&active_upload).await);
        cluster.sleep(2 * DAY).await;
        assert_eq!(cluster.stored_blocks(&[0, 1, 2]), block_hashes(&bytes(2, 1)));
        let totals = cluster.stores[2].unfinished_uploads().unwrap();
        assert_eq!((totals.count, totals.bytes), (1, part.size));
        cluster.complete("a", &active_upload, &[part]).await;
    });
}

#[test]
fn upload_is_not_aborted_while_a_part_is_in_flight() {
    Simulation::run(3, |simulation| async move {
        let cluster = Cluster::start_with(simulation, default_upload_limits()).await;
        let upload = cluster.start_upload("a").await;
        cluster.sleep(7 * DAY - HOUR).await;
        let content = bytes(1, 12);
        let clock = cluster.nodes[0].env().clock;
        let size = content.len();
        let chunks = content.chunks(size / 12).map(Bytes::copy_from_slice).collect::<Vec<_>>();
        let slow_stream = stream::unfold((chunks.into_iter(), clock), |(mut chunks, clock)| async move {
            clock.sleep(HOUR).await;
            chunks.next().map(|chunk| (Ok(chunk), (chunks, clock)))
        });
        let target = PartTarget { key: key("a"), upload: upload.clone(), number: 1 };
        let body = Incoming::from_stream(Box::pin(slow_stream), size as u64);
        let part = cluster.stores[0].put_part(&cluster.origin, &cluster.bucket, &target, body).await;
        cluster.sleep(HOUR).await;
        cluster.complete("a", &upload, &[part.unwrap()]).await;
        assert_eq!(cluster.get("a").await.unwrap(), content);
    });
}

#[test]
fn lifecycle_rule_takes_precedence_over_the_idle_period() {
    Simulation::run(5, |simulation| async move {
        let cluster = Cluster::start_with(simulation, default_upload_limits()).await;
        let rule = |prefix: &str, status: &str, action: &str| {
            format!(
                "<Rule><ID>{prefix}</ID><Status>{status}</Status><Filter><Prefix>{prefix}</Prefix></Filter>{action}</Rule>"
            )
        };
        let abort = "<AbortIncompleteMultipartUpload><DaysAfterInitiation>9</DaysAfterInitiation></AbortIncompleteMultipartUpload>";
        let rules = [
            rule("a", "Enabled", abort),
            rule("b", "Disabled", abort),
            rule("c", "Enabled", "<Expiration><Days>30</Days></Expiration>"),
        ];
        cluster.set_rules(Some(&rules.concat())).await;
        let covered = cluster.start_upload("a").await;
        for name in ["b", "c", "d"] {
            cluster.start_upload(name).await;
        }
        cluster.sleep(8 * DAY).await;
        assert!(cluster.is_open(&covered).await);
        assert_eq!(cluster.stores[2].unfinished_uploads().unwrap().count, 1);
        cluster.sleep(2 * DAY + 2 * HOUR).await;
        assert!(!cluster.is_open(&covered).await);
    });
}

#[test]
fn idle_upload_is_kept_while_the_lifecycle_rules_are_unreadable() {
    Simulation::run(6, |simulation| async move {
        let cluster = Cluster::start_with(simulation, default_upload_limits()).await;
        cluster.set_rules(Some("<RuleOfALaterRelease/>")).await;
        let upload = cluster.start_upload("a").await;
        cluster.sleep(8 * DAY).await;
        assert!(cluster.is_open(&upload).await);
        cluster.set_rules(None).await;
        cluster.sleep(HOUR).await;
        assert!(!cluster.is_open(&upload).await);
    });
}

#[test]
fn idle_uploads_are_kept_if_expiry_is_disabled() {
    Simulation::run(4, |simulation| async move {
        let no_expiry = Limits { upload_idle_s: 0, ..default_upload_limits() };
        let cluster = Cluster::start_with(simulation, no_expiry).await;
        let upload = cluster.start_upload("a").await;
        cluster.sleep(10 * DAY).await;
        assert!(cluster.is_open(&upload).await);
    });
}
