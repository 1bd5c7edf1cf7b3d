//! Access to the K2V API: signatures, permissions, CORS, the access log and metrics.

use std::sync::Arc;

use serde_json::{Value, json};
use tokio::sync::mpsc::unbounded_channel;
use trellis_s3api::bucket::{Access, EVERYONE, Rate};
use trellis_s3api::front::S3ServerConfig;

use super::{ITEM, k2v_request, servers};
use crate::common::{GUEST, KEY, Request, Server};
use crate::permissions::grant;
use crate::permissions::identity::{set_identity, statement, with_policies, with_session_policy};

/// The operations that the guest may use on a partition: those that do not return 403.
async fn allowed_operations(server: &Server, partition: &str) -> String {
    let item = format!("/bucket/{partition}?sort_key=s");
    let searches = json!([{"partitionKey": "other"}, {"partitionKey": partition}]).to_string();
    let batch = |value: Value| json!([{"pk": partition, "sk": "s", "v": value}]).to_string();
    let mut names = Vec::new();
    for (name, request) in [
        ("index", k2v_request("GET", "/bucket")),
        ("read", k2v_request("GET", &item)),
        ("poll", k2v_request("GET", &format!("{item}&causality_token=wrong"))),
        ("poll-range", k2v_request("POST", &format!("/bucket/{partition}?poll_range")).body("{}")),
        ("search", k2v_request("POST", "/bucket?search").body(searches.clone())),
        ("insert", k2v_request("PUT", &item)),
        ("insert-batch", k2v_request("POST", "/bucket").body(batch(json!("")))),
        ("delete", k2v_request("DELETE", &item)),
        ("tombstone", k2v_request("POST", "/bucket").body(batch(Value::Null))),
        ("delete-batch", k2v_request("POST", "/bucket?delete").body(searches)),
    ] {
        let response = request.with(|request| request.key = GUEST.to_owned()).send(server).await;
        names.extend((response.status != 403).then_some(name));
    }
    names.join(" ")
}

async fn set_policy(s3: &Server, effect: &str, action: &str, resource: &str, condition: Option<Value>) {
    let mut statement = json!({
        "Effect": effect, "Principal": {"AWS": GUEST}, "Action": action, "Resource": format!("arn:aws:s3:::{resource}"),
    });
    if let Some(condition) = condition {
        statement["Condition"] = condition;
    }
    let policy = json!({"Version": "2012-10-17", "Statement": [statement]});
    s3.put("/bucket?policy", policy.to_string()).await.expect(204, "");
}

const READS: &str = "index read poll poll-range search";
const INSERTS: &str = "insert insert-batch";
const DELETES: &str = "delete tombstone delete-batch";

#[tokio::test]
async fn grant_gives_access_but_a_bucket_policy_does_not() {
    let (s3, k2v) = servers().await;
    set_policy(&s3, "Allow", "s3:*", "bucket/*", None).await;
    grant(&s3, EVERYONE, Access::Read);
    assert_eq!(allowed_operations(&k2v, "p").await, "");
    let anonymous = k2v_request("GET", ITEM).anonymous().send(&k2v).await;
    anonymous.expect_error(403, "AccessDenied", "anonymous");
    grant(&s3, GUEST, Access::Read);
    assert_eq!(allowed_operations(&k2v, "p").await, READS);

    let (s3, k2v) = servers().await;
    grant(&s3, GUEST, Access::Write);
    assert_eq!(allowed_operations(&k2v, "p").await, [INSERTS, DELETES].join(" "));
}

#[tokio::test]
async fn identity_policies_allow_deny_and_narrow_by_partition_key() {
    let (s3, k2v) = servers().await;
    let everything = [READS, INSERTS, DELETES].join(" ");
    let allow = statement("Allow", "*", "*");
    set_identity(&s3, with_policies(GUEST, &[statement("Allow", "Get* List*", "*")]));
    assert_eq!(allowed_operations(&k2v, "p").await, READS);
    let statements = [allow.clone(), statement("Deny", "*", "bucket/secret*")];
    set_identity(&s3, with_policies(GUEST, &statements));
    assert_eq!(allowed_operations(&k2v, "p").await, everything);
    assert_eq!(allowed_operations(&k2v, "secret").await, "index");

    set_identity(&s3, with_session_policy(GUEST, &[allow]));
    assert_eq!(allowed_operations(&k2v, "p").await, "");
    grant(&s3, GUEST, Access::ReadWrite);
    assert_eq!(allowed_operations(&k2v, "p").await, everything);
    set_identity(&s3, with_session_policy(GUEST, &[statement("Allow", "PutObject", "bucket/p")]));
    assert_eq!(allowed_operations(&k2v, "p").await, INSERTS);
    assert_eq!(allowed_operations(&k2v, "q").await, "");
}

