//! `trellis mirror` between two buckets of a node, and the modification times that operators can import.

use std::process::Output;

use serde_json::Value;

use super::Node;
use super::client::Caller;
use crate::support::trellis;

const TIME: &str = "x-amz-trellis-last-modified";
/// 2020-01-01T00:00:00.123Z.
const PAST_MS: &str = "1577836800123";

/// Runs `trellis mirror` with a profile `owner` for the node.
fn mirror(node: &Node, arguments: &str) -> Output {
    let Caller::Key { id, secret } = &node.owner else {
        panic!("the owner is not an access key");
    };
    let home = node.home.path();
    let url = |file: &str| std::fs::read_to_string(home.join(file)).unwrap().trim().to_owned();
    let s3 = url("endpoints.txt");
    let k2v = url("k2v-endpoints.txt");
    let config = format!(
        "[profile owner]\nendpoint_url = {s3}\nk2v_endpoint_url = {k2v}\n\
         aws_access_key_id = {id}\naws_secret_access_key = {secret}\n"
    );
    std::fs::write(home.join("aws-config"), config).unwrap();
    let mut command = trellis(&["mirror"]);
    command.args(arguments.split(' ')).env("XDG_STATE_HOME", home).env("AWS_CONFIG_FILE", home.join("aws-config"));
    command.env("AWS_SHARED_CREDENTIALS_FILE", home.join("missing")).output().unwrap()
}

/// The text of each element with this name.
fn elements<'a>(document: &'a str, name: &str) -> Vec<&'a str> {
    let start = format!("<{name}>");
    let end = format!("</{name}>");
    let texts = document.split(&start).skip(1);
    texts.map(|text| text.split(&end).next().unwrap()).collect()
}

/// Uploads one part.
fn upload(node: &Node, path: &str, headers: &[(&str, &str)]) {
    let created = node.as_owner(&format!("POST {path}?uploads"), headers, "");
    let id = elements(&created, "UploadId")[0];
    let part = node.s3.send(&node.owner, &format!("PUT {path}?partNumber=1&uploadId={id}"), "part");
    let etag = part.header("etag").unwrap();
    let parts = format!(
        "<CompleteMultipartUpload><Part><PartNumber>1</PartNumber><ETag>{etag}</ETag></Part></CompleteMultipartUpload>"
    );
    node.as_owner(&format!("POST {path}?uploadId={id}"), &[], &parts);
}

#[test]
fn change_token_is_listed_on_request_and_follows_every_attribute() {
    let node = Node::start();
    node.as_owner("PUT /locked", &[("x-amz-bucket-object-lock-enabled", "true")], "");
    let changes = [
        ("PUT", "tagging", "<Tagging><TagSet><Tag><Key>a</Key><Value>b</Value></Tag></TagSet></Tagging>"),
        ("PUT", "acl", ""),
        ("PUT", "annotation&annotationName=label", "cat"),
        ("PUT", "annotation&annotationName=label", "dog"),
        ("DELETE", "annotation&annotationName=label", ""),
        ("PUT", "legal-hold", "<LegalHold><Status>ON</Status></LegalHold>"),
    ];
    for (bucket, changes) in [("photos", &changes[..5]), ("locked", &changes[..])] {
        let tokens = |headers: &[(&str, &str)]| -> Vec<String> {
            let listing = node.as_owner(&format!("GET /{bucket}?prefix=token&versions"), headers, "");
            elements(&listing, "ChangeToken").into_iter().map(str::to_owned).collect()
        };
        node.allow_public_acls(bucket);
        for key in ["token-a", "token-b"] {
            node.as_owner(&format!("PUT /{bucket}/{key}"), &[], "text");
        }
        assert!(tokens(&[]).is_empty());
        for (method, query, body) in changes {
            let inspect = [("x-trellis-inspect", "true")];
            let before = tokens(&inspect);
            let acl = (*query == "acl").then_some(("x-amz-acl", "public-read"));
            node.as_owner(&format!("{method} /{bucket}/token-a?{query}"), acl.as_slice(), body);
            let after = tokens(&inspect);
            assert!(before[0] != after[0] && before[1] == after[1], "{bucket}: {method} {query}");
        }
    }
}

