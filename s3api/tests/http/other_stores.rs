//! Requests as the clients of MinIO and Garage send them.

use serde_json::json;
use trellis_s3api::bucket::BucketName;
use trellis_s3api::front::document::Kind;
use trellis_s3api::front::{ANY_REGION, S3ServerConfig};

use crate::common::{GUEST, Request, Response, Server};
use crate::permissions::condition_keys::set_policy;
use crate::permissions::policies::by_guest;

async fn with_any_region() -> Server {
    let config = S3ServerConfig { region: ANY_REGION.to_owned(), ..S3ServerConfig::default() };
    Server::start_with(config).await
}

fn in_region(region: &str, method: &str, path: &str) -> Request {
    Request::new(method, path).with(|request| request.region = region.to_owned())
}

#[track_caller]
fn assert_rejected_by_name(response: &Response, name: &str) {
    response.expect(501, "NotImplemented");
    let message = response.element("Message").unwrap();
    assert!(message.contains("MinIO") && message.contains(name), "{message}");
}

#[tokio::test]
async fn server_without_a_region_accepts_every_region_and_reports_the_default() {
    let server = with_any_region().await;
    for region in ["auto", "minio", "us-east-1", ""] {
        let location = format!("<LocationConstraint>{region}</LocationConstraint>");
        let document = format!("<CreateBucketConfiguration>{location}</CreateBucketConfiguration>");
        in_region(region, "PUT", "/bucket").body(document).send(&server).await.expect(200, "");
        let upload = in_region(region, "PUT", "/bucket/key").body("content").hash("STREAMING-AWS4-HMAC-SHA256-PAYLOAD");
        upload.chunked(&server, 4, None).send(&server).await.expect(200, "");
        let download = in_region(region, "GET", "/bucket/key").presigned(&server, 60);
        assert_eq!(download.send(&server).await.text(), "content");
        let forged = in_region(region, "GET", "/bucket/key").with(|request| request.secret.push('x'));
        forged.send(&server).await.expect(403, "SignatureDoesNotMatch");
    }
    assert_eq!(server.head("/bucket").await.header("x-amz-bucket-region"), Some("us-east-1"));
    assert_eq!(server.get("/?bucket-region=auto").await.elements("BucketRegion"), ["us-east-1"]);
    assert!(!server.get("/bucket?location").await.text().contains('*'));
}

#[tokio::test]
async fn headers_of_minio_are_rejected_and_change_nothing() {
    let server = Server::start().await;
    server.put("/bucket/key", "original").await.expect(200, "");
    for (method, path, name) in [
        ("DELETE", "/bucket/key", "x-minio-force-delete"),
        ("PUT", "/other", "x-minio-force-create"),
        ("GET", "/bucket?list-type=2", "x-minio-extract"),
        ("PUT", "/bucket/key", "x-minio-source-mtime"),
        ("PUT", "/bucket/key", "x-amz-meta-snowball-auto-extract"),
    ] {
        assert_rejected_by_name(&Request::new(method, path).header(name, "true").send(&server).await, name);
    }
    let plain = Request::new("GET", "/bucket/key").header("x-minio-extract", "false");
    assert_eq!(plain.send(&server).await.text(), "original");

    let forced = || Request::new("DELETE", "/bucket").header("x-minio-force-delete", "true");
    let response = forced().send(&server).await;
    response.expect(409, "BucketNotEmpty");
    assert!(response.text().contains("x-minio-force-delete"));
    server.delete("/bucket/key").await.expect(204, "");
    forced().send(&server).await.expect(204, "");
}

#[tokio::test]
async fn operations_of_minio_do_not_fall_back_to_other_operations() {
    let server = Server::start().await;
    for (method, path, name) in [
        ("GET", "/bucket?events=s3%3AObjectCreated&ping=10", "events"),
        ("GET", "/?events=s3%3AObjectCreated", "events"),
        ("GET", "/bucket?replication-metrics=2", "replication-metrics"),
        ("PUT", "/bucket?replication-reset&arn=a", "replication-reset"),
        ("GET", "/bucket/key?lambdaArn=a", "lambdaArn"),
        ("POST", "/bucket/key?lambdaArn=a", "lambdaArn"),
        ("GET", "/bucket?versions&metadata=true", "metadata"),
        ("PUT", "/minio/admin/v3/add-user?accessKey=app", "admin API"),
        ("GET", "/minio/kms/v1/status", "KMS"),
        ("GET", "/minio/v2/metrics/cluster", "metrics"),
        ("GET", "/minio/health/cluster?maintenance=true", "maintenance"),
    ] {
        assert_rejected_by_name(&Request::new(method, path).send(&server).await, name);
    }
    let watch = Request::new("GET", "/bucket?events=b&events=a").with(|request| request.secret.push('x'));
    assert_rejected_by_name(&watch.send(&server).await, "events");
    let probe = Request::new("GET", "/minio/health/cluster/read").anonymous();
    probe.send(&server).await.expect(200, "");
}

