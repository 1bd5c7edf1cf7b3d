//! Server-side encryption: objects are stored as ciphertext, and clients see only the additional headers.

use base64_simd::STANDARD as BASE64;
use md5::{Digest, Md5};
use trellis_s3api::bucket::BucketName;
use trellis_s3api::front::S3ServerConfig;
use trellis_s3api::object::{ObjectKey, hex};

use crate::common::{Request, Response, Server};

const ALGORITHM: &str = "x-amz-server-side-encryption";
const KEY_ID: &str = "x-amz-server-side-encryption-aws-kms-key-id";
const CUSTOMER: &str = "x-amz-server-side-encryption-customer-";
const SOURCE: &str = "x-amz-copy-source-server-side-encryption-customer-";
/// `PutBucketEncryption` for SSE-S3.
const DEFAULT: &str = "<ServerSideEncryptionConfiguration><Rule><ApplyServerSideEncryptionByDefault><SSEAlgorithm>AES256\
                       </SSEAlgorithm></ApplyServerSideEncryptionByDefault></Rule></ServerSideEncryptionConfiguration>";

/// The server-side encryption of a request: none, SSE-S3, SSE-KMS, or SSE-C with a key that repeats one byte.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Sse {
    Plain,
    S3,
    Kms,
    Customer(u8),
}

const SSE_MODES: [Sse; 5] = [Sse::Plain, Sse::S3, Sse::Kms, Sse::Customer(1), Sse::Customer(2)];

fn md5_of(bytes: &[u8]) -> String {
    hex(&Md5::digest(bytes))
}

fn with_key(request: Request, prefix: &str, key: u8) -> Request {
    let key = [key; 32];
    request
        .header(&format!("{prefix}algorithm"), "AES256")
        .header(&format!("{prefix}key"), BASE64.encode_to_string(key))
        .header(&format!("{prefix}key-md5"), BASE64.encode_to_string(Md5::digest(key)))
}

impl Sse {
    /// A request that writes an object with this encryption.
    fn write(self, method: &str, path: &str) -> Request {
        let request = Request::new(method, path);
        match self {
            Sse::Plain => request,
            Sse::S3 => request.header(ALGORITHM, "AES256"),
            Sse::Kms => request.header(ALGORITHM, "aws:kms").header(KEY_ID, "photos"),
            Sse::Customer(key) => with_key(request, CUSTOMER, key),
        }
    }

    /// A request that accesses an object or upload with this encryption.
    fn read(self, method: &str, path: &str) -> Request {
        match self {
            Sse::Customer(key) => with_key(Request::new(method, path), CUSTOMER, key),
            Sse::Plain | Sse::S3 | Sse::Kms => Request::new(method, path),
        }
    }

    fn copy(self, source: Sse, from: &str, to: &str) -> Request {
        let request = self.write("PUT", to).header("x-amz-copy-source", from);
        match source {
            Sse::Customer(key) => with_key(request, SOURCE, key),
            Sse::Plain | Sse::S3 | Sse::Kms => request,
        }
    }

    #[track_caller]
    fn assert_headers(self, response: &Response) {
        let actual = [ALGORITHM, KEY_ID, &format!("{CUSTOMER}algorithm")].map(|name| response.header(name));
        let expected = match self {
            Sse::Plain => [None, None, None],
            Sse::S3 => [Some("AES256"), None, None],
            Sse::Kms => [Some("aws:kms"), Some("photos"), None],
            Sse::Customer(_) => [None, None, Some("AES256")],
        };
        assert_eq!((response.status / 100, actual), (2, expected), "{self:?}: {}", response.text());
    }
}

async fn start() -> Server {
    let server = Server::start().await;
    server.store.rotate("photos");
    server
}

fn stored(server: &Server, key: &str) -> Vec<u8> {
    let key = ObjectKey::parse(key).unwrap();
    let stored = server.store.stored(&BucketName::parse("bucket").unwrap(), &key);
    stored.unwrap()
}