#[test]
fn inspected_alias_reveals_the_name_of_its_bucket() {
    let node = Node::start();
    node.run("bucket alias photos pictures");
    for (headers, name) in [(&[("x-trellis-inspect", "true")][..], Some("photos")), (&[], None)] {
        let response = node.s3.send_with(&node.owner, "HEAD /pictures", headers, "");
        assert_eq!(response.header("x-trellis-bucket-name"), name);
    }
}

#[test]
fn rerun_compares_only_the_versions_that_have_changed() {
    for is_versioned in [false, true] {
        let node = Node::start();
        node.run("key allow owner --create-buckets");
        if is_versioned {
            node.run("bucket versioning photos enable");
        }
        for key in ["same", "tagged", "tagged-in-copy"] {
            node.as_owner(&format!("PUT /photos/{key}"), &[], "text");
        }
        let run = |options: &str| -> Value {
            let arguments = format!("owner/photos owner/copy --json --accept-loss modification-times{options}");
            serde_json::from_slice(&mirror(&node, &arguments).stdout).unwrap()
        };
        assert_eq!(run("")["counts"]["versions"], 3);

        // From now on, any request for this object makes the run fail.
        let policy = r#"{"Statement": [{"Effect": "Deny", "Principal": "*", "Action": "s3:Get*", "Resource": "arn:aws:s3:::photos/same"}]}"#;
        node.as_owner("PUT /photos?policy", &[], policy);
        let tags = "<Tagging><TagSet><Tag><Key>a</Key><Value>b</Value></Tag></TagSet></Tagging>";
        node.as_owner("PUT /photos/tagged?tagging", &[], tags);
        let report = run("");
        assert!(report["complete"] == true && report["counts"]["updated"] == 1, "{report:#}");
        let copied_tags = node.as_owner("GET /copy/tagged?tagging", &[], "");
        assert_eq!(elements(&copied_tags, "Value"), ["b"]);

        node.as_owner("PUT /copy/tagged-in-copy?tagging", &[], tags);
        for _ in 0..2 {
            let report = run("");
            assert!(report["failure_count"] == 0 && report["counts"]["unchanged"] == 3, "{report:#}");
        }
        assert_eq!(run(" --verify")["failure_count"], 1);
    }
}

#[test]
fn delete_removes_an_annotation_that_a_plain_rerun_has_kept() {
    let node = Node::start();
    node.run("key allow owner --operator");
    let annotation = "a?annotation&annotationName=label";
    node.as_owner("PUT /photos/a", &[], "text");
    node.as_owner(&format!("PUT /photos/{annotation}"), &[], "cat");
    let status_after = |options: &str| {
        let output = mirror(&node, &format!("owner/photos owner/copy{options}"));
        assert!(output.status.success(), "{output:?}");
        node.s3.send(&node.owner, &format!("GET /copy/{annotation}"), "").status
    };
    assert_eq!(status_after(""), 200);
    node.as_owner(&format!("DELETE /photos/{annotation}"), &[], "");
    assert_eq!(status_after(""), 200);
    assert_eq!(status_after(" --delete"), 404);
}

