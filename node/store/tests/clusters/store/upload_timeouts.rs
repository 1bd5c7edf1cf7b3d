//! An upload may use all of its timeout, and fails with the name of the setting when that expires.

use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use trellis_cluster::Limits;
use trellis_env::simulation::Simulation;
use trellis_link::PeerId;
use trellis_s3api::body::{Body, stream_of};
use trellis_s3api::error::StoreError;
use trellis_s3api::object::condition::WriteCondition;
use trellis_s3api::object::lock::Bypass;
use trellis_s3api::settings::versioning::Versioning;
use trellis_s3api::store::annotations::{AnnotationName, PutAnnotation};
use trellis_s3api::store::{ObjectAddress, ObjectStore, PartTarget, PutObject};

use super::collection::{COLLECTION_TIME, Cluster, bytes, limits};
use crate::fixtures::key;

const SECOND: Duration = Duration::from_secs(1);
/// The timeout of two blocks of 64 KiB: the base timeout, plus their transfer time at the default rate.
const TIMEOUT: Duration = Duration::from_secs(10 + 8);
const RATE_SETTING: &str = "limits.upload_min_rate_kib_s (16)";

#[derive(Debug, Clone, Copy, PartialEq)]
enum Kind {
    Object,
    Version,
    Part,
    Annotation,
}

const KINDS: [Kind; 4] = [Kind::Object, Kind::Version, Kind::Part, Kind::Annotation];

impl Cluster {
    /// Uploads `data`, whose last byte arrives after `delay`. Returns the result and the duration of the request.
    async fn upload_slowly(&self, kind: Kind, data: &[u8], delay: Duration) -> (Result<(), StoreError>, Duration) {
        if kind == Kind::Version {
            self.configure(Versioning::Enabled, None).await;
        }
        self.put("slow", b"old").await.unwrap();
        let target = PartTarget { key: key("slow"), upload: self.start_upload("slow").await, number: 1 };
        let mut head = Bytes::copy_from_slice(data);
        let tail = head.split_off(data.len() - 1);
        let pause = self.nodes[0].env().clock.sleep(delay);
        let tail = stream::once(async move {
            pause.await;
            Ok(tail)
        });
        let body = Body::from_stream(Box::pin(stream_of([head]).chain(tail)), data.len() as u64);
        let store = &self.stores[0];
        let origin = &self.origin;
        let bucket = &self.bucket;
        let started = self.simulation.now();
        let result = match kind {
            Kind::Object | Kind::Version => {
                let request = store.put_object(origin, bucket, &target.key, PutObject::default(), body);
                request.await.map(drop)
            }
            Kind::Part => store.put_part(origin, bucket, &target, body).await.map(drop),
            Kind::Annotation => {
                let put =
                    PutAnnotation { name: AnnotationName::parse("note").unwrap(), object: WriteCondition::none() };
                let request =
                    store.put_annotation(origin, ObjectAddress::current(bucket, &target.key), put, body, Bypass::None);
                request.await.map(drop)
            }
        };
        (result, self.simulation.now() - started)
    }
}

fn names_setting(result: &Result<(), StoreError>, setting: &str) -> bool {
    matches!(result, Err(StoreError::Unavailable(text)) if text.contains(setting))
}

#[test]
fn upload_that_finishes_just_before_its_timeout_is_stored() {
    for kind in KINDS {
        Simulation::run(1, |simulation| async move {
            let cluster = Cluster::start(simulation).await;
            let (result, _) = cluster.upload_slowly(kind, &bytes(1, 2), TIMEOUT).await;
            assert_eq!(result, Ok(()), "{kind:?}");
        });
    }
}

#[test]
fn upload_fails_when_its_timeout_expires_and_leaves_no_blocks() {
    for kind in KINDS {
        Simulation::run(2, |simulation| async move {
            let cluster = Cluster::start(simulation).await;
            let (result, elapsed) = cluster.upload_slowly(kind, &bytes(1, 2), 10 * TIMEOUT).await;
            assert!(names_setting(&result, RATE_SETTING), "{kind:?}: {result:?}");
            assert!((TIMEOUT..TIMEOUT + SECOND).contains(&elapsed), "{kind:?}: {elapsed:?}");
            cluster.sleep(COLLECTION_TIME).await;
            assert!(cluster.stored_blocks(&[0, 1, 2]).is_empty(), "{kind:?}");
            assert_eq!(cluster.get("slow").await.unwrap(), b"old");
        });
    }
}

#[test]
fn late_inline_body_is_stored_only_as_an_unversioned_object() {
    for kind in KINDS {
        Simulation::run(3, |simulation| async move {
            let cluster = Cluster::start(simulation).await;
            let (result, _) = cluster.upload_slowly(kind, b"small", TIMEOUT).await;
            match kind {
                Kind::Object => assert_eq!(result, Ok(())),
                Kind::Version | Kind::Part | Kind::Annotation => {
                    assert!(names_setting(&result, RATE_SETTING), "{kind:?}: {result:?}");
                }
            }
        });
    }
}

#[test]
fn error_names_the_maximum_timeout_if_a_lower_rate_would_not_help() {
    Simulation::run(4, |simulation| async move {
        let cluster = Cluster::start(simulation).await;
        let (result, _) = cluster.upload_slowly(Kind::Object, &bytes(1, 6), 10 * TIMEOUT).await;
        assert!(names_setting(&result, "limits.upload_timeout_max_s (30)"), "{result:?}");
    });
}

#[test]
fn copy_fails_when_its_timeout_expires() {
    Simulation::run(5, |simulation| async move {
        let limits = Limits { upload_timeout_max_s: 3, ..limits() };
        let cluster = Cluster::start_with(simulation, limits).await;
        cluster.put("source", &bytes(1, 2)).await.unwrap();
        // Each request of the copying node takes longer than the whole timeout.
        let peer = |node: usize| PeerId(cluster.members[node].key);
        for other in [0, 2] {
            cluster.network.lag(peer(1), peer(other), 4 * SECOND);
        }
        let result = cluster.copy_to("source", "copy").await;
        assert!(names_setting(&result, "limits.upload_timeout_max_s (3)"), "{result:?}");
    });
}
