//! Browser form uploads (`PostObject`).

use base64_simd::STANDARD;
use tokio::io::AsyncWriteExt as _;
use trellis_testkit::sign::sign_version_2;

use crate::common::{GUEST, KEY, NOW_COMPACT, Request, Response, SECRET, Server};
use crate::connections::addresses::send_to;

const FORM_CONTENT_TYPE: &str = "multipart/form-data; boundary=----WebKitFormBoundaryAbC";

/// A form with a file `notes.txt`, as a browser sends it.
pub(crate) fn form(fields: &[(&str, &str)], file: &[u8]) -> Request {
    let part = |(name, value): &(&str, &str)| {
        format!("------WebKitFormBoundaryAbC\r\nContent-Disposition: form-data; name=\"{name}\"\r\n\r\n{value}\r\n")
    };
    let start: String = fields.iter().map(part).collect();
    let head = "------WebKitFormBoundaryAbC\r\nContent-Disposition: form-data; name=\"file\"; filename=\"notes.txt\"\r\n\
                Content-Type: text/plain\r\n\r\n";
    let end = b"\r\n------WebKitFormBoundaryAbC--\r\n";
    let body = [start.as_bytes(), head.as_bytes(), file, end].concat();
    Request::new("POST", "/bucket").anonymous().unsigned("content-type", FORM_CONTENT_TYPE).body(body)
}

fn policy(conditions: &str) -> String {
    let json =
        format!("{{\"expiration\":\"2013-05-24T01:00:00Z\",\"conditions\":[{{\"bucket\":\"bucket\"}},{conditions}]}}");
    STANDARD.encode_to_string(json)
}

/// Posts a form with Signature Version 4. Its policy has `conditions`, and an exact match for every other field.
async fn post(server: &Server, fields: &[(&str, &str)], conditions: &str, file: &str) -> Response {
    signed_form(fields, conditions, file).send(server).await
}

pub(crate) fn signed_form(fields: &[(&str, &str)], conditions: &str, file: &str) -> Request {
    signed_by(KEY, fields, conditions, file)
}

fn signed_by(key: &str, fields: &[(&str, &str)], conditions: &str, file: &str) -> Request {
    signed_with(format!("{key}/20130524/us-east-1/s3/aws4_request"), fields, conditions, file)
}

fn signed_with(credential: String, fields: &[(&str, &str)], conditions: &str, file: &str) -> Request {
    let signing = [
        ("x-amz-algorithm", "AWS4-HMAC-SHA256"),
        ("x-amz-credential", credential.as_str()),
        ("X-Amz-Date", NOW_COMPACT),
    ];
    let fields = [fields, &signing].concat();
    let unconstrained = fields.iter().filter(|(name, _)| !conditions.contains(&format!("${name}\"")));
    let mut all_conditions: Vec<String> =
        unconstrained.map(|(name, value)| format!("[\"eq\",\"${name}\",\"{value}\"]")).collect();
    all_conditions.extend((!conditions.is_empty()).then(|| conditions.to_owned()));
    let policy = policy(&all_conditions.join(","));
    let signature = Request::new("POST", "/").signer().sign_text(&policy);
    form(&[&fields[..], &[("policy", &policy), ("x-amz-signature", &signature)]].concat(), file.as_bytes())
}

#[tokio::test]
async fn signed_form_stores_the_file_with_its_fields() {
    let server = Server::start().await;
    let fields = [
        ("key", "user/${filename}"),
        ("Content-Type", "text/x-notes"),
        ("Cache-Control", "max-age=7"),
        ("x-amz-meta-Colour", "gr\u{fc}n"),
        ("tagging", "<Tagging><TagSet><Tag><Key>a b</Key><Value/></Tag></TagSet></Tagging>"),
        ("x-amz-checksum-sha256", "LPJNul+wow4m6DsqxbninhsWHlwfp0JecwQzYpOLmCQ="),
    ];
    let response = post(&server, &fields, "[\"starts-with\",\"$key\",\"user/\"]", "hello").await;
    response.expect(204, "");
    let address = format!("http://{}/bucket/user/notes.txt", server.address);
    assert_eq!(response.header("location"), Some(address.as_str()));
    assert_eq!(response.header("etag"), Some("\"5d41402abc4b2a76b9719d911017c592\""));
    let stored = server.get("/bucket/user/notes.txt").await;
    assert_eq!(stored.text(), "hello");
    assert_eq!(stored.header("content-type"), Some("text/x-notes"));
    assert_eq!(stored.header("cache-control"), Some("max-age=7"));
    assert_eq!(stored.header("x-amz-meta-colour"), Some("gr\u{fc}n"));
    let tags = server.get("/bucket/user/notes.txt?tagging").await;
    assert_eq!(tags.elements("Key"), ["a b"]);

    let wrong_checksum = [("key", "a"), ("x-amz-checksum-sha256", "AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA=")];
    post(&server, &wrong_checksum, "", "hello").await.expect(400, "BadDigest");
    let size = "[\"content-length-range\",5,10]";
    let large = post(&server, &[("key", "a")], size, "hello world").await;
    large.expect(400, "EntityTooLarge");
    assert_eq!(large.element("ProposedSize").as_deref(), Some("11"));
    post(&server, &[("key", "a")], size, "hi").await.expect(400, "EntityTooSmall");
    server.get("/bucket/a").await.expect(404, "NoSuchKey");
    post(&server, &[("key", "a")], size, "0123456789").await.expect(204, "");
}