#[tokio::test]
async fn objects_are_stored_encrypted_and_read_as_plaintext() {
    let server = start().await;
    let text = "the quick brown fox ".repeat(20);
    for sse in SSE_MODES {
        let put = sse.write("PUT", "/bucket/key").body(text.clone()).send(&server).await;
        sse.assert_headers(&put);
        let etag_is_md5 = put.header("etag") == Some(&format!("\"{}\"", md5_of(text.as_bytes())));
        assert_eq!(etag_is_md5, matches!(sse, Sse::Plain | Sse::S3), "{sse:?}");
        assert_eq!(stored(&server, "key") == text.as_bytes(), sse == Sse::Plain, "{sse:?}");

        let response = sse.read("GET", "/bucket/key").send(&server).await;
        sse.assert_headers(&response);
        assert_eq!(response.text(), text);
        assert_eq!(response.header("etag"), put.header("etag"));
        let head = sse.read("HEAD", "/bucket/key").send(&server).await;
        sse.assert_headers(&head);
        assert_eq!(head.header("content-length"), Some("400"));
        for (range, expected) in [("bytes=17-50", &text[17..51]), ("bytes=-3", &text[397..])] {
            let part = sse.read("GET", "/bucket/key").header("range", range).send(&server).await;
            assert_eq!((part.status, part.text().as_str()), (206, expected), "{sse:?}");
        }
        let attributes = sse.read("GET", "/bucket/key?attributes");
        let attributes = attributes.header("x-amz-object-attributes", "ObjectSize,ETag").send(&server).await;
        assert_eq!(attributes.element("ObjectSize").as_deref(), Some("400"));
        assert_eq!(server.get("/bucket?list-type=2").await.element("Size").as_deref(), Some("400"));
        server.delete("/bucket/key").await.expect(204, "");
    }
}

#[tokio::test]
async fn equal_objects_are_stored_as_different_bytes() {
    let server = start().await;
    for sse in [Sse::S3, Sse::Kms, Sse::Customer(1)] {
        for key in ["a", "b"] {
            let put = sse.write("PUT", &format!("/bucket/{key}")).body("the same");
            put.send(&server).await.expect(200, "");
        }
        assert_ne!(stored(&server, "a"), stored(&server, "b"), "{sse:?}");
        let etag = async |key: &str| {
            let head = sse.read("HEAD", &format!("/bucket/{key}")).send(&server).await;
            head.header("etag").map(str::to_owned)
        };
        // The ETag must be deterministic, because it identifies a retried request.
        assert_eq!(etag("a").await, etag("b").await, "{sse:?}");
    }
}

#[tokio::test]
async fn copies_may_change_how_they_are_encrypted() {
    let server = start().await;
    for from in SSE_MODES {
        let put = from.write("PUT", "/bucket/from").body("hello").send(&server).await;
        put.expect(200, "");
        for to in SSE_MODES {
            let copy = to.copy(from, "bucket/from", "/bucket/to").send(&server).await;
            to.assert_headers(&copy);
            let response = to.read("GET", "/bucket/to").send(&server).await;
            to.assert_headers(&response);
            assert_eq!(response.text(), "hello", "{from:?} to {to:?}");
            assert_eq!(stored(&server, "to") == b"hello", to == Sse::Plain);
        }
        if from != Sse::Plain {
            let onto_itself = from.copy(from, "bucket/from", "/bucket/from").send(&server).await;
            from.assert_headers(&onto_itself);
        }
    }
}

