//! Listings: markers, versions in unversioned buckets, and the format of names and times.

use crate::common::{Request, Response, Server};

const PAST: &str = "Sun, 06 Nov 1994 08:49:37 GMT";

/// A server whose bucket contains `keys`.
async fn start(keys: &[&str]) -> Server {
    let server = Server::start().await;
    for key in keys {
        server.put(&format!("/bucket/{key}"), "hello").await.expect(200, "");
    }
    server
}

fn prefixes(response: &Response) -> Vec<String> {
    let all = response.elements("CommonPrefixes");
    all.into_iter().map(|prefix| prefix.replace("<Prefix>", "")).collect()
}

/// According to the AWS documentation, `CommonPrefixes` is filtered out from results if it is not lexicographically
/// greater than the marker.
#[tokio::test]
async fn marker_within_a_common_prefix_skips_it() {
    let server = start(&["a", "d/1", "d/2", "e/1", "f"]).await;
    for key in ["a", "d/1", "d/2", "e/1", "f"] {
        server.post(&format!("/bucket/{key}?uploads"), "").await.expect(200, "");
    }
    for marker in ["d%2F", "d%2F1", "d%2F2", "d%2F9"] {
        for query in [
            format!("delimiter=%2F&marker={marker}"),
            format!("delimiter=%2F&list-type=2&start-after={marker}"),
            format!("delimiter=%2F&key-marker={marker}&versions"),
            format!("delimiter=%2F&key-marker={marker}&uploads"),
            format!("delimiter=%2F&key-marker={marker}&upload-id-marker=0&uploads"),
        ] {
            let page = server.get(&format!("/bucket?{query}")).await;
            assert_eq!(
                (page.elements("Key"), prefixes(&page)),
                (vec!["f".to_owned()], vec!["e/".to_owned()]),
                "{query}"
            );
        }
    }
    let page = server.get("/bucket?delimiter=%2F&marker=d").await;
    assert_eq!(prefixes(&page), ["d/", "e/"]);
}

#[tokio::test]
async fn unversioned_objects_are_listed_as_null_versions() {
    let server = start(&["a%20b", "d/1", "d/2", "e"]).await;
    let list = async |query: &str| server.get(&format!("/bucket?{query}")).await;
    let all = list("versions").await;
    all.expect(200, "");
    assert_eq!(all.elements("Key"), ["a b", "d/1", "d/2", "e"]);
    assert_eq!(all.elements("VersionId"), ["null"; 4]);
    assert_eq!(all.elements("IsLatest"), ["true"; 4]);
    assert_eq!(all.elements("StorageClass"), ["STANDARD"; 4]);
    assert_eq!(all.elements("Size"), ["5"; 4]);
    assert_eq!(all.elements("Owner").len(), 4);
    assert_eq!(all.elements("ChecksumAlgorithm"), ["CRC64NVME"; 4]);
    assert_eq!(list("prefix=d&versions").await.elements("Key"), ["d/1", "d/2"]);
    assert_eq!(list("encoding-type=url&prefix=a&versions").await.elements("Key"), ["a%20b"]);

    // Clients pass both markers of a page back unchanged.
    let mut keys = Vec::new();
    let mut markers = String::new();
    loop {
        let page = list(&format!("delimiter=%2F{markers}&max-keys=1&versions")).await;
        keys.extend(page.elements("Key"));
        keys.extend(prefixes(&page));
        let Some(key) = page.element("NextKeyMarker") else {
            assert_eq!(page.element("IsTruncated").as_deref(), Some("false"));
            break;
        };
        let version = page.element("NextVersionIdMarker");
        assert_eq!(version.as_deref(), (!key.ends_with('/')).then_some("null"));
        let version = version.map_or(String::new(), |version| format!("&version-id-marker={version}"));
        let key = key.replace(' ', "%20").replace('/', "%2F");
        markers = format!("&key-marker={key}{version}");
    }
    assert_eq!(keys, ["a b", "d/", "e"]);
    for invalid in ["version-id-marker=null&versions", "key-marker=a&version-id-marker=7&versions"] {
        list(invalid).await.expect(400, "InvalidArgument");
    }

    // A client that empties a bucket deletes by the listed version IDs.
    let delete = "<Delete><Object><Key>a b</Key><VersionId>null</VersionId></Object></Delete>";
    let deleted = server.post("/bucket?delete", delete).await;
    assert_eq!(deleted.elements("Key"), ["a b"]);
    server.delete("/bucket/d/1?versionId=null").await.expect(204, "");
    assert_eq!(server.get("/bucket/d/2?versionId=null").await.text(), "hello");
    assert_eq!(list("versions").await.elements("Key"), ["d/2", "e"]);
}

