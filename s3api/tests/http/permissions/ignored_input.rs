//! A parameter or header that an operation ignores never changes the decision of a policy.

use proptest::sample::{select, subsequence};
use proptest::strategy::{Strategy as _, ValueTree as _};
use proptest::test_runner::TestRunner;
use serde_json::{Value, json};
use trellis_s3api::front::{Operation, Scope, Support, TABLE};

use super::condition_keys::{server_for, set_policy, statement};
use super::policies::{by_guest, xml};
use crate::common::{Request, Server};

/// A condition key, the parameter (`?name`) or header that it comes from, and a value.
type Input = (&'static str, &'static str, &'static str);

#[rustfmt::skip] // One line for each input.
const INPUTS: &[Input] = &[
    ("s3:prefix", "?prefix", "a"),
    ("s3:delimiter", "?delimiter", "a"),
    ("s3:max-keys", "?max-keys", "5"),
    ("s3:if-match", "if-match", "*"),
    ("s3:if-none-match", "if-none-match", "*"),
    ("s3:RequestObjectTag/size", "x-amz-tagging", "size=1"),
    ("s3:x-amz-acl", "x-amz-acl", "private"),
    ("s3:x-amz-acl", "?x-amz-acl", "private"),
    ("s3:x-amz-copy-source", "x-amz-copy-source", "bucket/other"),
    ("s3:x-amz-grant-full-control", "x-amz-grant-full-control", "id=GUEST"),
    ("s3:x-amz-grant-read", "x-amz-grant-read", "id=GUEST"),
    ("s3:x-amz-grant-read-acp", "x-amz-grant-read-acp", "id=GUEST"),
    ("s3:x-amz-grant-write-acp", "x-amz-grant-write-acp", "id=GUEST"),
    ("s3:x-amz-metadata-directive", "x-amz-metadata-directive", "COPY"),
    ("s3:x-amz-object-ownership", "x-amz-object-ownership", "ObjectWriter"),
    ("s3:x-amz-server-side-encryption", "x-amz-server-side-encryption", "AES256"),
    ("s3:x-amz-server-side-encryption-aws-kms-key-id", "x-amz-server-side-encryption-aws-kms-key-id", "a"),
    ("s3:x-amz-server-side-encryption-customer-algorithm", "x-amz-server-side-encryption-customer-algorithm", "AES256"),
    ("s3:x-amz-storage-class", "x-amz-storage-class", "STANDARD"),
    ("s3:x-amz-website-redirect-location", "x-amz-website-redirect-location", "a"),
];

/// The operations on a bucket or its objects. Forms carry their input in the body.
fn operations() -> Vec<&'static Operation> {
    let is_served = |row: &&Operation| row.support != Support::Refused && row.scope != Scope::Service;
    TABLE.iter().filter(is_served).filter(|row| row.name != "PostObject").collect()
}

fn ignored_by(operation: &Operation) -> Vec<Input> {
    let is_ignored = |(_, name, _): &Input| match name.trim_start_matches('?') {
        "if-match" | "if-none-match" => {
            !["PutObject", "CopyObject", "CompleteMultipartUpload", "DeleteObject"].contains(&operation.name)
        }
        // This header would select another operation.
        "x-amz-copy-source" if ["PutObject", "UploadPart"].contains(&operation.name) => false,
        name => !operation.parameters.contains(&name) && !operation.headers.concat().contains(&name),
    };
    INPUTS.iter().copied().filter(is_ignored).collect()
}

fn condition(operator: &str, (key, _, value): Input) -> Value {
    json!({operator: {key: value.trim_start_matches("size=")}})
}

/// Whether the guest is authorised; `None` if the request is rejected as invalid or not implemented.
async fn decision(server: &Server, operation: &Operation, inputs: &[Input]) -> Option<bool> {
    let mut request = Request::new(operation.method, "");
    let mut query = Vec::new();
    for selector in operation.selectors {
        match *selector {
            "@x-amz-copy-source" => request = request.header("x-amz-copy-source", "bucket/key"),
            "uploadId" | "partNumber" | "id" | "annotationName" => query.push(format!("{selector}=1")),
            selector => query.push(selector.to_owned()),
        }
    }
    for (_, name, value) in inputs {
        match name.strip_prefix('?') {
            Some(name) => query.push(format!("{name}={value}")),
            None => request = request.header(name, *value),
        }
    }
    match operation.name {
        "DeleteObjects" => request = request.body(xml("Delete", "<Object><Key>key</Key></Object>")),
        "PutObjectTagging" => request = request.body(xml("Tagging", "<TagSet></TagSet>")),
        "GetObjectAttributes" => request = request.header("x-amz-object-attributes", "ETag"),
        _ => {}
    }
    let object = if operation.scope == Scope::Object { "/key" } else { "" };
    request.path = format!("/bucket{object}?{}", query.join("&"));
    let response = by_guest(request).send(server).await;
    let is_denied = response.status == 403 || response.text().contains("<Code>AccessDenied</Code>");
    assert!(!response.text().contains("SignatureDoesNotMatch"));
    (![400, 501].contains(&response.status)).then_some(!is_denied)
}

#[tokio::test]
async fn ignored_input_satisfies_no_allow() {
    let server = server_for("Allow").await;
    let allow = |input: &Input| statement("Allow", condition("StringEquals", *input));
    let mut source = statement("Allow", json!({}));
    (source["Action"], source["Resource"]) = (json!("s3:GetObject*"), json!("arn:aws:s3:::bucket/key"));
    let copies = |operation: &Operation| operation.selectors.contains(&"@x-amz-copy-source");
    // `CreateBucket` is skipped, because it reveals to an access key that may write that the bucket exists, whatever
    // the policy's conditions.
    for operation in operations().into_iter().filter(|row| row.name != "CreateBucket") {
        let source = copies(operation).then(|| source.clone());
        set_policy(&server, INPUTS.iter().map(allow).chain(source).collect()).await;
        assert_eq!(decision(&server, operation, &[]).await, Some(false), "{}", operation.name);
        for input in ignored_by(operation) {
            let is_authorised = decision(&server, operation, &[input]).await;
            assert_ne!(is_authorised, Some(true), "{} with {input:?}", operation.name);
        }
    }
}

#[tokio::test]
async fn ignored_input_never_changes_a_decision() {
    let cases = select(operations()).prop_flat_map(|operation| {
        let operator = select(vec!["StringEquals", "StringNotEquals", "StringLikeIfExists"]);
        let inputs = subsequence(ignored_by(operation), 1..=3);
        (inputs, select(vec!["Allow", "Deny"]), operator).prop_map(move |case| (operation, case))
    });
    let mut runner = TestRunner::deterministic();
    let mut compared = 0;
    for _ in 0..300 {
        let (operation, (inputs, effect, operator)) = cases.new_tree(&mut runner).unwrap().current();
        let mut decisions = Vec::new();
        for sent in [&[], inputs.as_slice()] {
            let server = server_for(effect).await;
            let statements = inputs.iter().map(|input| statement(effect, condition(operator, *input)));
            set_policy(&server, statements.collect()).await;
            decisions.extend(decision(&server, operation, sent).await);
        }
        if let [without, with] = decisions[..] {
            assert_eq!(without, with, "{} with {inputs:?}: {effect} {operator}", operation.name);
            compared += 1;
        }
    }
    assert!(compared > 200, "only {compared} requests were valid");
}