#[tokio::test]
async fn policy_denies_by_action_and_partition_key() {
    let (s3, k2v) = servers().await;
    grant(&s3, GUEST, Access::ReadWrite);
    set_policy(&s3, "Deny", "s3:*", "bucket/secret*", None).await;
    assert_eq!(allowed_operations(&k2v, "p").await, [READS, INSERTS, DELETES].join(" "));
    assert_eq!(allowed_operations(&k2v, "secret/a").await, "index");
    set_policy(&s3, "Deny", "s3:DeleteObject", "bucket/*", None).await;
    assert_eq!(allowed_operations(&k2v, "p").await, [READS, INSERTS].join(" "));

    let as_guest =
        async |request: Request| request.with(|request| request.key = GUEST.to_owned()).send(&k2v).await.status;
    let outside_home = json!({"StringNotLike": {"s3:prefix": "home/*"}});
    set_policy(&s3, "Deny", "s3:ListBucket", "bucket", Some(outside_home)).await;
    assert_eq!(as_guest(k2v_request("GET", "/bucket")).await, 403);
    assert_eq!(as_guest(k2v_request("GET", "/bucket?prefix=home%2F")).await, 200);
    // K2V does not act on this header, so it must not satisfy the condition.
    let unencrypted = json!({"Null": {"s3:x-amz-server-side-encryption": "true"}});
    set_policy(&s3, "Deny", "s3:PutObject", "bucket/*", Some(unencrypted)).await;
    let insert = k2v_request("PUT", ITEM).header("x-amz-server-side-encryption", "AES256");
    assert_eq!(as_guest(insert).await, 403);
}

#[tokio::test]
async fn signature_is_for_the_k2v_service_and_the_twice_encoded_path() {
    let (s3, k2v) = servers().await;
    let for_s3 = Request::new("PUT", ITEM).send(&k2v).await;
    for_s3.expect_error(400, "AuthorizationHeaderMalformed", "belongs to \"k2v\"");
    k2v_request("PUT", ITEM).send(&s3).await.expect(400, "AuthorizationHeaderMalformed");
    let version_2 = k2v_request("PUT", ITEM).anonymous().header("authorization", "AWS a:b");
    version_2.send(&k2v).await.expect_error(400, "InvalidRequest", "AWS4");
    // The path that is sent, the path that is signed, and the statuses with a header and with a presigned URL.
    for (sent, signed, statuses) in [
        ("/bucket/a%40", "/bucket/a%2540", [204, 204]),
        ("/bucket/a%40", "/bucket/a%40", [403, 403]),
        ("/bucket/a/../b", "/bucket/a/../b", [204, 204]),
        ("/bucket/a/../b", "/bucket/b", [204, 403]),
        ("/bucket/.", "/bucket/", [204, 403]),
        ("/bucket/..", "/", [204, 403]),
    ] {
        let request = k2v_request("PUT", &format!("{sent}?sort_key=s"))
            .with(|request| request.signed_path = Some(signed.to_owned()));
        let presigned = request.clone().presigned(&k2v, 60).send(&k2v).await;
        assert_eq!([request.send(&k2v).await.status, presigned.status], statuses, "{sent} as {signed}");
    }
}

#[tokio::test]
async fn cors_rules_apply_to_preflights_writes_and_errors() {
    let (s3, k2v) = servers().await;
    let rules = "<CORSConfiguration><CORSRule><AllowedOrigin>https://app</AllowedOrigin>\
                 <AllowedMethod>PUT</AllowedMethod></CORSRule></CORSConfiguration>";
    s3.put("/bucket?cors", rules).await.expect(200, "");
    let preflight = |method: &str| {
        let request = k2v_request("OPTIONS", ITEM).anonymous();
        request.header("access-control-request-method", method)
    };
    for (request, status, is_allowed) in [
        (preflight("PUT"), 200, true),
        (preflight("DELETE"), 400, false),
        (k2v_request("PUT", ITEM), 204, true),
        (k2v_request("PUT", ITEM).anonymous(), 403, true),
        (k2v_request("GET", ITEM), 200, false),
    ] {
        let response = request.header("origin", "https://app").send(&k2v).await;
        let origin = response.header("access-control-allow-origin");
        assert_eq!((response.status, origin), (status, is_allowed.then_some("https://app")));
    }
}

#[tokio::test]
async fn requests_are_logged_counted_and_rate_limited_but_health_checks_are_not() {
    let (log, mut records) = unbounded_channel();
    let (metrics_sender, mut metrics) = unbounded_channel();
    let config = S3ServerConfig {
        log_request: Some(Arc::new(move |record| _ = log.send(record))),
        served: Arc::new(move |request| _ = metrics_sender.send((request.operation, request.status))),
        ..S3ServerConfig::default()
    };
    let s3 = Server::start_with(config).await;
    s3.put("/bucket", "").await.expect(200, "");
    let k2v = s3.k2v().await;
    let one_byte_per_second = Rate { requests: None, bytes: Some(1) };
    k2v.store.limit_key(KEY, one_byte_per_second);
    for path in ["/health", "/health/serving"] {
        assert_eq!(k2v_request("GET", path).anonymous().send(&k2v).await.status, 200);
    }
    assert_eq!(k2v_request("PUT", ITEM).body([0; 1000]).send(&k2v).await.status, 204);
    k2v_request("GET", ITEM).send(&k2v).await.expect_error(503, "SlowDown", "");
    for expected in [("CreateBucket", 200), ("InsertItem", 204), ("none", 503)] {
        assert_eq!(metrics.recv().await, Some(expected));
        let record = records.recv().await.unwrap();
        assert_eq!((record.operation, record.status), expected);
        assert_eq!(record.access_key.as_deref(), Some(KEY));
        assert_eq!(record.key.as_deref(), (expected.1 != 200).then_some("p"));
    }
}
