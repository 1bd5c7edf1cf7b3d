//! Presigned URLs, as the SDKs make them with their defaults and as anybody opens them. What the client that opens one
//! adds must not add meaning.

use hmac::{Hmac, KeyInit as _, Mac as _};
use sha1::Sha1;
use tokio::io::AsyncWriteExt as _;
use trellis_s3api::checksum::{Algorithm, Checksum};
use trellis_s3api::front::TABLE;
use trellis_s3api::object::hex;

use crate::common::{Answer, Call, KEY, SECRET, Server};

/// A call of a whole URL.
async fn open(server: &Server, method: &str, url: &str, change: impl FnOnce(Call) -> Call) -> Answer {
    let rest = url.strip_prefix("http://").unwrap();
    let (host, path) = rest.split_at(rest.find('/').unwrap());
    let call = change(Call::new(method, path).anonymous()).unsigned("connection", "close");
    let mut stream = server.connect().await;
    stream.write_all(&call.bytes(host)).await.unwrap();
    Answer::read(&mut stream).await
}

/// The query of a URL that is signed with version 2, by what its documentation says is to be signed.
fn version_2(string_to_sign: &str, expires: &str) -> String {
    let mac = Hmac::<Sha1>::new_from_slice(SECRET.as_bytes()).unwrap();
    let signature = mac.chain_update(string_to_sign).finalize().into_bytes();
    let signature = base64_simd::STANDARD.encode_to_string(signature);
    let signature = signature.replace('+', "%2B").replace('/', "%2F").replace('=', "%3D");
    format!("AWSAccessKeyId={KEY}&Signature={signature}&Expires={expires}")
}

/// A day after the moment at which the clock of the server stands.
const TOMORROW: &str = "1369440000";

async fn with_objects() -> Server {
    let server = Server::start().await;
    server.put("/bucket/a", "hello").await.expect(200, "");
    for odd in ["/bucket/a%20b%2Bc/%C3%BC%281%29", "/bucket/a%20b%2Bc/%C3%BC~%281%29"] {
        server.put(odd, "odd").await.expect(200, "");
    }
    server
}