/// Uploads two parts, the second with `UploadPartCopy`.
async fn upload(server: &Server, sse: Sse, parts: [&[u8]; 2]) -> Response {
    let initiated = sse.write("POST", "/bucket/key?uploads").send(server).await;
    sse.assert_headers(&initiated);
    let upload = initiated.element("UploadId").unwrap();
    let path = |number: usize| format!("/bucket/key?partNumber={number}&uploadId={upload}");
    // Write the part twice, because a replaced part must not reveal anything about its replacement.
    for first in [&vec![0; parts[0].len()], parts[0]] {
        let part = sse.read("PUT", &path(1)).body(first).send(server).await;
        sse.assert_headers(&part);
    }
    server.put("/bucket/source", parts[1]).await.expect(200, "");
    let copied = sse.read("PUT", &path(2)).header("x-amz-copy-source", "bucket/source");
    sse.assert_headers(&copied.send(server).await);
    let listed = server.get(&format!("/bucket/key?uploadId={upload}")).await;
    let etags = listed.elements("ETag").into_iter().zip(1..);
    let part_elements =
        etags.map(|(tag, number)| format!("<Part><PartNumber>{number}</PartNumber><ETag>{tag}</ETag></Part>"));
    let list: String = part_elements.collect();
    let complete = server
        .post(
            &format!("/bucket/key?uploadId={upload}"),
            format!("<CompleteMultipartUpload>{list}</CompleteMultipartUpload>"),
        )
        .await;
    sse.assert_headers(&complete);
    complete
}

#[tokio::test]
async fn multipart_upload_encrypts_each_part() {
    let server = start().await;
    let first: Vec<u8> = (0..5_u32 << 20).map(|offset| (offset % 251) as u8).collect();
    let content = [&first[..], b"the end"].concat();
    for sse in [Sse::S3, Sse::Customer(1)] {
        upload(&server, sse, [&first, b"the end"]).await;
        let stored = stored(&server, "key");
        assert!(
            stored.len() == content.len() && stored[..100] != content[..100] && stored[first.len()..] != *b"the end"
        );
        let response = sse.read("GET", "/bucket/key").send(&server).await;
        assert!(response.body == content, "{sse:?}");
        let across = sse.read("GET", "/bucket/key").header("range", "bytes=5242870-5242884");
        assert_eq!(across.send(&server).await.body, content[5_242_870..5_242_885]);
        let second = sse.read("GET", "/bucket/key?partNumber=2").send(&server).await;
        assert_eq!(second.text(), "the end");
        let copy = Sse::S3.copy(sse, "bucket/key", "/bucket/copy").send(&server).await;
        Sse::S3.assert_headers(&copy);
        assert!(server.get("/bucket/copy").await.body == content);
    }
}

#[tokio::test]
async fn sse_c_requires_the_key_for_reads_copies_and_parts() {
    let server = start().await;
    let put = Sse::Customer(1).write("PUT", "/bucket/key").body("hello");
    put.send(&server).await.expect(200, "");
    for path in ["/bucket/key", "/bucket/key?attributes"] {
        let read = |sse: Sse| sse.read("GET", path).header("x-amz-object-attributes", "ETag");
        read(Sse::Plain).send(&server).await.expect(400, "InvalidRequest");
        read(Sse::Customer(2)).send(&server).await.expect(403, "AccessDenied");
        read(Sse::Customer(1)).send(&server).await.expect(200, "");
    }
    assert_eq!(server.head("/bucket/key").await.status, 400);
    let copy = Sse::Plain.copy(Sse::Plain, "bucket/key", "/bucket/copy").send(&server).await;
    copy.expect(400, "InvalidRequest");
    let initiated = Sse::Customer(1).write("POST", "/bucket/parts?uploads").send(&server).await;
    let part = format!("/bucket/parts?partNumber=1&uploadId={}", initiated.element("UploadId").unwrap());
    for other in [Sse::Plain, Sse::Customer(2)] {
        other.read("PUT", &part).send(&server).await.expect(400, "InvalidRequest");
    }
    server.put("/bucket/plain", "hello").await.expect(200, "");
    let for_plain = Sse::Customer(1).read("GET", "/bucket/plain").send(&server).await;
    for_plain.expect(400, "InvalidRequest");
}