#[test]
fn mirror_keeps_times_only_for_an_operator_and_reports_losses_in_its_exit_code() {
    let node = Node::start();
    node.run("bucket versioning photos enable");
    node.as_owner("PUT /photos/a", &[], "one");
    node.as_owner("PUT /photos/a", &[("x-amz-server-side-encryption", "aws:kms")], "two");
    upload(&node, "/photos/a", &[]);
    node.run("bucket create first --owner owner");
    node.run("bucket create second --owner owner");

    let output = mirror(&node, "owner/photos owner/first");
    let text = String::from_utf8(output.stdout).unwrap();
    assert_eq!(output.status.code(), Some(3), "{text}");
    assert!(text.contains("3 versions copied") && text.ends_with("--accept-loss modification-times\n"), "{text}");
    let output = mirror(&node, "owner/photos owner/first --accept-loss modification-times --quick");
    let text = String::from_utf8(output.stdout).unwrap();
    let conclusion = "Apart from the accepted losses, the mirror is complete, except that --quick has not compared";
    assert!(output.status.success() && text.contains(conclusion), "{text}");

    node.run("key allow owner --operator");
    for copied in [3, 0] {
        let report: Value =
            serde_json::from_slice(&mirror(&node, "owner/photos owner/second --verify --json").stdout).unwrap();
        assert!(report["complete"] == true && report["counts"]["versions"] == copied, "{report:#}");
    }
    let [original, copy] =
        ["photos", "second"].map(|bucket| node.as_owner(&format!("GET /{bucket}?versions"), &[], ""));
    assert_eq!(elements(&copy, "LastModified"), elements(&original, "LastModified"));

    for (arguments, code) in
        [("owner owner/first", 2), ("owner/photos owner", 1), ("other owner", 1), ("owner/a/b owner", 2)]
    {
        assert_eq!(mirror(&node, arguments).status.code(), Some(code), "{arguments}");
    }
}

#[test]
fn imported_time_weakens_neither_locks_nor_the_order_of_versions_nor_a_restore() {
    let node = Node::start();
    let import = |key: &str, time: &str, body: &str| {
        node.s3.send_with(&node.owner, &format!("PUT /photos/{key}"), &[(TIME, time)], body)
    };
    assert_eq!(import("a", PAST_MS, "").status, 403);
    node.run("key allow owner --operator");
    node.run("bucket lock photos --mode compliance --days 1 --yes");
    assert_eq!([import("a", "yesterday", "").status, import("a", "99999999999999", "").status], [400, 503]);

    // The default retention starts at the write, and a copy does not inherit the time.
    let response = import("a", PAST_MS, "old");
    assert_eq!(response.header(TIME), Some(PAST_MS));
    let delete = format!("DELETE /photos/a?versionId={}", response.header("x-amz-version-id").unwrap());
    assert_eq!(node.s3.send(&node.owner, &delete, "").status, 403);
    upload(&node, "/photos/parts", &[(TIME, PAST_MS)]);
    for key in ["a", "parts"] {
        let original = node.s3.send(&node.owner, &format!("HEAD /photos/{key}"), "");
        assert_eq!(original.header("last-modified"), Some("Wed, 01 Jan 2020 00:00:00 GMT"));
        let copy = node.as_owner("PUT /photos/copy", &[("x-amz-copy-source", &format!("photos/{key}"))], "");
        assert!(!copy.contains("2020-01-01"), "{copy}");
    }

    // A version is never listed as older than the one below it, on any page.
    node.as_owner("DELETE /photos/parts", &[], "");
    assert_eq!(import("parts", "1000", "new").header(TIME), Some("1577836800124"));
    let page = node.as_owner("GET /photos?max-keys=1&prefix=parts&versions", &[], "");
    let marker = elements(&page, "NextVersionIdMarker")[0];
    let page = node.as_owner(&format!("GET /photos?key-marker=parts&version-id-marker={marker}&versions"), &[], "");
    assert_eq!(elements(&page, "LastModified"), ["2020-01-01T00:00:00.123Z"; 2]);

    // A restore undoes an import, although that claims to be older.
    let preview = node.json("bucket restore photos --to 0s --dry-run");
    import("a", "1577836900000", "backdated");
    node.run(&format!("bucket restore photos/a --to {} --yes", preview["to"].as_str().unwrap()));
    assert_eq!(node.as_owner("GET /photos/a", &[], ""), "old");
}