// Made by boto3 1.44 (`generate_presigned_url`), and by the SDK for JavaScript 2.1693 (`getSignedUrl`), with nothing but an
// endpoint, a region, keys and the style of addresses.
const READS: [(&str, &str); 8] = [
    (
        "odd",
        "http://s3.localhost:3900/bucket/a%20b%2Bc/%C3%BC~%281%29?AWSAccessKeyId=AKIAIOSFODNN7EXAMPLE\
     &Signature=Tds4VRghpDnMWMLKSZysDrxzkmI%3D&Expires=2113439233",
    ),
    (
        "odd",
        "http://bucket.s3.localhost:3900/a%20b%2Bc/%C3%BC~%281%29?AWSAccessKeyId=AKIAIOSFODNN7EXAMPLE\
     &Signature=Tds4VRghpDnMWMLKSZysDrxzkmI%3D&Expires=2113439233",
    ),
    (
        "odd",
        "http://s3.localhost:3900/bucket/a%20b%2Bc/%C3%BC%281%29?AWSAccessKeyId=AKIAIOSFODNN7EXAMPLE\
     &Expires=2113439235&Signature=llGATJAOz8oaZrH3%2FVVeie8ZkdY%3D\
     &response-content-disposition=attachment%3B%20filename%3D%22a%20b%2Bc%26d.txt%22",
    ),
    (
        "odd",
        "http://bucket.s3.localhost:3900/a%20b%2Bc/%C3%BC%281%29?AWSAccessKeyId=AKIAIOSFODNN7EXAMPLE\
     &Expires=2113439235&Signature=llGATJAOz8oaZrH3%2FVVeie8ZkdY%3D\
     &response-content-disposition=attachment%3B%20filename%3D%22a%20b%2Bc%26d.txt%22",
    ),
    (
        "<Key>a</Key>",
        "http://s3.localhost:3900/bucket?list-type=2&prefix=a&encoding-type=url\
     &AWSAccessKeyId=AKIAIOSFODNN7EXAMPLE&Signature=NSBBqfwPHRNFt4%2B04wyCWSsSMo4%3D\
     &Expires=2113439233",
    ),
    (
        "<Key>a</Key>",
        "http://bucket.s3.localhost:3900/?prefix=a&encoding-type=url&AWSAccessKeyId=AKIAIOSFODNN7EXAMPLE\
     &Signature=NSBBqfwPHRNFt4%2B04wyCWSsSMo4%3D&Expires=2113439233",
    ),
    (
        "<Key>a</Key>",
        "http://s3.localhost:3900/bucket?AWSAccessKeyId=AKIAIOSFODNN7EXAMPLE&Expires=2113439235\
     &Signature=Pdg%2FjWBmQfrg%2BCagpkkBpTjx8h0%3D&list-type=2&prefix=a",
    ),
    (
        "<Name>bucket</Name>",
        "http://s3.localhost:3900/?AWSAccessKeyId=AKIAIOSFODNN7EXAMPLE\
     &Signature=NEOxwcLOwYFqV1DAXBlDY69juys%3D&Expires=2113439233",
    ),
];
const UPLOADS: [&str; 3] = [
    "http://s3.localhost:3900/bucket/new?AWSAccessKeyId=AKIAIOSFODNN7EXAMPLE\
     &Signature=MKgllPZzWlVeLim8nMdfX2PhiR4%3D&content-type=text%2Fx\
     &x-amz-meta-colour=dark%20%20blue&x-amz-acl=private&Expires=2113439233",
    "http://bucket.s3.localhost:3900/new?AWSAccessKeyId=AKIAIOSFODNN7EXAMPLE\
     &Signature=MKgllPZzWlVeLim8nMdfX2PhiR4%3D&content-type=text%2Fx\
     &x-amz-meta-colour=dark%20%20blue&x-amz-acl=private&Expires=2113439233",
    "http://s3.localhost:3900/bucket/new?AWSAccessKeyId=AKIAIOSFODNN7EXAMPLE&Content-Type=text%2Fx\
     &Expires=2113439235&Signature=rymCKdnCH%2Bj1NaVV1BHaduJeebI%3D&x-amz-acl=private\
     &x-amz-meta-colour=dark%20%20blue",
];
const DOWNLOAD_AS: &str = "http://s3.localhost:3900/bucket/a?response-content-disposition=attachment%3B%20filename%3D%22a%20b%2Bc%26d.txt%22\
     &response-content-type=text%2Fx&AWSAccessKeyId=AKIAIOSFODNN7EXAMPLE\
     &Signature=9TVJz8W6rhtVDeRKQ1KNlVeqclM%3D&Expires=2113439233";
// Made by the SDK for JavaScript 3.1194 (`@aws-sdk/s3-request-presigner`).
const SCRIPT_UPLOAD: &str = "http://s3.localhost:3900/bucket/js?X-Amz-Algorithm=AWS4-HMAC-SHA256\
     &X-Amz-Content-Sha256=UNSIGNED-PAYLOAD\
     &X-Amz-Credential=AKIAIOSFODNN7EXAMPLE%2F20130524%2Fus-east-1%2Fs3%2Faws4_request\
     &X-Amz-Date=20130524T000000Z&X-Amz-Expires=3600\
     &X-Amz-Signature=7df66285360380ac1a88ab7d1d279d7e13f86025e2ac03494f1d3064dbcb9224\
     &X-Amz-SignedHeaders=host&x-amz-checksum-crc32=AAAAAA%3D%3D&x-amz-meta-colour=dark%20%20blue\
     &x-amz-sdk-checksum-algorithm=CRC32&x-id=PutObject";
const SCRIPT_PART: &str = "http://bucket.s3.localhost:3900/js?X-Amz-Algorithm=AWS4-HMAC-SHA256\
     &X-Amz-Content-Sha256=UNSIGNED-PAYLOAD\
     &X-Amz-Credential=AKIAIOSFODNN7EXAMPLE%2F20130524%2Fus-east-1%2Fs3%2Faws4_request\
     &X-Amz-Date=20130524T000000Z&X-Amz-Expires=3600\
     &X-Amz-Signature=8a921d3dd547410b630004f1e89ffb1d253363ae92e25df8a3fb619f1d49933e\
     &X-Amz-SignedHeaders=host&partNumber=1&uploadId=x%2By&x-amz-checksum-crc32=AAAAAA%3D%3D\
     &x-amz-sdk-checksum-algorithm=CRC32&x-id=UploadPart";

