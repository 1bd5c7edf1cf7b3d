//! Every S3 checksum algorithm, in headers, trailers, query strings and XML documents.

use trellis_s3api::checksum::{Algorithm, Checksum, ChecksumKind};

use crate::common::{Request, Response, Server};

const CHECKSUM_MODE: (&str, &str) = ("x-amz-checksum-mode", "ENABLED");

fn checksum(algorithm: Algorithm, bytes: &[u8]) -> String {
    Checksum::of(algorithm, bytes).to_base64()
}

/// Percent-encodes base64 text for a query string.
fn percent_encode(text: &str) -> String {
    text.replace('+', "%2B").replace('/', "%2F").replace('=', "%3D")
}

async fn head(server: &Server, path: &str) -> Response {
    Request::new("HEAD", path).header(CHECKSUM_MODE.0, CHECKSUM_MODE.1).send(server).await
}

fn checksum_headers(response: &Response, algorithm: Algorithm) -> (Option<&str>, Option<&str>) {
    (response.header(algorithm.header()), response.header("x-amz-checksum-type"))
}

#[tokio::test]
async fn objects_keep_the_requested_checksum_algorithm() {
    let server = Server::start().await;
    for algorithm in Algorithm::ALL {
        let name = algorithm.name();
        let header = algorithm.header();
        let value = checksum(algorithm, b"hello");
        let expected = (Some(value.as_str()), Some("FULL_OBJECT"));
        let put = |path: &str| Request::new("PUT", path).body("hello");
        let path = |variant: &str| format!("/bucket/{name}/{variant}");
        let in_query = format!("{}?{header}={}", path("query"), percent_encode(&value));
        let trailer = Some((header, value.as_str()));
        let unsigned = "STREAMING-UNSIGNED-PAYLOAD-TRAILER";
        for request in [
            put(&path("header")).header(header, &*value),
            put(&path("trailer")).hash(unsigned).chunked(&server, 3, trailer),
            put(&in_query).presigned(&server, 60),
        ] {
            let variant = request.path.clone();
            let response = request.send(&server).await;
            assert_eq!(
                (response.status, checksum_headers(&response, algorithm)),
                (200, expected),
                "{variant}: {}",
                response.text()
            );
            let response = head(&server, variant.split('?').next().unwrap()).await;
            assert_eq!(checksum_headers(&response, algorithm), expected, "{variant}");
        }
        let wrong = checksum(algorithm, b"hallo");
        let rejected = put(&path("wrong")).header(header, &*wrong).send(&server).await;
        rejected.expect(400, "BadDigest");
        let rejected = put(&path("wrong")).header(header, "AAA=").send(&server).await;
        rejected.expect(400, "InvalidRequest");

        let list = server.get(&format!("/bucket?list-type=2&prefix={name}%2F")).await;
        assert_eq!(list.elements("ChecksumAlgorithm"), [name; 3]);
        assert_eq!(list.elements("ChecksumType"), ["FULL_OBJECT"; 3]);
        let copy = Request::new("PUT", &path("copy"))
            .header("x-amz-copy-source", "bucket/CRC32/header")
            .header("x-amz-checksum-algorithm", name);
        let copy = copy.send(&server).await;
        assert_eq!(copy.element(algorithm.element()).as_deref(), Some(&*value), "{}", copy.text());
        assert_eq!(checksum_headers(&head(&server, &path("copy")).await, algorithm), expected);
    }
}

#[tokio::test]
async fn parts_without_a_declared_checksum_return_that_of_their_upload() {
    let server = Server::start().await;
    assert_eq!(server.put("/bucket/source", "part").await.status, 200);
    for algorithm in Algorithm::ALL {
        let initiate = Request::new("POST", "/bucket/a?uploads").header("x-amz-checksum-algorithm", algorithm.name());
        let id = initiate.send(&server).await.element("UploadId").unwrap();
        let path = format!("/bucket/a?partNumber=1&uploadId={id}");
        let uploaded = server.put(&path, "part").await;
        let copy = Request::new("PUT", &path).header("x-amz-copy-source", "bucket/source");
        let copied = copy.send(&server).await;
        for returned in Algorithm::ALL {
            let expected = (returned == algorithm).then(|| checksum(algorithm, b"part"));
            assert_eq!(uploaded.header(returned.header()), expected.as_deref(), "{uploaded:?}");
            assert_eq!(copied.element(returned.element()), expected, "{}", copied.text());
        }
    }
}

#[tokio::test]
async fn parts_have_the_checksum_of_their_upload() {
    let server = Server::start().await;
    for (algorithm, kind) in Algorithm::ALL
        .into_iter()
        .flat_map(|algorithm| [ChecksumKind::Composite, ChecksumKind::FullObject].map(|kind| (algorithm, kind)))
    {
        let path = format!("/bucket/{}", algorithm.name());
        let initiate = Request::new("POST", &format!("{path}?uploads"))
            .header("x-amz-checksum-algorithm", algorithm.name())
            .header("x-amz-checksum-type", kind.name());
        let initiated = initiate.send(&server).await;
        if !algorithm.supports(kind) {
            initiated.expect(400, "InvalidRequest");
            continue;
        }
        assert_eq!(initiated.header("x-amz-checksum-algorithm"), Some(algorithm.name()));
        let id = initiated.element("UploadId").unwrap();
        let element = algorithm.element();
        let value = checksum(algorithm, b"part");
        let part = Request::new("PUT", &format!("{path}?partNumber=1&uploadId={id}"))
            .header(algorithm.header(), &*value)
            .body("part");
        let part = part.send(&server).await;
        assert_eq!(part.header(algorithm.header()), Some(&*value), "{}", part.text());
        let list = server.get(&format!("{path}?uploadId={id}")).await;
        assert_eq!(list.elements(element), [&*value], "{}", list.text());
        assert_eq!(list.element("ChecksumAlgorithm").as_deref(), Some(algorithm.name()));
        let uploads = server.get("/bucket?uploads").await;
        assert_eq!(uploads.element("ChecksumAlgorithm").as_deref(), Some(algorithm.name()));

        let etag = part.header("etag").unwrap();
        let complete = |checksum: &str| {
            let document = format!(
                "<CompleteMultipartUpload><Part><ETag>{etag}</ETag><{element}>{checksum}</{element}><PartNumber>1</PartNumber>\
                 </Part></CompleteMultipartUpload>"
            );
            Request::new("POST", &format!("{path}?uploadId={id}")).body(document)
        };
        let rejected = complete(&checksum(algorithm, b"other")).send(&server).await;
        rejected.expect(400, "InvalidPart");
        let expected = match kind {
            ChecksumKind::FullObject => value.clone(),
            ChecksumKind::Composite => {
                format!("{}-1", checksum(algorithm, &Checksum::of(algorithm, b"part").to_bytes()))
            }
        };
        let completed = complete(&value).header(algorithm.header(), &*expected).send(&server).await;
        assert_eq!(completed.element(element).as_deref(), Some(&*expected), "{}", completed.text());
        assert_eq!(completed.element("ChecksumType").as_deref(), Some(kind.name()));
        let response = head(&server, &path).await;
        assert_eq!(checksum_headers(&response, algorithm), (Some(&*expected), Some(kind.name())));
        // A read of one part returns that part's checksum, so the client can verify it separately.
        let response = head(&server, &format!("{path}?partNumber=1")).await;
        assert_eq!(checksum_headers(&response, algorithm), (Some(&*value), Some(kind.name())));
    }
}
