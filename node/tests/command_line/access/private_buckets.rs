//! A command that makes a bucket private either does so, or fails and names what keeps the bucket public.

use serde_json::{Value, json};

use super::Node;
use super::client::Caller;

const PRIVATE: &str = "[[bucket]]\nname = \"photos\"\nowner = \"owner\"\npublic = false\n";
const WEBSITE: &str =
    "<WebsiteConfiguration><IndexDocument><Suffix>index.html</Suffix></IndexDocument></WebsiteConfiguration>";

fn public_policy() -> String {
    let statement =
        json!({ "Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::photos/*" });
    json!({ "Version": "2012-10-17", "Statement": [statement] }).to_string()
}

fn anonymous_get(node: &Node) -> u16 {
    node.s3.send(&Caller::Anonymous, "GET /photos/cat.jpg", "").status
}

#[test]
fn each_cause_of_public_access_is_named() {
    let node = Node::start();
    node.allow_public_acls("photos");
    node.as_owner("PUT /photos/cat.jpg", &[], "cat");
    let apply = node.apply_command(PRIVATE);
    let policy = public_policy();
    let public = [("x-amz-acl", "public-read")];
    let private = [("x-amz-acl", "private")];
    for (target, document, cause) in [
        ("/photos?policy", policy.as_str(), "its policy"),
        ("/photos?acl", "", "its ACL"),
        ("/photos/cat.jpg?acl", "", "\"cat.jpg\", has a public ACL"),
    ] {
        let is_acl = document.is_empty();
        node.as_owner(&format!("PUT {target}"), if is_acl { &public } else { &[] }, document);
        node.run("bucket allow photos --everyone --read");
        for command in [&format!("{apply} --diff"), &apply, "bucket deny photos --everyone"] {
            let error = node.error(command);
            assert!(error.contains(cause), "{command}: {error}");
        }
        if is_acl {
            node.as_owner(&format!("PUT {target}"), &private, "")
        } else {
            node.as_owner(&format!("DELETE {target}"), &[], "")
        };
        assert_eq!(anonymous_get(&node), 403, "the failed command revoked the permission");
        node.run("bucket allow photos --everyone --read");
        node.run(&apply);
        assert_eq!(anonymous_get(&node), 403);
    }
}

fn block_of(node: &Node, bucket: &str) -> Value {
    node.json(&format!("bucket show {bucket}"))["configuration"]["public_access_block"].clone()
}

#[test]
fn writer_cannot_publish_an_object_in_a_new_bucket() {
    let node = Node::start();
    let writer = node.key("writer");
    node.as_owner("PUT /through-s3", &[], "");
    node.run("bucket create addressed --owner owner --content-addressed");
    node.run(&node.apply_command("[[bucket]]\nname = 'declared'\nowner = 'owner'\n"));
    for bucket in ["photos", "through-s3", "addressed", "declared"] {
        assert_eq!(block_of(&node, bucket), json!(["BlockPublicAcls", "IgnorePublicAcls"]), "{bucket}");
    }
    node.run("bucket allow photos --key writer --write");
    let put = |acl| node.s3.send_with(&writer, "PUT /photos/cat.jpg", &[("x-amz-acl", acl)], "cat").status;
    assert_eq!([put("private"), put("public-read")], [200, 403]);
    assert_eq!(anonymous_get(&node), 403);

    node.as_owner("PUT /photos?policy", &[], &public_policy());
    assert_eq!(anonymous_get(&node), 200);
    node.as_owner("DELETE /photos?policy", &[], "");
    node.run("bucket allow photos --everyone --read");
    assert_eq!(anonymous_get(&node), 200);
}

#[test]
fn declared_block_is_applied_and_exported_and_an_undeclared_one_stays() {
    let node = Node::start();
    let apply = |settings: &str| node.apply_command(&format!("[[bucket]]\nname = 'new'\nowner = 'owner'\n{settings}"));
    let all = ["BlockPublicAcls", "IgnorePublicAcls", "BlockPublicPolicy", "RestrictPublicBuckets"];
    for (value, expected) in [("false", &all[..0]), ("true", &all[..]), ("[\"IgnorePublicAcls\"]", &all[1..2])] {
        let line = format!("block_public_access = {value}");
        assert!(node.run(&apply(&line)).contains("blocks public access"), "{line}");
        node.run(&format!("{} --diff", apply(&line)));
        node.run(&apply(""));
        assert_eq!(block_of(&node, "new"), json!(expected));
        assert!(node.run("export").contains(&line), "{line}");
    }
    for (settings, cause) in [
        ("block_public_access = ['IgnoreAcls']", "use BlockPublicAcls, IgnorePublicAcls"),
        ("block_public_access = 'yes'", "true, false or a list"),
        ("block_public_access = ['RestrictPublicBuckets']\npublic = true", "cannot have both"),
        ("block_public_access = false\npublic = false", "can publish existing objects"),
    ] {
        let error = node.error(&apply(settings));
        assert!(error.contains(cause), "{settings}: {error}");
    }
    assert_eq!(block_of(&node, "new"), json!(["IgnorePublicAcls"]));
}

#[test]
fn public_access_block_overrides_all_causes() {
    let node = Node::start();
    node.allow_public_acls("photos");
    node.as_owner("PUT /photos/cat.jpg", &[("x-amz-acl", "public-read")], "cat");
    node.as_owner("PUT /photos?website", &[], WEBSITE);
    assert_eq!(node.json("bucket show photos")["public_through"], json!([]));
    node.as_owner("PUT /photos?policy", &[], &public_policy());
    assert_eq!(node.json("bucket show photos")["public_through"], json!(["policy"]));

    node.run("bucket deny photos --everyone --block-public-access");
    assert_eq!(anonymous_get(&node), 403);
    node.run(&format!("{} --diff", node.apply_command(PRIVATE)));
    assert!(node.error("bucket allow photos --everyone --read").contains("public access block"));

    node.run("bucket allow photos --everyone --read --unblock-public-access");
    assert_eq!(anonymous_get(&node), 200);
}

#[test]
fn apply_and_diff_reject_the_same_files_before_any_change() {
    let node = Node::start();
    let key = "[[key]]\nname = \"new\"\n";
    for (file, options) in [
        (format!("{key}[layout]\nreplication_factor = 3\n"), ""),
        (format!("{key}{PRIVATE}aliases = [\"https://example.org\"]\n"), ""),
        (key.to_owned(), " --secrets /nonexistent/credentials"),
    ] {
        let apply = node.apply_command(&file) + options;
        assert_eq!(node.error(&format!("{apply} --diff")), node.error(&apply));
        assert!(node.error("key expire new --never").contains("new"), "the key was not created");
    }
}