/// Some scripts match the raw XML text, and so depend on the order of the elements.
#[tokio::test]
async fn listing_elements_have_the_same_order_as_in_s3() {
    let server = start(&["key"]).await;
    let checksum = "<ChecksumAlgorithm>CRC64NVME</ChecksumAlgorithm><ChecksumType>FULL_OBJECT</ChecksumType>";
    let expected_after = format!("<ETag>\"5d41402abc4b2a76b9719d911017c592\"</ETag>{checksum}<Size>5</Size>");
    for (query, expected_before, has_owner) in [
        ("", "", true),
        ("list-type=2", "", false),
        ("fetch-owner=true&list-type=2", "", true),
        ("versions", "<VersionId>null</VersionId><IsLatest>true</IsLatest>", true),
    ] {
        let text = server.get(&format!("/bucket?{query}")).await.text();
        let (_, line) = text.split_once("<Key>key</Key>").unwrap();
        let (before, line) = line.split_once("<LastModified>").unwrap();
        let (_, line) = line.split_once("</LastModified>").unwrap();
        assert_eq!(before, expected_before);
        let rest = line.strip_prefix(&*expected_after).unwrap_or_else(|| panic!("{query}: {line}"));
        assert_eq!(rest.starts_with("<Owner>"), has_owner, "{query}: {rest}");
        assert!(rest.contains("<StorageClass>STANDARD</StorageClass></"), "{rest}");
    }
}

#[tokio::test]
async fn times_are_whole_seconds_except_in_listings_of_versions() {
    let server = start(&["key"]).await;
    let upload = server.post("/bucket/key?uploads", "").await.element("UploadId").unwrap();
    server.put(&format!("/bucket/key?partNumber=1&uploadId={upload}"), "part").await.expect(200, "");
    for (path, element) in [
        ("/", "CreationDate"),
        ("/bucket", "LastModified"),
        ("/bucket?list-type=2", "LastModified"),
        ("/bucket?uploads", "Initiated"),
        (&format!("/bucket/key?uploadId={upload}"), "LastModified"),
    ] {
        let time = server.get(path).await.element(element).unwrap();
        assert!(time.ends_with(".000Z"), "{path}: {time}");
    }
    let copy = Request::new("PUT", "/bucket/copy").header("x-amz-copy-source", "bucket/key");
    let time = copy.send(&server).await.element("LastModified").unwrap();
    assert!(time.ends_with(".000Z"), "{time}");
}

#[tokio::test]
async fn not_modified_response_includes_the_cache_headers() {
    let server = Server::start().await;
    let cache_headers = [("cache-control", "max-age=60"), ("expires", PAST)];
    let put = Request::new("PUT", "/bucket/key").header("content-type", "text/x");
    let put = cache_headers.iter().fold(put, |request, (name, value)| request.header(name, *value));
    let etag = put.send(&server).await.header("etag").unwrap().to_owned();
    let modified = server.head("/bucket/key").await.header("last-modified").unwrap().to_owned();
    for method in ["GET", "HEAD"] {
        let revalidate = |path: &str| Request::new(method, path).header("if-none-match", &*etag);
        let response = revalidate("/bucket/key").send(&server).await;
        assert_eq!(response.status, 304);
        for (name, value) in cache_headers.into_iter().chain([("etag", &*etag), ("last-modified", &*modified)]) {
            assert_eq!(response.header(name), Some(value), "{name}");
        }
        assert_eq!((response.header("content-type"), response.header("accept-ranges")), (None, None));
        let response = revalidate("/bucket/key?response-cache-control=no-cache").send(&server).await;
        assert_eq!(response.header("cache-control"), Some("no-cache"));
    }
}