#[tokio::test]
async fn success_action_fields_select_the_response() {
    let server = Server::start().await;
    let status = |status| [("key", "a&b"), ("success_action_status", status)];
    let created = post(&server, &status("201"), "", "hello").await;
    created.expect(201, "");
    assert_eq!(created.element("Key").as_deref(), Some("a&amp;b"));
    assert_eq!(created.element("Bucket").as_deref(), Some("bucket"));
    assert_eq!(created.element("Location").as_deref(), created.header("location"));
    let ok = post(&server, &status("200"), "", "hello").await;
    assert_eq!((ok.status, ok.text().as_str()), (200, ""));
    post(&server, &status("404"), "", "hello").await.expect(204, "");

    let etag = "%225d41402abc4b2a76b9719d911017c592%22";
    for (field, page, location) in [
        ("success_action_redirect", "https://a.example/done", "https://a.example/done?"),
        ("redirect", "http://a.example/?x=1#top", "http://a.example/?x=1&"),
    ] {
        let response = post(&server, &[("key", "a&b"), (field, page)], "", "hello").await;
        assert_eq!((response.status, response.text().as_str()), (303, ""));
        let fragment = page.split_once('#').map_or(String::new(), |(_, fragment)| format!("#{fragment}"));
        let expected = format!("{location}bucket=bucket&key=a%26b&etag={etag}{fragment}");
        assert_eq!(response.header("location"), Some(expected.as_str()));
    }
    let relative = [("key", "a"), ("success_action_redirect", "/done")];
    post(&server, &relative, "", "hello").await.expect(204, "");
    // The `Location` header keeps the bucket in the host name.
    let request = signed_form(&[("key", "a")], "", "hello").with(|request| request.path = "/".to_owned());
    let request = request.unsigned("x-forwarded-proto", "https");
    let response = send_to("bucket.localhost:80", request, &server).await;
    assert_eq!(response.header("location"), Some("https://bucket.localhost:80/a"));
}

#[tokio::test]
async fn form_accepts_signature_version_2() {
    let server = Server::start().await;
    let policy = policy("[\"starts-with\",\"$key\",\"\"]");
    let signature = sign_version_2(SECRET, &policy);
    let fields = |signature| [("key", "a"), ("AWSAccessKeyId", KEY), ("signature", signature), ("pOLICy", &policy)];
    form(&fields(&signature), b"hello").send(&server).await.expect(204, "");
    form(&fields("AAAA"), b"hello").send(&server).await.expect(403, "SignatureDoesNotMatch");
    let response = form(&fields(&signature)[..2], b"hello").send(&server).await;
    response.expect(400, "InvalidArgument");
    assert_eq!(response.element("ArgumentName").as_deref(), Some("Signature"));
}

