//! Every checksum of S3, wherever it may stand.

use trellis_s3api::checksum::{Algorithm, Checksum, ChecksumKind};

use crate::common::{Answer, Call, Server};

const MODE: (&str, &str) = ("x-amz-checksum-mode", "ENABLED");

fn sum(algorithm: Algorithm, bytes: &[u8]) -> String {
    Checksum::of(algorithm, bytes).to_base64()
}

/// As it stands in a query.
fn coded(text: &str) -> String {
    text.replace('+', "%2B").replace('/', "%2F").replace('=', "%3D")
}

async fn head(server: &Server, path: &str) -> Answer {
    Call::new("HEAD", path).header(MODE.0, MODE.1).send(server).await
}

fn told(answer: &Answer, algorithm: Algorithm) -> (Option<&str>, Option<&str>) {
    (answer.header(algorithm.header()), answer.header("x-amz-checksum-type"))
}

#[tokio::test]
async fn objects_have_the_checksum_that_their_writer_chose() {
    let server = Server::start().await;
    for algorithm in Algorithm::ALL {
        let (name, header, value) = (algorithm.name(), algorithm.header(), sum(algorithm, b"hello"));
        let whole = (Some(value.as_str()), Some("FULL_OBJECT"));
        let put = |path: &str| Call::new("PUT", path).body("hello");
        let path = |how: &str| format!("/bucket/{name}/{how}");
        let in_query = format!("{}?{header}={}", path("query"), coded(&value));
        let trailer = Some((header, value.as_str()));
        let unsigned = "STREAMING-UNSIGNED-PAYLOAD-TRAILER";
        for call in [
            put(&path("header")).header(header, &*value),
            put(&path("trailer")).hash(unsigned).chunked(&server, 3, trailer),
            put(&in_query).presigned(&server, 60),
        ] {
            let how = call.path.clone();
            let answer = call.send(&server).await;
            assert_eq!(
                (answer.status, told(&answer, algorithm)),
                (200, whole),
                "{how}: {}",
                answer.text()
            );
            let answer = head(&server, how.split('?').next().unwrap()).await;
            assert_eq!(told(&answer, algorithm), whole, "{how}");
        }
        let wrong = sum(algorithm, b"hallo");
        let refused = put(&path("wrong")).header(header, &*wrong).send(&server).await;
        refused.expect(400, "BadDigest");
        let refused = put(&path("wrong")).header(header, "AAA=").send(&server).await;
        refused.expect(400, "InvalidRequest");

        let list = server.get(&format!("/bucket?list-type=2&prefix={name}%2F")).await;
        assert_eq!(list.elements("ChecksumAlgorithm"), [name; 3]);
        assert_eq!(list.elements("ChecksumType"), ["FULL_OBJECT"; 3]);
        let copy = Call::new("PUT", &path("copy"))
            .header("x-amz-copy-source", "bucket/CRC32/header")
            .header("x-amz-checksum-algorithm", name);
        let copy = copy.send(&server).await;
        assert_eq!(
            copy.element(algorithm.element()).as_deref(),
            Some(&*value),
            "{}",
            copy.text()
        );
        assert_eq!(told(&head(&server, &path("copy")).await, algorithm), whole);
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
        let begin = Call::new("POST", &format!("{path}?uploads"))
            .header("x-amz-checksum-algorithm", algorithm.name())
            .header("x-amz-checksum-type", kind.name());
        let begun = begin.send(&server).await;
        if !algorithm.offers(kind) {
            begun.expect(400, "InvalidRequest");
            continue;
        }
        assert_eq!(begun.header("x-amz-checksum-algorithm"), Some(algorithm.name()));
        let id = begun.element("UploadId").unwrap();
        let (element, value) = (algorithm.element(), sum(algorithm, b"part"));
        let part = Call::new("PUT", &format!("{path}?partNumber=1&uploadId={id}"))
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
        let complete = |sum: &str| {
            let document = format!(
                "<CompleteMultipartUpload><Part><ETag>{etag}</ETag><{element}>{sum}</{element}><PartNumber>1</PartNumber>\
                 </Part></CompleteMultipartUpload>"
            );
            Call::new("POST", &format!("{path}?uploadId={id}")).body(document)
        };
        let refused = complete(&sum(algorithm, b"other")).send(&server).await;
        refused.expect(400, "InvalidPart");
        let whole = match kind {
            ChecksumKind::FullObject => value.clone(),
            ChecksumKind::Composite => {
                format!("{}-1", sum(algorithm, &Checksum::of(algorithm, b"part").to_bytes()))
            }
        };
        let made = complete(&value).header(algorithm.header(), &*whole).send(&server).await;
        assert_eq!(made.element(element).as_deref(), Some(&*whole), "{}", made.text());
        assert_eq!(made.element("ChecksumType").as_deref(), Some(kind.name()));
        let seen = head(&server, &path).await;
        assert_eq!(told(&seen, algorithm), (Some(&*whole), Some(kind.name())));
        // Who reads a part can verify it by itself.
        let seen = head(&server, &format!("{path}?partNumber=1")).await;
        assert_eq!(told(&seen, algorithm), (Some(&*value), Some(kind.name())));
    }
}
