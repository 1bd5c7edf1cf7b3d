//! A writer that pauses while its encryption key is deleted.
//!
//! Each write records an *intent*, with which a [deletion](trellis_spec::key_deletion) makes sure that the write has
//! either taken effect or never will.

use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use trellis_env::simulation::Simulation;
use trellis_s3api::body::Body;
use trellis_s3api::encryption::{Method, Scheme};
use trellis_s3api::error::StoreError;
use trellis_s3api::object::Etag;
use trellis_s3api::object::condition::{EtagSet, WriteCondition};
use trellis_s3api::object::lock::Bypass;
use trellis_s3api::store::annotations::{AnnotationName, AnnotationScan, PutAnnotation};
use trellis_s3api::store::{CompleteUpload, HeadObject, NewUpload, ObjectAddress, ObjectStore, PutObject};

use super::collection::Cluster;
use super::encryption::completion;
use crate::fixtures::key;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Write {
    Put,
    ConditionalPut,
    Complete,
    Annotate,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Outcome {
    /// The writer finished before it reached the pause.
    NotPaused,
    AppliedBeforeDeletion,
    NeverApplied,
}

fn office_key_method() -> Method {
    Method::Named { id: "office".to_owned(), bucket_key: false, context: None }
}

impl Cluster {
    async fn put_with_office_key(&self, condition: WriteCondition) -> Result<(), StoreError> {
        let (metadata, body_key) = self.seal(Scheme::Gcm, office_key_method()).await;
        let put = PutObject { metadata, condition, ..PutObject::default() };
        let body = Body::from_bytes("new");
        let body = body.encrypted(Some(&body_key));
        let result = self.stores[0].put_object(&self.origin, &self.bucket, &key("a"), put, body).await;
        result.map(drop)
    }

    /// The ETag of the object and the number of its annotations.
    async fn visible_state(&self) -> (Etag, usize) {
        let store = &self.stores[1];
        let name = key("a");
        let annotations =
            store.list_annotations(ObjectAddress::current(&self.bucket, &name), AnnotationScan::first(10));
        let count = annotations.await.unwrap().entries.len();
        (store.head_object(HeadObject::current(&self.bucket, &name)).await.result.unwrap().etag, count)
    }
}

/// Pauses a writer after its future was polled `polls` times, deletes its encryption key, and resumes it. The writer's
/// clock stops during the pause, as in a suspended virtual machine, so it cannot detect that time has passed.
fn pause_writer(write: Write, polls: usize) -> Outcome {
    Simulation::run(1, |simulation| async move {
        let cluster = Cluster::start(simulation).await;
        let store = &cluster.stores[0];
        let name = key("a");
        let origin = &cluster.origin;
        let bucket = &cluster.bucket;
        store.encryption_keys.create("office").await.unwrap();
        match write {
            Write::Annotate => cluster.put_with_office_key(WriteCondition::none()).await.unwrap(),
            Write::Put | Write::ConditionalPut | Write::Complete => cluster.put("a", b"old").await.unwrap(),
        }
        let (metadata, _) = cluster.seal(Scheme::Gcm, office_key_method()).await;
        let checksum = None;
        let upload = store.create_upload(origin, bucket, &name, NewUpload { metadata, checksum });
        let upload = upload.await.unwrap();
        let parts = [cluster.upload_part("a", &upload, 1, b"new").await];
        let initial = cluster.visible_state().await;

        let mut writer = pin!(async {
            let none = WriteCondition::none();
            match write {
                Write::Put => cluster.put_with_office_key(none).await,
                Write::ConditionalPut => {
                    let if_match = Some(EtagSet::Any);
                    cluster.put_with_office_key(WriteCondition { if_match, ..none }).await
                }
                Write::Complete => {
                    let request = store.complete_upload(
                        origin,
                        bucket,
                        &name,
                        CompleteUpload::new(&upload, completion(&parts), none),
                    );
                    request.await.map(drop)
                }
                Write::Annotate => {
                    let put = PutAnnotation { name: AnnotationName::parse("note").unwrap(), object: none };
                    let request = store.put_annotation(
                        origin,
                        ObjectAddress::current(bucket, &name),
                        put,
                        Body::from_bytes("new"),
                        Bypass::None,
                    );
                    request.await.map(drop)
                }
            }
        });
        let mut remaining_polls = polls;
        let until_pause = poll_fn(|context| match writer.as_mut().poll(context) {
            Poll::Ready(result) => Poll::Ready(Some(result)),
            Poll::Pending if remaining_polls == 0 => Poll::Ready(None),
            Poll::Pending => {
                remaining_polls -= 1;
                Poll::Pending
            }
        });
        if let Some(result) = until_pause.await {
            assert_eq!(result, Ok(()));
            assert_ne!(cluster.visible_state().await, initial);
            return Outcome::NotPaused;
        }

        let paused_at = cluster.simulation.now();
        cluster.stores[1].delete_encryption_key("office").await.unwrap();
        let at_deletion = cluster.visible_state().await;
        let pause = cluster.simulation.now() - paused_at;
        cluster.nodes[0].jump_clock(-i64::try_from(pause.as_micros()).unwrap());
        let result = writer.await;
        cluster.simulation.sleep(Duration::from_secs(1)).await;
        assert_eq!(cluster.visible_state().await, at_deletion, "{write:?}, {polls} polls");
        if at_deletion != initial {
            return Outcome::AppliedBeforeDeletion;
        }
        assert!(result.is_err(), "{write:?} was acknowledged after {polls} polls");
        if write != Write::Annotate {
            assert_eq!(cluster.get("a").await.unwrap(), b"old");
        }
        Outcome::NeverApplied
    })
}

#[test]
fn a_paused_write_takes_effect_before_the_key_is_deleted_or_never() {
    for write in [Write::Put, Write::ConditionalPut, Write::Complete, Write::Annotate] {
        let outcomes = (0..).map(|polls| pause_writer(write, polls));
        let outcomes: Vec<Outcome> = outcomes.take_while(|outcome| *outcome != Outcome::NotPaused).collect();
        assert!(outcomes.contains(&Outcome::NeverApplied), "{write:?}: {outcomes:?}");
        assert!(outcomes.contains(&Outcome::AppliedBeforeDeletion), "{write:?}: {outcomes:?}");
    }
}

#[test]
fn consecutive_writes_share_one_intent_and_deletion_removes_it() {
    Simulation::run(2, |simulation| async move {
        let cluster = Cluster::start(simulation).await;
        let store = &cluster.stores[1];
        store.encryption_keys.create("office").await.unwrap();
        for _ in 0..3 {
            cluster.put_with_office_key(WriteCondition::none()).await.unwrap();
        }
        assert_eq!(store.encryption_keys.list_intents("office").await.unwrap().len(), 1);
        store.delete_encryption_key("office").await.unwrap();
        assert_eq!(store.encryption_keys.list_intents("office").await.unwrap(), []);
    });
}

#[test]
fn a_paused_deletion_spares_a_new_key_of_the_same_name() {
    Simulation::run(3, |simulation| async move {
        let cluster = Cluster::start(simulation).await;
        let store = &cluster.stores[1];
        store.encryption_keys.create("office").await.unwrap();
        let mut paused = pin!(cluster.stores[0].delete_encryption_key("office"));
        tokio::select! {
            biased;
            _ = &mut paused => panic!("the deletion did not wait"),
            () = cluster.simulation.sleep(Duration::from_secs(1)) => {}
        }
        store.delete_encryption_key("office").await.unwrap();
        store.encryption_keys.create("office").await.unwrap();
        assert!(paused.await.is_err());
        cluster.put_with_office_key(WriteCondition::none()).await.unwrap();
    });
}