#[tokio::test]
async fn sse_c_completion_requires_the_key_if_parts_have_checksums() {
    let server = start().await;
    let plain = server.post("/bucket/plain?uploads", "").await;
    for (checksum, without_key) in [(None, 200), (Some("CRC32"), 400)] {
        let initiate = Sse::Customer(1).write("POST", "/bucket/key?uploads");
        let initiate = match checksum {
            Some(algorithm) => initiate.header("x-amz-checksum-algorithm", algorithm),
            None => initiate,
        };
        let upload = initiate.send(&server).await.element("UploadId").unwrap();
        let path = format!("/bucket/key?partNumber=1&uploadId={upload}");
        let part = Sse::Customer(1).read("PUT", &path).body("hello").send(&server).await;
        let part = format!("<Part><PartNumber>1</PartNumber><ETag>{}</ETag></Part>", part.header("etag").unwrap());
        let complete = async |sse: Sse| {
            let request = sse.read("POST", &format!("/bucket/key?uploadId={upload}"));
            let document = format!("<CompleteMultipartUpload>{part}</CompleteMultipartUpload>");
            request.body(document).send(&server).await.status
        };
        assert_eq!(complete(Sse::Customer(2)).await, 400);
        assert_eq!(complete(Sse::Plain).await, without_key, "{checksum:?}");
        if without_key != 200 {
            assert_eq!(complete(Sse::Customer(1)).await, 200);
        }
    }
    let path = format!("/bucket/plain?uploadId={}", plain.element("UploadId").unwrap());
    let document =
        "<CompleteMultipartUpload><Part><PartNumber>1</PartNumber><ETag>a</ETag></Part></CompleteMultipartUpload>";
    let with_key = Sse::Customer(1).read("POST", &path).body(document).send(&server).await;
    with_key.expect(400, "InvalidRequest");
}

#[tokio::test]
async fn default_encryption_comes_from_the_bucket_or_else_the_server() {
    let server = start().await;
    let encryption = "/bucket?encryption";
    let not_found = "ServerSideEncryptionConfigurationNotFoundError";
    server.get(encryption).await.expect(404, not_found);
    server.put(encryption, DEFAULT).await.expect(200, "");
    assert_eq!(server.get(encryption).await.element("SSEAlgorithm").as_deref(), Some("AES256"));
    Sse::S3.assert_headers(&server.put("/bucket/key", "hello").await);
    Sse::S3.assert_headers(&server.post("/bucket/key?uploads", "").await);
    Sse::Kms.assert_headers(&Sse::Kms.write("PUT", "/bucket/key").send(&server).await);
    Sse::Customer(1).assert_headers(&Sse::Customer(1).write("PUT", "/bucket/key").send(&server).await);
    let blocked = "<BlockedEncryptionTypes><EncryptionType>SSE-C</EncryptionType></BlockedEncryptionTypes></Rule>";
    server.put(encryption, DEFAULT.replace("</Rule>", blocked)).await.expect(200, "");
    let rejected = Sse::Customer(1).write("PUT", "/bucket/key").send(&server).await;
    rejected.expect(403, "AccessDenied");
    server.delete(encryption).await.expect(204, "");
    server.get(encryption).await.expect(404, not_found);
    Sse::Plain.assert_headers(&server.put("/bucket/key", "hello").await);

    let config =
        S3ServerConfig { default_encryption: Some("aws:kms:photos".parse().unwrap()), ..S3ServerConfig::default() };
    let server = Server::start_with(config).await;
    server.store.rotate("photos");
    server.put("/bucket", "").await.expect(200, "");
    Sse::Kms.assert_headers(&server.put("/bucket/key", "hello").await);
    assert_eq!(server.get(encryption).await.element("KMSMasterKeyID").as_deref(), Some("photos"));
    server.put(encryption, DEFAULT).await.expect(200, "");
    Sse::S3.assert_headers(&server.put("/bucket/key", "hello").await);
}