#[tokio::test]
async fn admin_request_is_not_stored_in_a_bucket_named_minio() {
    const PATH: &str = "/minio/admin/v3/add-user";
    for server in [with_any_region().await, Server::start().await] {
        server.put("/minio", "").await.expect(200, "");
        assert_rejected_by_name(&in_region("", "PUT", PATH).body("x").send(&server).await, "admin API");
        server.get(PATH).await.expect(404, "NoSuchKey");
        server.put(PATH, "an object").await.expect(200, "");
    }
}

#[tokio::test]
async fn listing_with_metadata_has_only_attributes_that_the_caller_may_read() {
    let server = Server::start().await;
    for key in ["open", "secret"] {
        let request = Request::new("PUT", &format!("/bucket/{key}"))
            .header("x-amz-meta-shot-by", key)
            .header("x-amz-meta-a!b", "not an XML name")
            .header("x-amz-tagging", format!("name={key}"));
        request.send(&server).await.expect(200, "");
    }
    let list = || Request::new("GET", "/bucket?list-type=2&metadata=true");
    let listing = list().send(&server).await;
    assert_eq!(listing.elements("X-Amz-Meta-Shot-By"), ["open", "secret"]);
    assert_eq!(listing.elements("UserTags"), ["name=open", "name=secret"]);
    assert!(!listing.text().contains('!'));
    assert!(!server.get("/bucket?list-type=2").await.text().contains("UserMetadata"));

    let allow = |action: &str, resource: &str| {
        let resource = format!("arn:aws:s3:::{resource}");
        json!({"Effect": "Allow", "Principal": {"AWS": GUEST}, "Action": action, "Resource": resource})
    };
    let statements = [allow("s3:ListBucket", "bucket"), allow("s3:GetObject", "bucket/open")];
    set_policy(&server, json!(statements)).await;
    let listing = by_guest(list()).send(&server).await;
    assert_eq!(listing.elements("Key"), ["open", "secret"]);
    assert_eq!(listing.elements("X-Amz-Meta-Shot-By"), ["open"]);
    assert!(listing.elements("UserTags").is_empty());
}

fn lifecycle(rule: &str) -> String {
    let updated = "<ExpiryUpdatedAt>2025-01-20T14:49:07.123456789Z</ExpiryUpdatedAt>";
    format!("<LifecycleConfiguration><Rule><Status>Enabled</Status>{rule}</Rule>{updated}</LifecycleConfiguration>")
}

#[tokio::test]
async fn exported_lifecycle_rules_are_stored_in_the_form_of_aws() {
    let server = Server::start().await;
    let size = "<ObjectSizeLessThan>5</ObjectSizeLessThan>";
    let expiration =
        "<Expiration><Days>3</Days><ExpiredObjectAllVersions>false</ExpiredObjectAllVersions></Expiration>";
    for (exported, stored) in [
        (String::new(), "<Filter></Filter><ID>".to_owned()),
        (format!("<Filter><Prefix/>{size}</Filter>"), format!("<Filter>{size}</Filter>")),
        (format!("<Prefix/><Filter>{size}</Filter>"), "</ID><Status>".to_owned()),
        (
            "<Prefix>a</Prefix><Filter><Prefix/></Filter>".to_owned(),
            "</ID><Prefix>a</Prefix>".to_owned(),
        ),
        (
            "<Filter><Tag><Key>a</Key></Tag></Filter>".to_owned(),
            "<Key>a</Key><Value></Value>".to_owned(),
        ),
        (
            "<NoncurrentVersionExpiration><MaxNoncurrentVersions>3</MaxNoncurrentVersions></NoncurrentVersionExpiration>"
                .to_owned(),
            "<NewerNoncurrentVersions>3<".to_owned(),
        ),
    ] {
        let document = lifecycle(&format!("{exported}{expiration}"));
        server.put("/bucket?lifecycle", document).await.expect(200, "");
        let text = server.get("/bucket?lifecycle").await.text();
        assert!(text.contains(&stored), "{exported}: {text}");
        assert!(!text.contains("AllVersions") && !text.contains("UpdatedAt"), "{text}");
    }
    for (rule, name) in [
        (expiration.replace("false", "true"), "ExpiredObjectAllVersions"),
        ("<DelMarkerExpiration><Days>1</Days></DelMarkerExpiration>".to_owned(), "DelMarkerExpiration"),
    ] {
        assert_rejected_by_name(&server.put("/bucket?lifecycle", lifecycle(&rule)).await, name);
    }
}

#[test]
fn export_of_mc_is_a_valid_lifecycle_file() {
    let export = r#"{"Rules":[
        {"ID":"a","Filter":{"Prefix":"keep/"},"NoncurrentVersionExpiration":{"NewerNoncurrentVersions":3},"Status":"Enabled"},
        {"Expiration":{"Days":3},"ID":"b","Status":"Enabled"},
        {"Expiration":{"Days":3},"ID":"c","Filter":{"And":{"Tags":[{"Key":"a"}],"ObjectSizeLessThan":5}},"Status":"Enabled"},
        {"ID":"d","Status":"Enabled","Transition":{"StorageClass":"GLACIER","Days":0}}]}"#;
    let bucket = BucketName::parse("bucket").unwrap();
    let stored = Kind::Lifecycle.parse(&bucket, export).unwrap();
    assert_eq!(Kind::Lifecycle.parse(&bucket, &stored.text).unwrap(), stored);
}
