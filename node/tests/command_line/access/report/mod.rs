//! The report of effective access, and the warnings that are based on it.

mod properties;

use serde_json::{Value, json};
use trellis_identity::testing::Issuer;

use super::Node;
use super::sessions::policy;
use crate::support::{fails, trellis};

/// Nodes never contact it, because its keys are set from a file.
const ISSUER: &str = "https://id.invalid";

/// The standard error of a command that must succeed.
fn warnings(node: &Node, command: &str) -> String {
    let output = trellis(&node.arguments(command)).output().unwrap();
    assert!(output.status.success(), "{command}: {output:?}");
    String::from_utf8(output.stderr).unwrap()
}

/// Returns the warnings about the policy.
fn set_policy(node: &Node, name: &str, document: &str) -> String {
    warnings(node, &format!("policy set {name} {}", node.input_file("policy.json", document)))
}

fn add_provider(node: &Node, options: &str) -> Issuer {
    let issuer = Issuer::new(ISSUER);
    let keys = node.input_file("keys.json", &issuer.key_set().to_string());
    node.run(&format!("provider add sso --issuer {ISSUER} --audience trellis --keys-file {keys} {options}"));
    issuer
}

#[track_caller]
fn assert_contains(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "{part}: {text}");
    }
}

#[test]
fn commands_name_the_access_through_groups_and_roles_even_of_a_disabled_key() {
    let node = Node::start();
    node.key("laptop");
    set_policy(&node, "uploads", &policy("Allow", "s3:PutObject", "photos/${aws:username}/*"));
    node.run("group create family --policy uploads");
    node.run("group add family laptop");
    node.run("role create admins --trust-key laptop --operator");
    let summary = node.run("bucket allow photos --key admins --read");
    assert_contains(&summary, &["laptop (without a grant)"]);
    let writes = r#"write under laptop/: Statement 1 of the policy "uploads" of the group "family""#;
    let reads = "list, read as the role admins: the access key has a grant";
    assert_contains(&warnings(&node, "bucket deny photos --key laptop"), &[writes, reads, "operator access"]);
    assert!(!warnings(&node, "bucket deny photos --key laptop --write").contains(reads));

    node.run("key disable laptop");
    node.run("bucket deny photos --everyone --block-public-access");
    assert_contains(&node.run("key show laptop"), &[writes, reads, "assumes   admins"]);
    assert_contains(&node.run("bucket show photos"), &[writes, "laptop (inactive)", "cannot be public"]);

    // A Deny of everything leaves nothing to report.
    let denial = json!({ "Statement": { "Effect": "Deny", "Action": "*", "Resource": "*" } });
    set_policy(&node, "locked", &denial.to_string());
    node.run("policy attach locked --key laptop");
    assert_eq!(node.json("key show laptop")["permissions"], json!([]));
}

#[test]
fn deny_has_a_warning_only_if_it_cannot_match() {
    let node = Node::start();
    add_provider(&node, "--keep-claim team");
    let session = format!("{}:job", node.owner.id());
    for (operator, key, value, is_unmatchable) in [
        ("StringEquals", "jwt:team", "blue", false),
        ("StringNotEquals", "jwt:email", "a", false),
        ("StringEquals", "aws:username", "owner", false),
        ("StringEquals", "aws:username", "sso:anna", false),
        ("StringEquals", "aws:userid", &session, false),
        ("ArnLike", "aws:PrincipalArn", "arn:aws:iam::1:user/own*", false),
        ("ArnLike", "aws:PrincipalArn", "arn:aws:sts:::assumed-role/*", true),
        ("StringEquals", "aws:username", "anna", true),
        ("StringEquals", "aws:userid", "owner", true),
        ("StringEquals", "aws:groups", "staff", true),
        ("StringEquals", "jwt:email", "a", true),
    ] {
        let denial =
            json!({ "Effect": "Deny", "Action": "s3:*", "Resource": "*", "Condition": { operator: { key: value } } });
        let text = set_policy(&node, "locked", &json!({ "Statement": denial }).to_string());
        assert_eq!(text.contains("cannot match"), is_unmatchable, "{denial}: {text}");
    }
    node.run("role create job --trust-provider sso");
    assert_contains(&warnings(&node, "policy attach locked --key job"), &["--keep-claim email"]);

    let denial = json!({ "Effect": "Deny", "Principal": { "AWS": "job" }, "Action": "s3:*", "Resource": "*" });
    let set_bucket_policy = || node.as_owner("PUT /photos?policy", &[], &json!({ "Statement": denial }).to_string());
    set_bucket_policy();
    node.run("role delete job");
    node.run("role create job --trust-provider sso");
    assert_contains(&warnings(&node, "bucket show photos"), &["which was deleted"]);
    set_bucket_policy();
    assert_eq!(warnings(&node, "bucket show photos"), "");
}

