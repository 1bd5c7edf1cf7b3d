//! Preconditions that are rejected before the body is read.

use bytes::Bytes;
use futures_util::stream;
use trellis_cluster::Limits;
use trellis_env::simulation::Simulation;
use trellis_s3api::body::Body;
use trellis_s3api::error::StoreError;
use trellis_s3api::object::condition::WriteCondition;
use trellis_s3api::object::{Etag, ObjectInfo};
use trellis_s3api::store::{ObjectStore, Origin, PutObject};

use super::collection::Cluster;
use crate::fixtures::key;

/// Large enough for the condition to be checked before the body is read.
const BODY_BYTES: usize = 4 << 20;

impl Cluster {
    async fn put_if(&self, invocation: &str, condition: &WriteCondition, body: Body) -> Result<ObjectInfo, StoreError> {
        let origin = Origin { invocation: Some(invocation.to_owned()), ..self.origin.clone() };
        let put = PutObject { condition: condition.clone(), ..PutObject::default() };
        let name = key("object");
        self.stores[0].put_object(&origin, &self.bucket, &name, put, body).await.map(|written| written.info)
    }
}

/// A body that panics if it is read.
fn unreadable_body() -> Body {
    let stream = stream::once(async { panic!("the body must not be read") });
    Body::from_stream(Box::pin(stream), BODY_BYTES as u64)
}

#[test]
fn write_with_a_failing_condition_is_rejected_before_its_body_is_read() {
    Simulation::run(1, |simulation| async move {
        let cluster = Cluster::start_with(simulation, Limits::default()).await;
        let create = WriteCondition::create();
        let body = Bytes::from(vec![7; BODY_BYTES]);
        let other = WriteCondition::replace(Etag::parse("0123456789abcdef0123456789abcdef"));
        let missing = cluster.put_if("first", &other, unreadable_body()).await;
        assert_eq!(missing, Err(StoreError::NoSuchKey));
        let first_result = cluster.put_if("first", &create, Body::from_bytes(body.clone())).await;
        for condition in [&create, &other] {
            let rejected = cluster.put_if("second", condition, unreadable_body()).await;
            assert_eq!(rejected, Err(StoreError::PreconditionFailed));
        }
        // The client missed the successful response, and retries.
        let retry = cluster.put_if("first", &create, Body::from_bytes(body)).await;
        assert!(first_result.is_ok());
        assert_eq!(retry, first_result);
    });
}