#[tokio::test]
async fn urls_of_version_2_open_as_sdks_make_them() {
    let server = with_objects().await;
    for (content, url) in READS {
        let answer = open(&server, "GET", url, |call| call).await;
        assert_eq!(answer.status, 200, "{url}: {}", answer.text());
        assert!(answer.text().contains(content), "{url}: {}", answer.text());
    }
    let answer = open(&server, "GET", DOWNLOAD_AS, |call| call).await;
    assert_eq!((answer.status, answer.text().as_str()), (200, "hello"));
    let disposition = Some("attachment; filename=\"a b+c&d.txt\"");
    assert_eq!(
        (answer.header("content-disposition"), answer.header("content-type")),
        (disposition, Some("text/x"))
    );
    for url in UPLOADS {
        let put = open(&server, "PUT", url, |call| {
            call.unsigned("content-type", "text/x").body("new")
        });
        put.await.expect(200, "");
        let stored = server.get("/bucket/new").await;
        assert_eq!(
            (stored.text().as_str(), stored.header("content-type")),
            ("new", Some("text/x"))
        );
        assert_eq!(stored.header("x-amz-meta-colour"), Some("dark  blue"));
        // The type is signed.
        let other = open(&server, "PUT", url, |call| {
            call.unsigned("content-type", "text/y").body("new")
        });
        other.await.expect(403, "SignatureDoesNotMatch");
        server.delete("/bucket/new").await.expect(204, "");
    }
}

#[tokio::test]
async fn urls_of_the_sdk_for_javascript_take_any_body() {
    let server = Server::start().await;
    let put = open(&server, "PUT", SCRIPT_UPLOAD, |call| call.body("hello"));
    put.await.expect(200, "");
    let stored = server.get("/bucket/js").await;
    assert_eq!(
        (stored.text().as_str(), stored.header("x-amz-meta-colour")),
        ("hello", Some("dark  blue"))
    );
    // There is no such upload, but the signature is right.
    let part = open(&server, "PUT", SCRIPT_PART, |call| call.body("hello"));
    part.await.expect(404, "NoSuchUpload");
}

#[tokio::test]
async fn urls_of_version_2_expire_and_say_what_is_wrong() {
    let server = with_objects().await;
    let get = async |query: &str| {
        Call::new("GET", &format!("/bucket/a?{query}"))
            .anonymous()
            .send(&server)
            .await
    };
    let signed = |expires: &str| version_2(&format!("GET\n\n\n{expires}\n/bucket/a"), expires);
    assert_eq!(get(&signed(TOMORROW)).await.text(), "hello");
    // The very second, and ten thousand years.
    for good in ["1369353600", "315569260800"] {
        assert_eq!(get(&signed(good)).await.text(), "hello");
    }
    for own in ["id=7", "annotationName=a"] {
        let link = format!("{}&{own}", signed(TOMORROW));
        assert_eq!(get(&link).await.text(), "hello", "{own}");
    }
    let expired = get(&signed("1369353599")).await;
    expired.expect(403, "AccessDenied");
    assert_eq!(expired.element("Message").as_deref(), Some("Request has expired"));
    assert_eq!(expired.element("Expires").as_deref(), Some("2013-05-23T23:59:59Z"));
    assert_eq!(expired.element("ServerTime").as_deref(), Some("2013-05-24T00:00:00Z"));
    for odd in ["soon", "1.5e9", "99999999999999999999"] {
        get(&signed(odd)).await.expect(403, "AccessDenied");
    }
    let changed = get(&signed(TOMORROW).replace(TOMORROW, "1369440001")).await;
    changed.expect(403, "SignatureDoesNotMatch");
    let expected = "GET\n\n\n1369440001\n/bucket/a";
    assert_eq!(changed.element("StringToSign").as_deref(), Some(expected));
    get(&signed(TOMORROW).replace(KEY, "nobody"))
        .await
        .expect(403, "InvalidAccessKeyId");
    let parts = signed(TOMORROW);
    for part in parts.split('&').take(2) {
        get(part).await.expect(403, "AccessDenied");
    }
    get(&format!("{parts}&x-amz-security-token=t"))
        .await
        .expect(400, "InvalidToken");
    let twice = Call::new("GET", &format!("/bucket/a?{parts}"));
    twice.send(&server).await.expect(400, "InvalidArgument");
}