#[tokio::test]
async fn form_that_its_policy_does_not_allow_is_rejected() {
    let server = Server::start().await;
    let assert_rejected = async |request: Request, status, code: &str| request.send(&server).await.expect(status, code);
    assert_rejected(form(&[("key", "a")], b"hello"), 403, "AccessDenied").await;
    assert_rejected(form(&[], b"hello"), 400, "InvalidArgument").await;
    let valid = signed_form(&[("key", "a")], "", "hello");
    let body = String::from_utf8(valid.body.clone()).unwrap();
    let acl = "form-data; name=\"acl\"\r\n\r\nprivate\r\n------WebKitFormBoundaryAbC\r\nContent-Disposition: form-data; name=\"key\"";
    let body = body.replacen("form-data; name=\"key\"", acl, 1);
    assert_rejected(valid.clone().body(body), 403, "AccessDenied").await;
    assert_rejected(signed_form(&[("key", "a")], "[\"eq\",\"$key\",\"b\"]", "hello"), 403, "AccessDenied").await;
    assert_rejected(signed_form(&[("key", "a")], "[\"eq\"]", "hello"), 400, "InvalidPolicyDocument").await;
    let with_authorization =
        Request::new("POST", "/bucket").header("content-type", FORM_CONTENT_TYPE).body(valid.body.clone());
    assert_rejected(with_authorization, 400, "InvalidArgument").await;
    let without_content_type = valid.clone().with(|request| request.unsigned.clear());
    assert_rejected(without_content_type, 412, "PreconditionFailed").await;
    let truncated = valid.clone().with(|request| request.body.truncate(request.body.len() - 9));
    assert_rejected(truncated, 400, "IncompleteBody").await;
    // The policy does not cover request headers, so they must not affect the object.
    let with_headers = valid.unsigned("x-amz-meta-a", "b").unsigned("cache-control", "no-cache");
    with_headers.send(&server).await.expect(204, "");
    let stored = server.get("/bucket/a").await;
    assert_eq!((stored.header("x-amz-meta-a"), stored.header("cache-control")), (None, None));
    // A form has only the permissions of the key that signed it.
    let guest = signed_by(GUEST, &[("key", "b")], "", "hello");
    assert_rejected(guest, 403, "AccessDenied").await;
    let unknown_key = signed_by("NOBODY", &[("key", "b")], "", "hello");
    assert_rejected(unknown_key, 403, "InvalidAccessKeyId").await;
    server.get("/bucket/b").await.expect(404, "NoSuchKey");
}

#[tokio::test]
async fn filename_substitution_respects_the_form_size_limit() {
    let server = Server::start().await;
    let send = async |repetitions| {
        let form = signed_form(
            &[("key", "a"), ("x-amz-meta-a", &"${filename}".repeat(repetitions))],
            "[\"starts-with\",\"$x-amz-meta-a\",\"\"]",
            "hello",
        );
        let body = String::from_utf8(form.body.clone()).unwrap();
        let body = body.replace("notes.txt", &"n".repeat(1000));
        form.body(body).send(&server).await
    };
    send(1).await.expect(204, "");
    send(30).await.expect(400, "MaxPostPreDataLengthExceededError");
}

#[tokio::test]
async fn oversized_file_is_rejected_before_it_is_fully_received() {
    let server = Server::start().await;
    let request = signed_form(&[("key", "a")], "[\"content-length-range\",0,1000]", "#");
    let request = request.unsigned("content-length", "1000000000").unsigned("connection", "close");
    let bytes = request.bytes(&server.address.to_string());
    let start = bytes.iter().rposition(|byte| *byte == b'#').unwrap();
    let mut stream = server.connect().await;
    stream.write_all(&bytes[..start]).await.unwrap();
    // The client never sends the rest of the file.
    stream.write_all(&[b'x'; 5000]).await.unwrap();
    let mut response = vec![0; 5000];
    let read = tokio::io::AsyncReadExt::read(&mut stream, &mut response).await.unwrap();
    Response::parse(&response[..read]).expect(400, "EntityTooLarge");
}

#[tokio::test]
async fn the_credential_may_end_with_one_slash() {
    let server = Server::start().await;
    let form =
        |end| signed_with(format!("{KEY}/20130524/us-east-1/s3/aws4_request{end}"), &[("key", "a")], "", "hello");
    form("/").send(&server).await.expect(204, "");
    form("//").send(&server).await.expect(400, "InvalidArgument");
}

#[tokio::test]
async fn the_filename_variable_is_empty_if_no_file_was_selected() {
    let server = Server::start().await;
    let send = async |key, parameter| {
        let form = signed_form(&[("key", key)], "[\"starts-with\",\"$key\",\"\"]", "");
        let body = String::from_utf8(form.body.clone()).unwrap();
        form.body(body.replace("; filename=\"notes.txt\"", parameter)).send(&server).await
    };
    send("user/${filename}", "; filename=\"\"").await.expect(204, "");
    send("field/${filename}", "").await.expect(204, "");
    send("${filename}", "; filename=\"\"").await.expect(400, "InvalidArgument");
    assert_eq!(server.get("/bucket").await.elements("Key"), ["field/${filename}", "user/"]);
}
