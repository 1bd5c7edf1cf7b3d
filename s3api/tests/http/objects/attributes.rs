//! `GetObjectAttributes` on single-part and multipart objects.

use trellis_s3api::checksum::{Algorithm, Checksum};

use crate::common::{Request, Response, Server};

const PART_BYTES: usize = 5 << 20;

async fn attributes(server: &Server, path: &str, requested: &str, extra_headers: &[(&str, &str)]) -> Response {
    let mut request = Request::new("GET", &format!("{path}?attributes")).header("x-amz-object-attributes", requested);
    for (name, value) in extra_headers {
        request = request.header(name, *value);
    }
    request.send(server).await
}

fn checksum(body: &[u8]) -> String {
    Checksum::of(Algorithm::Sha256, body).to_base64()
}

#[tokio::test]
async fn single_part_object_returns_the_requested_attributes() {
    let server = Server::start().await;
    let put = Request::new("PUT", "/bucket/key").body("hello");
    let put = put.header("x-amz-checksum-sha256", checksum(b"hello"));
    put.header("x-amz-storage-class", "STANDARD_IA").send(&server).await.expect(200, "");

    let all = attributes(&server, "/bucket/key", "ETag,Checksum, ObjectParts,StorageClass,ObjectSize", &[]).await;
    let actual = ["ETag", "ChecksumSHA256", "ChecksumType", "StorageClass", "ObjectSize"].map(|name| all.element(name));
    let expected = ["5d41402abc4b2a76b9719d911017c592", &checksum(b"hello"), "FULL_OBJECT", "STANDARD_IA", "5"];
    assert_eq!(actual, expected.map(|text| Some(text.to_owned())), "{}", all.text());
    assert!(all.header("last-modified").is_some() && all.element("ObjectParts").is_none());

    let size = attributes(&server, "/bucket/key", "ObjectSize", &[]).await;
    assert!(size.element("ObjectSize").is_some() && size.element("ETag").is_none(), "{}", size.text());
    attributes(&server, "/bucket/key", "Size", &[]).await.expect(400, "InvalidArgument");
    server.get("/bucket/key?attributes").await.expect(400, "InvalidRequest");
    attributes(&server, "/bucket/none", "ETag", &[]).await.expect(404, "NoSuchKey");
}

#[tokio::test]
async fn multipart_object_returns_its_parts_and_checksums_in_pages() {
    let server = Server::start().await;
    let path = "/bucket/parts";
    let initiate = Request::new("POST", &format!("{path}?uploads")).header("x-amz-checksum-algorithm", "SHA256");
    let upload = initiate.send(&server).await.element("UploadId").unwrap();
    let bodies = [vec![1; PART_BYTES], vec![2; PART_BYTES], vec![3; 7]];
    let mut parts = String::new();
    for (number, body) in [2, 5, 9].into_iter().zip(&bodies) {
        let put = Request::new("PUT", &format!("{path}?partNumber={number}&uploadId={upload}")).body(body.clone());
        let response = put.header("x-amz-checksum-sha256", checksum(body)).send(&server).await;
        parts.push_str(&format!(
            "<Part><PartNumber>{number}</PartNumber><ETag>{}</ETag><ChecksumSHA256>{}</ChecksumSHA256></Part>",
            response.header("etag").unwrap(),
            checksum(body)
        ));
    }
    let document = format!("<CompleteMultipartUpload>{parts}</CompleteMultipartUpload>");
    server.post(&format!("{path}?uploadId={upload}"), document).await.expect(200, "");

    let all = attributes(&server, path, "ObjectParts,Checksum", &[]).await;
    assert_eq!(all.element("PartsCount").unwrap(), "3");
    assert_eq!(all.elements("PartNumber"), ["1", "2", "3"]);
    assert_eq!(all.elements("Size")[2], "7");
    assert_eq!(all.element("IsTruncated").unwrap(), "false");
    assert_eq!(all.element("ChecksumType").unwrap(), "COMPOSITE");
    let checksums = all.elements("ChecksumSHA256");
    assert_eq!(checksums.len(), 4, "{}", all.text());
    assert!(checksums.contains(&checksum(&bodies[2])) && checksums.iter().all(|checksum| !checksum.contains('-')));

    let third = server.get(&format!("{path}?partNumber=3")).await;
    assert_eq!(third.body, bodies[2], "parts are read by the same numbers");

    let limit = ("x-amz-max-parts", "1");
    let page = attributes(&server, path, "ObjectParts", &[limit, ("x-amz-part-number-marker", "1")]).await;
    assert_eq!(page.elements("PartNumber"), ["2"]);
    assert_eq!(
        (page.element("IsTruncated").unwrap(), page.element("NextPartNumberMarker").unwrap()),
        ("true".into(), "2".into())
    );
    let invalid = attributes(&server, path, "ObjectParts", &[("x-amz-max-parts", "x")]).await;
    invalid.expect(400, "InvalidArgument");
}
