//! The headers of read modes (`docs/use/read-modes.md`), with a store that has only linearizable reads. Such a store
//! returns `quorum` as its session token.

use trellis_s3api::bucket::BucketName;
use trellis_s3api::settings::Settings;
use trellis_s3api::settings::consistency::{Consistency, ReadMode};
use trellis_s3api::store::{ObjectStore, Origin};

use crate::common::{Request, Server};

const MODE: &str = "x-trellis-consistency";
const SESSION: &str = "x-trellis-session";

async fn with_sessions() -> Server {
    let server = Server::start().await;
    let store = &*server.store;
    let bucket = store.bucket(&BucketName::parse("bucket").unwrap()).await.unwrap();
    let origin = Origin::new(bucket.owner.clone());
    let consistency = Consistency { mode: ReadMode::Session, ..Consistency::default() };
    let change = consistency.change(&Settings::default());
    store.change_settings(&origin, &bucket, change).await.unwrap();
    server
}

#[tokio::test]
async fn reads_writes_and_missing_objects_carry_a_token() {
    let server = with_sessions().await;
    let responses = [
        (server.put("/bucket/key", "content").await, 200),
        (server.get("/bucket/key").await, 200),
        (server.head("/bucket/key").await, 200),
        (server.delete("/bucket/key").await, 204),
        (server.get("/bucket/key").await, 404),
    ];
    for (response, status) in &responses {
        assert_eq!((response.status, response.header(SESSION)), (*status, Some("quorum")));
    }
    assert_eq!(responses[1].0.header(MODE), Some("linearizable"));

    let denied = Request::new("GET", "/bucket/key").anonymous().send(&server).await;
    assert_eq!((denied.status, denied.header(SESSION)), (403, None));
}

#[tokio::test]
async fn other_buckets_ignore_the_mode_and_add_no_headers() {
    let server = Server::start().await;
    assert_eq!(server.put("/bucket/key", "content").await.header(SESSION), None);
    let read = Request::new("GET", "/bucket/key").header(MODE, "bounded");
    let read = read.send(&server).await;
    assert_eq!((read.status, read.header(MODE), read.header(SESSION)), (200, None, None));
}

#[tokio::test]
async fn an_unknown_mode_or_a_malformed_token_is_rejected() {
    let server = with_sessions().await;
    for (name, value) in [(MODE, "eventual"), (SESSION, "0123")] {
        let in_query = Request::new("GET", &format!("/bucket/key?{name}={value}"));
        for request in [Request::new("GET", "/bucket/key").header(name, value), in_query] {
            let response = request.send(&server).await;
            response.expect(400, "InvalidArgument");
            assert_eq!(response.element("ArgumentName").as_deref(), Some(name));
        }
    }
    let conflicting = Request::new("GET", &format!("/bucket/key?{MODE}=linearizable")).header(MODE, "bounded");
    conflicting.send(&server).await.expect(400, "InvalidArgument");
}
