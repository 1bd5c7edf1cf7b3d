//! A port with S3 below `/s3`, and pages of somebody else beside it.

use std::net::Ipv4Addr;
use std::sync::Arc;

use bytes::Bytes;
use hyper::{Response, StatusCode};
use tokio::net::TcpListener;
use trellis_s3api::front::{FrontDoorConfig, WallTime};
use trellis_s3api::port::Port;
use trellis_s3api::portal::{Pages, Portal, Unproven, Visit};
use trellis_s3api::store::memory::MemoryStore;

use crate::common::{Answer, Call, KEY, NOW, SECRET, Server};

/// Says who asks for what.
#[derive(Clone)]
struct Echo;

impl Pages for Echo {
    async fn answer(&self, visit: Result<Visit, Unproven>) -> Response<Bytes> {
        let (status, text) = match visit {
            Ok(visit) => {
                let body = String::from_utf8_lossy(&visit.body).into_owned();
                (
                    StatusCode::OK,
                    format!("{:?} {} {body}", visit.visitor, visit.uri.path()),
                )
            }
            Err(unproven) => (unproven.status, unproven.code.to_owned()),
        };
        let mut response = Response::new(text.into());
        *response.status_mut() = status;
        response
    }
}

/// A server whose calls go to such a port; there is a bucket named `bucket`.
async fn portal() -> Server {
    let mut server = Server::start().await;
    let config = FrontDoorConfig {
        clock: Arc::new(|| WallTime::from_seconds(NOW)),
        ..FrontDoorConfig::default()
    };
    let portal = Portal::new(MemoryStore::new().with_key(KEY, SECRET), config, Echo);
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    server.address = listener.local_addr().unwrap();
    #[expect(clippy::disallowed_methods, reason = "this test runs on the real runtime")]
    tokio::spawn(async move {
        portal
            .serve_with_k2v(vec![Port::from(listener)], std::future::pending())
            .await
    });
    server.put("/s3/bucket", "").await.expect(200, "");
    server
}

fn said(answer: &Answer) -> (u16, String) {
    (answer.status, String::from_utf8_lossy(&answer.body).into_owned())
}

#[tokio::test]
async fn objects_are_below_the_prefix_and_the_signature_covers_it() {
    let server = portal().await;
    server.put("/s3/bucket/a%2Fb%20c", "hello").await.expect(200, "");
    let hello = (200, "hello".to_owned());
    assert_eq!(said(&server.get("/s3/bucket/a%2Fb%20c").await), hello);
    assert!(server.get("/s3").await.text().contains("<Name>bucket</Name>"));
    assert!(server.get("/s3/bucket?list-type=2").await.text().contains("a/b c"));
    let presigned = Call::new("GET", "/s3/bucket/a%2Fb%20c").presigned(&server, 60);
    assert_eq!(said(&presigned.clone().send(&server).await), hello);
    // A page that somebody stored does nothing for who opens it here.
    let shown = presigned.clone().send(&server).await;
    assert_eq!(shown.header("content-security-policy"), Some("sandbox"));
    let elsewhere = presigned.with(|call| call.path = call.path.replace("/s3/", "/s3/else/"));
    assert_eq!(elsewhere.send(&server).await.status, 403);
}

#[tokio::test]
async fn pages_are_told_who_asks() {
    let server = portal().await;
    let key = format!("Key(AccessKey({KEY:?}))");
    let call = Call::new("POST", "/v1/keys?x=1").body("{}");
    assert_eq!(
        said(&call.clone().send(&server).await),
        (200, format!("{key} /v1/keys {{}}"))
    );
    let changed = call.clone().hash(&"0".repeat(64)).send(&server).await;
    assert_eq!(said(&changed), (400, "XAmzContentSHA256Mismatch".to_owned()));
    let wrong = call
        .clone()
        .with(|call| call.secret = "wrong".to_owned())
        .send(&server)
        .await;
    assert_eq!(said(&wrong), (403, "SignatureDoesNotMatch".to_owned()));
    let bearer = call.clone().anonymous().unsigned("authorization", "bearer abc ");
    let bearer = bearer.send(&server).await;
    assert_eq!(said(&bearer), (200, "Bearer(\"abc\") /v1/keys {}".to_owned()));
    // A URL that was signed for somebody else, and a body that nobody answers for, prove nothing.
    for stranger in [call.clone().presigned(&server, 60), call.anonymous()] {
        assert_eq!(
            said(&stranger.send(&server).await),
            (200, "Stranger /v1/keys ".to_owned())
        );
    }
    assert_eq!(said(&server.get("/s3x").await), (200, format!("{key} /s3x ")));
}

#[tokio::test]
async fn k2v_is_below_its_own_prefix() {
    let server = portal().await;
    let path = "/k2v/bucket/p?sort_key=s";
    let written = crate::k2v::call("PUT", path).body("a").send(&server).await;
    assert_eq!(written.status, 204);
    let read = crate::k2v::call("GET", path).send(&server).await;
    assert_eq!(said(&read), (200, r#"["YQ=="]"#.to_owned()));
    assert_eq!(read.header("content-security-policy"), Some("sandbox"));
}