#[tokio::test]
async fn nothing_is_added_to_an_upload_by_version_2() {
    let server = with_objects().await;
    let query = version_2(&format!("PUT\n\n\n{TOMORROW}\n/bucket/new"), TOMORROW);
    let put = |more: &str| {
        Call::new("PUT", &format!("/bucket/new?{query}{more}"))
            .anonymous()
            .body("new")
    };
    // Every parameter that chooses an operation is covered by the signature, or refused.
    let selectors = TABLE.iter().filter_map(|row| row.selectors.first());
    let parameters = selectors.filter(|selector| !selector.starts_with('@') && !selector.starts_with("list-type"));
    for parameter in parameters {
        let answer = put(&format!("&{parameter}")).send(&server).await;
        let code = answer.element("Code").unwrap_or_default();
        assert!(
            ["SignatureDoesNotMatch", "InvalidArgument"].contains(&code.as_str()),
            "{parameter}: {code}"
        );
    }
    for parameter in [
        "x-amz-copy-source=bucket%2Fa",
        "x-amz-meta-a=1",
        "X-Amz-Acl=public-read",
    ] {
        let answer = put(&format!("&{parameter}")).send(&server).await;
        answer.expect(403, "SignatureDoesNotMatch");
    }
    for (name, value) in ADDED {
        let answer = put("").unsigned(name, value).send(&server).await;
        answer.expect(403, "SignatureDoesNotMatch");
    }
    server.get("/bucket/new").await.expect(404, "NoSuchKey");
    let hash = |text: &str| hex(&Checksum::of(Algorithm::Sha256, text.as_bytes()).to_bytes());
    let with_hash = |text: &str| put("").unsigned("x-amz-content-sha256", hash(text));
    with_hash("old")
        .send(&server)
        .await
        .expect(400, "XAmzContentSHA256Mismatch");
    with_hash("new").send(&server).await.expect(200, "");
}

/// Headers that a client that opens a URL might like to add.
const ADDED: [(&str, &str); 9] = [
    ("x-amz-copy-source", "/bucket/a"),
    ("x-amz-acl", "public-read"),
    ("x-amz-tagging", "a=b"),
    ("x-amz-meta-colour", "red"),
    ("x-amz-storage-class", "GLACIER"),
    ("x-amz-website-redirect-location", "/elsewhere"),
    ("x-amz-object-lock-mode", "COMPLIANCE"),
    ("x-amz-decoded-content-length", "3"),
    ("x-amz-of-next-year", "1"),
];

#[tokio::test]
async fn nothing_is_added_to_an_upload_by_version_4() {
    let server = with_objects().await;
    let put = |path: &str| Call::new("PUT", path).body("new").presigned(&server, 60);
    for (name, value) in ADDED {
        let answer = put("/bucket/new").unsigned(name, value).send(&server).await;
        answer.expect(403, "AccessDenied");
        assert_eq!(answer.element("HeadersNotSigned").as_deref(), Some(name));
    }
    server.get("/bucket/new").await.expect(404, "NoSuchKey");
    // What the sender says of the body is checked.
    let hash = |text: &str| hex(&Checksum::of(Algorithm::Sha256, text.as_bytes()).to_bytes());
    let sent = |path: &str, value: &str| put(path).unsigned("x-amz-content-sha256", value);
    let wrong = sent("/bucket/new", &hash("old")).send(&server).await;
    wrong.expect(400, "XAmzContentSHA256Mismatch");
    for good in ["UNSIGNED-PAYLOAD", &hash("new")] {
        sent("/bucket/new", good).send(&server).await.expect(200, "");
    }
    // What the signer said of it cannot be taken back by the sender.
    let pinned = format!("/bucket/new?X-Amz-Content-Sha256={}", hash("old"));
    put(&pinned)
        .send(&server)
        .await
        .expect(400, "XAmzContentSHA256Mismatch");
    for other in ["UNSIGNED-PAYLOAD", &hash("new")] {
        let answer = sent(&pinned, other).send(&server).await;
        answer.expect(400, "XAmzContentSHA256Mismatch");
    }
}
