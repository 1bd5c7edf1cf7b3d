//! A bucket owner cannot use the keys that it creates, its *child keys*, to reach beyond its bucket or its own limits.

use serde_json::{Value, json};

use super::Node;
use super::client::Caller;

fn list_entry(node: &Node, key: &Caller) -> Value {
    let keys = node.json("key list");
    let found = keys.as_array().unwrap().iter().find(|entry| entry["id"] == key.id());
    found.cloned().unwrap_or_default()
}

#[test]
fn owner_can_delete_only_keys_created_for_its_bucket() {
    let node = Node::start();
    let foreign = node.key("anna --no-buckets");
    let child = node.bucket_key(&node.owner, "app");
    node.run("bucket allow photos --key anna --read");
    let delete = |caller: &Caller, key: &Caller| {
        let request = format!("DELETE /v1/buckets/photos/keys/{}", key.id());
        node.admin.send(caller, &request, "").status
    };
    assert_eq!(delete(&node.owner, &foreign), 409);
    assert_eq!(delete(&node.token("buckets"), &foreign), 409);
    assert_eq!(list_entry(&node, &foreign)["name"], "anna");

    node.run("bucket deny photos --key app");
    assert_eq!(delete(&node.owner, &child), 200, "it needs no permission to be deleted");
    assert_eq!(delete(&node.token("all"), &foreign), 200);
    assert_eq!([list_entry(&node, &foreign), list_entry(&node, &child)], [Value::Null, Value::Null]);
}

#[test]
fn only_operators_create_keys_with_global_names() {
    let node = Node::start();
    let operator = node.key("operator --operator");
    let child = node.bucket_key(&node.owner, "backups");
    let from_token = node.bucket_key(&node.token("buckets"), "deploy");
    let from_operator = node.bucket_key(&operator, "gallery");
    let provenance = |key: &Caller| {
        let key = list_entry(&node, key);
        json!([key["created_by"], key["bucket"], key["qualified_name"], key["parent"]])
    };
    let owner = node.owner.id();
    assert_eq!(provenance(&child), json!([owner, "photos", "photos/backups", owner]));
    assert_eq!(provenance(&from_token), json!(["token buckets", "photos", "photos/deploy", null]));
    assert_eq!(provenance(&from_operator), json!([operator.id(), "photos", null, null]));

    let file = "[[key]]\nname = \"backups\"\noperator = true\n[[key]]\nname = \"deploy\"\noperator = true\n";
    assert_eq!(node.json(&node.apply_command(file))["new_keys"], json!(["backups", "deploy"]));
    for key in [&child, &from_token] {
        assert_eq!(node.admin.send(key, "GET /v1/keys", "").status, 403);
    }
    assert_ne!(node.json("key expire backups --never")["id"], child.id());
    assert_eq!(node.json("key expire photos/backups --never")["id"], child.id());
}

fn policy(bucket: &str, principal: &str) -> String {
    let resource = format!("arn:aws:s3:::{bucket}");
    let statement = json!({ "Effect": "Allow", "Principal": { "AWS": principal }, "Action": "s3:ListBucket", "Resource": resource });
    json!({ "Version": "2012-10-17", "Statement": [statement] }).to_string()
}

#[test]
fn child_is_confined_to_its_bucket_until_it_is_detached() {
    let node = Node::start();
    let other = node.key("other");
    let child = node.bucket_key(&node.owner, "app");
    node.run("bucket create others --owner other");
    for command in [
        "key allow photos/app --operator",
        "key allow photos/app --create-buckets",
        "key limit photos/app --requests none",
        "bucket allow others --key photos/app --read",
        "bucket allow photos --key app --owner",
        "bucket create third --owner photos/app",
    ] {
        let error = node.error(command);
        assert!(error.contains("trellis key detach"), "{command}: {error}");
    }
    let put_policy = |principal: &str| node.s3.send(&other, "PUT /others?policy", &policy("others", principal)).status;
    assert_eq!(put_policy("app"), 400, "the name exists only in the namespace of photos");
    node.as_owner("PUT /photos?policy", &[], &policy("photos", "app"));
    assert_eq!(put_policy(child.id()), 204);
    assert_eq!(node.s3.send(&child, "GET /others", "").status, 403);

    node.run("key detach photos/app");
    assert_eq!(node.s3.send(&child, "GET /others", "").status, 200);
    node.run("key allow app --create-buckets");
}

#[test]
fn child_uses_the_rate_limit_of_its_parent() {
    let node = Node::start();
    let child = node.bucket_key(&node.owner, "app");
    node.run("key limit owner --bytes 1B");
    assert_eq!(list_entry(&node, &child)["rate"], json!({ "bytes": 1 }));
    // This upload uses up the limit for hours.
    node.as_owner("PUT /photos/object", &[], &"x".repeat(10_000));
    assert_eq!(node.s3.send(&child, "HEAD /photos/object", "").status, 503);
}

#[test]
fn policy_conditions_match_global_names_and_names_of_the_same_bucket() {
    let node = Node::start();
    let other = node.key("other");
    let global = node.key("anna");
    let namespaced = node.bucket_key(&node.token("buckets"), "anna");
    node.run("bucket create others --owner other");
    let for_anna = |effect: &str, bucket: &str| {
        let statement = json!({
            "Effect": effect, "Principal": "*", "Action": "s3:ListBucket", "Resource": format!("arn:aws:s3:::{bucket}"),
            "Condition": { "StringEquals": { "aws:username": "anna" } },
        });
        json!({ "Version": "2012-10-17", "Statement": [statement] }).to_string()
    };
    assert_eq!(node.s3.send(&other, "PUT /others?policy", &for_anna("Allow", "others")).status, 204);
    assert_eq!(node.s3.send(&global, "GET /others", "").status, 200);
    assert_eq!(node.s3.send(&namespaced, "GET /others", "").status, 403);

    assert_eq!(node.s3.send(&namespaced, "GET /photos", "").status, 200);
    node.as_owner("PUT /photos?policy", &[], &for_anna("Deny", "photos"));
    assert_eq!(node.s3.send(&namespaced, "GET /photos", "").status, 403);
}