#[tokio::test]
async fn default_key_is_verified_only_on_request() {
    let server = start().await;
    let encryption = "/bucket?encryption";
    let method = "aws:kms</SSEAlgorithm><KMSMasterKeyID>later</KMSMasterKeyID>";
    let document = DEFAULT.replace("AES256</SSEAlgorithm>", method);
    let verified = || {
        let request = Request::new("PUT", encryption).body(document.clone());
        request.header("x-trellis-verify-key", "true")
    };
    verified().send(&server).await.expect(400, "KMS.NotFoundException");
    assert_eq!(server.get(encryption).await.status, 404);
    server.put(encryption, document.clone()).await.expect(200, "");
    server.store.rotate("later");
    verified().send(&server).await.expect(200, "");
}

#[tokio::test]
async fn old_objects_stay_readable_when_keys_are_rotated() {
    let server = start().await;
    for sse in [Sse::S3, Sse::Kms] {
        sse.write("PUT", "/bucket/old").body("old").send(&server).await.expect(200, "");
        let before = stored(&server, "old");
        server.store.rotate("default");
        server.store.rotate("photos");
        assert_eq!(server.get("/bucket/old").await.text(), "old");
        sse.write("PUT", "/bucket/new").body("new").send(&server).await.expect(200, "");
        assert_eq!(server.get("/bucket/new").await.text(), "new");
        sse.copy(sse, "bucket/old", "/bucket/old").send(&server).await.expect(200, "");
        assert_eq!(server.get("/bucket/old").await.text(), "old");
        assert_ne!(stored(&server, "old"), before, "a copy onto itself has a new key");
    }
}

#[tokio::test]
async fn invalid_encryption_headers_are_rejected() {
    let server = start().await;
    let put = async |headers: &[(&str, &str)]| {
        let request = Request::new("PUT", "/bucket/key").body("hello");
        let request = headers.iter().fold(request, |request, (name, value)| request.header(name, *value));
        request.send(&server).await.error().1
    };
    let aes = (ALGORITHM, "AES256");
    let key = ("x-amz-server-side-encryption-customer-key", "AAAA");
    let algorithm = "x-amz-server-side-encryption-customer-algorithm";
    for (headers, code) in [
        (&[(ALGORITHM, "AES192")][..], "InvalidArgument"),
        (&[(ALGORITHM, "aws:kms:dsse")], "NotImplemented"),
        (&[aes, (KEY_ID, "photos")], "InvalidArgument"),
        (&[(KEY_ID, "photos")], "InvalidArgument"),
        (&[(ALGORITHM, "aws:kms"), (KEY_ID, "none")], "KMS.NotFoundException"),
        (&[key], "InvalidArgument"),
        (&[(algorithm, "AES256")], "InvalidArgument"),
        (&[(algorithm, "AES128"), key], "InvalidEncryptionAlgorithmError"),
    ] {
        assert_eq!(put(headers).await, code, "{headers:?}");
    }
    let both = Sse::Customer(1).write("PUT", "/bucket/key").header(ALGORITHM, "AES256");
    both.send(&server).await.expect(400, "InvalidArgument");
    server.get("/bucket/key").await.expect(404, "NoSuchKey");
    server.put("/bucket/key", "hello").await.expect(200, "");
    let read = Request::new("GET", "/bucket/key").header(ALGORITHM, "AES256");
    read.send(&server).await.expect(400, "InvalidArgument");
    // Key IDs in the formats that AWS uses.
    for id in ["alias/photos", "arn:aws:kms:eu-west-1:1234:key/photos", "alias/aws/s3"] {
        assert_eq!(put(&[(ALGORITHM, "aws:kms"), (KEY_ID, id)]).await, "", "{id}");
        assert_eq!(server.get("/bucket/key").await.header(KEY_ID), Some(id));
    }
}