#[test]
fn quota_warns_about_writers_that_create_buckets_and_is_shown_to_grantees() {
    let node = Node::start();
    let friend = node.key("friend --no-buckets");
    let quota = "bucket quota photos --bytes 5MB";
    let storage = || {
        let me: Value = serde_json::from_str(&node.admin.send(&friend, "GET /v1/me", "").body).unwrap();
        json!([me["storage"][0]["usage"]["bytes"], me["storage"][0]["quota"]["bytes"]])
    };
    node.as_owner("PUT /photos/a", &[], "abc");
    assert_contains(&warnings(&node, quota), &["warning: owner can create"]);
    assert_eq!(storage(), json!([null, null]));
    node.run("bucket allow photos --key friend --write");
    assert_eq!(storage(), json!([3, 5_000_000]));
    node.run("key deny owner --create-buckets");
    for (resource, can_create) in [("photos", false), ("photos/*", false), ("friend-*", true)] {
        set_policy(&node, "all", &policy("Allow", "s3:*", resource));
        node.run("policy attach all --key friend");
        assert_eq!(warnings(&node, quota).contains("can create"), can_create, "{resource}");
    }
}

#[test]
fn personal_folders_hide_neither_a_mapped_group_nor_a_key_with_the_name_of_a_user() {
    let node = Node::start();
    for (name, folder) in [("home", "${aws:username}"), ("mail", "${jwt:email}"), ("docs", "docs")] {
        set_policy(&node, name, &policy("Allow", "s3:GetObject", &format!("photos/{folder}/*")));
    }
    node.run("group create editors --policy docs");
    add_provider(&node, "--map-group staff=editors --keep-claim email");
    node.run("role create people --trust-provider sso --policy home --policy mail");
    let expected = [
        r#""home", on photos/${aws:username}/*"#,
        r#""mail", on photos/${jwt:email}/*"#,
        r#"read under docs/ (some requests): Statement 1 of the policy "docs" of the group "editors""#,
    ];
    assert_contains(&node.run("bucket show photos"), &expected);
    node.key("sso:anna");
    assert_contains(&warnings(&node, "policy attach home --key sso:anna"), &["shares that user's folders"]);

    let check = "key check people s3:GetObject photos/a@b/c --context jwt:sub=anna --context jwt:email=a@b";
    fails(3, &node.arguments(check));
    node.run(&format!("{check} --context jwt:email_verified=true"));
}

#[test]
fn revocation_names_the_access_that_object_acls_still_give_and_its_remedy() {
    let node = Node::start();
    let friend = node.key("friend");
    node.run("bucket allow photos --key friend --write");
    let grant = format!("id={}", friend.id());
    node.as_owner("PUT /photos/diary", &[("x-amz-grant-full-control", &grant)], "");
    let revocation = "bucket deny photos --key friend";
    let remaining = r#"friend can still read, write (some requests): the ACLs of individual objects, such as "diary""#;
    assert_contains(&warnings(&node, revocation), &[remaining, "BucketOwnerEnforced"]);
    assert_contains(&node.run(revocation), &["friend (without a grant)"]);
    assert_eq!(node.s3.send(&friend, "GET /photos/diary", "").status, 200);

    let controls =
        "<OwnershipControls><Rule><ObjectOwnership>BucketOwnerEnforced</ObjectOwnership></Rule></OwnershipControls>";
    node.as_owner("PUT /photos?ownershipControls", &[], controls);
    assert_eq!(warnings(&node, revocation), "");
    assert_eq!(node.s3.send(&friend, "GET /photos/diary", "").status, 403);
}

#[test]
fn bucket_report_names_the_keys_that_can_destroy_history() {
    let node = Node::start();
    let destroyers = || node.json("bucket show photos")["access"]["history_destroyers"].take();
    let can_destroy = |name: &str| destroyers().as_array().unwrap().contains(&name.into());
    for key in ["laptop", "reader"] {
        node.key(key);
    }
    node.run("bucket allow photos --key laptop --write");
    node.run("bucket allow photos --key reader --read");
    assert_eq!(destroyers(), Value::Null);
    node.run("bucket versioning photos enable");
    assert_eq!(["owner", "laptop", "reader"].map(can_destroy), [true, false, false]);
    let statement = json!({"Effect": "Allow", "Principal": {"AWS": "laptop"}, "Action": "s3:DeleteObjectVersion",
        "Resource": "arn:aws:s3:::photos/*"});
    node.as_owner("PUT /photos?policy", &[], &json!({ "Statement": statement }).to_string());
    assert_eq!(["owner", "laptop", "reader"].map(can_destroy), [true, true, false]);
    assert_contains(&node.run("bucket show photos"), &["keys that can destroy history"]);
}
