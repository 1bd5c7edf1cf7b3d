//! The *portal*: a port that serves S3 under `/s3`, K2V under `/k2v`, and an application's handler on all other paths.
//! A node uses it for the console and the admin API.

use std::net::Ipv4Addr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use hyper::StatusCode;
use hyper::http::request::Parts;
use tokio::net::TcpListener;
use trellis_s3api::bucket::{AccessKey, Credential};
use trellis_s3api::error::StoreError;
use trellis_s3api::front::{S3ServerConfig, WallTime};
use trellis_s3api::port::Port;
use trellis_s3api::portal::{CredentialError, Portal, PortalError, PortalHandler, PortalRequest};
use trellis_s3api_testing::memory::MemoryStore;

use crate::common::{KEY, NOW, Request, Response, SECRET, Server};

/// A handler that responds with the caller, the path and the body of the request.
#[derive(Clone)]
struct Echo;

impl PortalHandler for Echo {
    async fn answer(&self, request: Result<PortalRequest, PortalError>) -> hyper::Response<Bytes> {
        let (status, text) = match request {
            Ok(request) => {
                let body = String::from_utf8_lossy(&request.body).into_owned();
                (StatusCode::OK, format!("{:?} {} {body}", request.visitor, request.uri.path()))
            }
            Err(error) => (error.status, error.code.to_owned()),
        };
        let mut response = hyper::Response::new(text.into());
        *response.status_mut() = status;
        response
    }
}

/// A handler like [`Echo`], for which a key is deleted right after its first lookup.
#[derive(Clone, Default)]
struct DeletingKey(Arc<AtomicBool>);

impl PortalHandler for DeletingKey {
    async fn credential(
        &self,
        _: &Parts,
        _: &AccessKey,
        stored: impl Future<Output = Result<Option<Credential>, StoreError>> + Send,
    ) -> Result<Option<Credential>, CredentialError> {
        let is_deleted = self.0.swap(true, Ordering::Relaxed);
        Ok(stored.await?.filter(|_| !is_deleted))
    }

    async fn answer(&self, request: Result<PortalRequest, PortalError>) -> hyper::Response<Bytes> {
        Echo.answer(request).await
    }
}

async fn start_portal() -> Server {
    start_portal_with(Echo).await
}

/// A server whose address is that of a portal, with a bucket named `bucket`.
async fn start_portal_with(handler: impl PortalHandler) -> Server {
    let mut server = Server::start().await;
    let config = S3ServerConfig { clock: Arc::new(|| WallTime::from_seconds(NOW)), ..S3ServerConfig::default() };
    let portal = Portal::new(Arc::new(MemoryStore::new().with_key(KEY, SECRET)), config, handler);
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    server.address = listener.local_addr().unwrap();
    #[expect(clippy::disallowed_methods, reason = "this test runs on the real runtime")]
    tokio::spawn(async move { portal.serve(vec![Port::from(listener)], std::future::pending()).await });
    server.put("/s3/bucket", "").await.expect(200, "");
    server
}

fn status_and_body(response: &Response) -> (u16, String) {
    (response.status, String::from_utf8_lossy(&response.body).into_owned())
}

#[tokio::test]
async fn objects_are_below_the_prefix_and_the_signature_covers_it() {
    let server = start_portal().await;
    server.put("/s3/bucket/a%2Fb%20c", "hello").await.expect(200, "");
    let hello = (200, "hello".to_owned());
    assert_eq!(status_and_body(&server.get("/s3/bucket/a%2Fb%20c").await), hello);
    assert!(server.get("/s3").await.text().contains("<Name>bucket</Name>"));
    assert!(server.get("/s3/bucket?list-type=2").await.text().contains("a/b c"));
    let presigned = Request::new("GET", "/s3/bucket/a%2Fb%20c").presigned(&server, 60);
    assert_eq!(status_and_body(&presigned.clone().send(&server).await), hello);
    // A stored HTML page is sandboxed, so it cannot act on behalf of the user who opens it.
    let response = presigned.clone().send(&server).await;
    assert_eq!(response.header("content-security-policy"), Some("sandbox"));
    let other_path = presigned.with(|request| request.path = request.path.replace("/s3/", "/s3/else/"));
    assert_eq!(other_path.send(&server).await.status, 403);
}

#[tokio::test]
async fn handler_receives_the_authenticated_caller() {
    let server = start_portal().await;
    let key = format!("Key(AccessKey({KEY:?}))");
    let request = Request::new("POST", "/v1/keys?x=1").body("{}");
    assert_eq!(status_and_body(&request.clone().send(&server).await), (200, format!("{key} /v1/keys {{}}")));
    let changed = request.clone().hash(&"0".repeat(64)).send(&server).await;
    assert_eq!(status_and_body(&changed), (400, "XAmzContentSHA256Mismatch".to_owned()));
    let wrong = request.clone().with(|request| request.secret = "wrong".to_owned()).send(&server).await;
    assert_eq!(status_and_body(&wrong), (403, "SignatureDoesNotMatch".to_owned()));
    let bearer = request.clone().anonymous().unsigned("authorization", "bearer abc ");
    let bearer = bearer.send(&server).await;
    assert_eq!(status_and_body(&bearer), (200, "Bearer(\"abc\") /v1/keys {}".to_owned()));
    // A presigned or anonymous request is unauthenticated, and its body is not passed to the handler.
    for unauthenticated in [request.clone().presigned(&server, 60), request.anonymous()] {
        assert_eq!(status_and_body(&unauthenticated.send(&server).await), (200, "Stranger /v1/keys ".to_owned()));
    }
    assert_eq!(status_and_body(&server.get("/s3x").await), (200, format!("{key} /s3x ")));
}

#[tokio::test]
async fn key_must_still_be_valid_when_the_body_has_arrived() {
    let server = start_portal_with(DeletingKey::default()).await;
    let response = Request::new("POST", "/v1/keys").body("{}").send(&server).await;
    assert_eq!(status_and_body(&response), (403, "InvalidAccessKeyId".to_owned()));
}

#[tokio::test]
async fn k2v_is_below_its_own_prefix() {
    let server = start_portal().await;
    let path = "/k2v/bucket/p?sort_key=s";
    let written = crate::k2v::k2v_request("PUT", path).body("a").send(&server).await;
    assert_eq!(written.status, 204);
    let read = crate::k2v::k2v_request("GET", path).send(&server).await;
    assert_eq!(status_and_body(&read), (200, r#"["YQ=="]"#.to_owned()));
    assert_eq!(read.header("content-security-policy"), Some("sandbox"));
}
