//! `trellis export`, and the declarations of `trellis apply` that it needs.

use std::fs;
use std::io::{self, BufRead, BufReader, Write};
use std::net::Shutdown;
use std::os::unix::net::{UnixListener, UnixStream};
use std::process::Stdio;

use super::Node;
use super::client::Caller;
use crate::support::{arguments, text, trellis};

const FILE: &str = r#"
encryption_key = [{ name = "office" }]
group = [{ name = "staff", policies = ["read"] }]

[[policy]]
name = "read"
description = "Reads the \"site\".\r\nNothing else."
tags = { "cost centre" = "ü", empty = "" }
document.Statement = { Effect = "Allow", Action = "s3:GetObject", Resource = "arn:aws:s3:::site/*" }

[[key]]
name = "app"
operator = true
groups = ["staff"]
rate = { requests = 0, bytes = "10MB" }
expires = 2999-01-01T00:00:00.5Z
inline.own.Statement = { Effect = "Deny", Action = "s3:*", Resource = "arn:aws:s3:::blobs/*" }

[[key]]
name = "heir"
inherits_from = "app"
limit.Statement = { Effect = "Allow", Action = "s3:Get*", Resource = "*" }
disabled = true

[[key]]
user = "anna"
id = "ANNA-1"
secret_file = "token"

[[key]]
name = "anna"
has_secret = false
tags.team = "web"

[[key]]
user = "app"
id = "APP-2"
generate_secret = true
expires = 2998-01-01T00:00:00Z
disabled = true

[[provider]]
name = "ci"
tags.team = "ci"
issuer = "http://127.0.0.1:1"
audiences = ["trellis"]
keys = '{"keys": [{"kty": "OKP", "crv": "Ed25519", "x": "11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo"}]}'
groups = { "the admins" = ["staff"] }
bearer_token_file = "token"

[[role]]
name = "deploy"
trust_policy.Statement = { Effect = "Allow", Principal.AWS = "app", Action = "sts:AssumeRole" }
max_duration_s = 7200
description = "Deploys"
tags.team = "ops"
policies = ["read"]
disabled = true

[[bucket]]
name = "site"
owner = "app"
read = ["heir", "deploy", "anna"]
public = true
aliases = ["www.example.org"]
quota = { objects = 5, bytes = "1001B" }
consistency = { mode = "bounded", max_stale = "90s", offline = "7d" }
policy.Statement = { Effect = "Allow", Principal.AWS = ["owner", "heir"], Action = "s3:PutObject", Resource = "arn:aws:s3:::site/*" }
cors.CORSRules = [{ AllowedOrigins = ["*"], AllowedMethods = ["GET"] }]
lifecycle.Rules = [{ Status = "Enabled", Filter.Prefix = "it's <old>", Expiration.Days = 7 }]

[[bucket]]
name = "archive"
owner = "app"
object_lock = true
default_retention = { mode = "compliance", years = 1 }
website = { IndexDocument.Suffix = "index.html" }
block_public_access = true

[[bucket]]
name = "blobs"
owner = "app"
content_addressed = true
block_public_access = ["IgnorePublicAcls", "BlockPublicPolicy"]
quota.bytes = "0B"
"#;

impl Node {
    /// A node without the bucket and the key that other tests start with. It has only the key of `trellis dev`.
    fn empty() -> Node {
        let node = Node::start();
        node.run("bucket delete photos");
        node.run("key delete owner");
        node
    }

    /// Exports to a file, and returns its path.
    fn export(&self, options: &str) -> String {
        let path = text(&self.home.path().join("export.toml")).to_owned();
        self.run(&format!("export {path}{options}"));
        path
    }

    /// Deletes the key of `trellis dev`, whose ID differs between clusters.
    fn delete_first_key(&self) {
        self.run("key delete dev");
    }
}

#[test]
fn export_reproduces_a_cluster_and_changes_nothing_in_its_own() {
    let old = Node::start();
    let new = Node::empty();
    old.delete_first_key();
    new.delete_first_key();
    fs::write(old.home.path().join("token"), "bearer-token").unwrap();
    old.run(&old.apply_command(FILE));
    old.allow_public_acls("photos");
    let child = old.bucket_key(&old.owner, "app");
    let independent = old.bucket_key(&old.token("buckets"), "app");
    old.run("token delete buckets");
    for name in ["twin", "twin"] {
        old.key(name);
    }
    old.json("key create");

    let without_secrets = fs::read_to_string(old.export("")).unwrap();
    old.run(&format!("apply {} --diff", old.export(" --layout")));
    assert!(!old.home.path().join("export.secrets").exists() && !old.process.log().contains("/v1/export"));
    assert!(without_secrets.contains("`bearer_token_file` is omitted"), "{without_secrets}");
    for line in [
        "has_secret = false",
        "description = \"Deploys\"",
        r#"description = "Reads the \"site\".\r\nNothing else.""#,
        r#"tags = { "cost centre" = "ü", empty = "" }"#,
        r#"tags = { team = "web" }"#,
        r#"tags = { team = "ci" }"#,
        r#"tags = { team = "ops" }"#,
        "expires = \"2998-01-01T00:00:00Z\"",
    ] {
        assert_eq!(without_secrets.matches(line).count(), 1, "{line}: {without_secrets}");
    }
    let file = old.export(" --secrets");
    assert!(old.process.log().contains("POST /v1/export/secrets"));
    old.run(&format!("apply {file} --diff"));

    new.run(&format!("apply {file} --for-restore"));
    let postponed = new.run(&format!("apply {file}"));
    assert_eq!(postponed.lines().count(), 5, "{postponed}");
    let exported_again = fs::read_to_string(new.export(" --secrets")).unwrap();
    assert_eq!(exported_again, fs::read_to_string(&file).unwrap());
    assert!(!exported_again.contains("Warning"), "{exported_again}");
    assert_eq!(new.run("export"), without_secrets);
    for key in [&old.owner, &child, &independent] {
        assert_eq!(new.s3.send(key, "PUT /photos/new", "").status, 200);
    }
    let anna = Caller::Key { id: "ANNA-1".to_owned(), secret: "bearer-token".to_owned() };
    assert_eq!(["GET /site?acl", "PUT /anna"].map(|request| new.s3.send(&anna, request, "").status), [200, 403]);
    // A later export also withdraws access.
    old.run("group remove staff app");
    old.run(&old.apply_command("[[key]]\nname = 'owner'\nhas_secret = false"));
    new.run(&format!("apply {}", old.export(" --secrets")));
    assert_eq!(new.run("export"), old.run("export"));
    assert_eq!([&old.owner, &child].map(|key| new.s3.send(key, "GET /photos/new", "").status), [403, 200]);
    new.run("key disable owner");
    let statuses = [&child, &independent].map(|key| new.s3.send(key, "GET /photos/new", "").status);
    assert_eq!(statuses, [403, 200]);
}

#[test]
fn export_names_what_it_omits_and_revives_no_access() {
    let old = Node::start();
    let new = Node::empty();
    let child = old.bucket_key(&old.owner, "child");
    old.key("former");
    old.key("successor");
    let policy = r#"{"Statement": {"Effect": "Allow", "Principal": {"AWS": "former"}, "Action": "s3:*",
        "Resource": "arn:aws:s3:::photos/*"}}"#;
    old.as_owner("PUT /photos?policy", &[], policy);
    old.allow_public_acls("photos");
    old.as_owner("PUT /photos?acl", &[("x-amz-acl", "public-read")], "");
    old.run("role create helper --trust-key former");
    old.run("key delete former");
    let namesake = old.key("former");
    old.run("bucket allow photos --key successor --owner");
    old.token("read");

    let file = old.export("");
    let content = fs::read_to_string(&file).unwrap();
    for omission in
        ["token read", "photos: the principal former", "helper: the principal former", "omitted: ACL", child.id()]
    {
        let is_named = |line: &str| line.starts_with("# Warning") && line.contains(omission);
        assert!(content.lines().any(is_named), "{omission}: {content}");
    }
    // Both clusters have a key named `dev`. New keys keep their IDs, and get secrets.
    new.run(&format!("apply {file}"));
    new.run(&format!("apply {file} --diff"));
    let profiles = fs::read_to_string(old.home.path().join("export.credentials")).unwrap();
    let status = |key: &Caller| {
        let id = key.id().to_owned();
        let (_, rest) = profiles.split_once(&format!("{id}\naws_secret_access_key = ")).unwrap();
        let secret = rest.lines().next().unwrap().to_owned();
        new.s3.send(&Caller::Key { id, secret }, "PUT /photos/new", "").status
    };
    assert_eq!([status(&old.owner), status(&namesake)], [200, 403]);
    assert!(!profiles.contains(child.id()));
}

#[test]
fn apply_rejects_contradictory_keys_before_any_change() {
    let node = Node::start();
    let child = node.bucket_key(&node.owner, "child");
    node.run("role create helper --trust-key owner");
    let user_key = "[[key]]\nid = 'OWNER-2'\ngenerate_secret = true";
    node.run(&node.apply_command(&format!("{user_key}\nuser = 'owner'")));
    let before = node.json("key list");
    let new_key = "[[key]]\nid = 'NEW'\ngenerate_secret = true";
    let new_child = "id = 'NEW'\ngenerate_secret = true\nbucket = 'photos'";
    for (fields, expected) in [
        ("disabled = false".to_owned(), "never enables"),
        ("expires = 2030-01-31T00:00:00".to_owned(), "with its zone"),
        ("generate_secret = true".to_owned(), "`id` and `generate_secret`"),
        ("bucket = 'photos'".to_owned(), "needs an `id`"),
        (format!("{new_child}\noperator = true"), "a child key cannot"),
        (new_child.replace("photos", "missing"), "does not exist"),
        (new_child.replace("NEW", child.id()), "has the name \"photos/child\""),
        (format!("{new_child}\n[[bucket]]\nname = 'photos'\nowner = 'dev'"), "changes its owner"),
        ("has_secret = false\nid = 'NEW'\ngenerate_secret = true".to_owned(), "cannot have `secret_file`"),
        ("tags = { 'a*' = '' }".to_owned(), "key second: the tag"),
        ("user = 'first'".to_owned(), "needs an `id`"),
        (format!("{new_key}\nuser = 'first'\noperator = true"), "declare the other fields for the user"),
        (format!("{new_key}\nuser = 'missing'"), "the user missing does not exist"),
        (format!("{new_key}\nuser = 'helper'"), "not a user"),
        (format!("{new_key}\nuser = ''"), "`user` is empty"),
        (format!("{new_key}\nuser = 'photos/child'"), "not a user"),
        (format!("{new_key}\nuser = 'OWNER-2'"), "name the user instead"),
        (format!("{new_key}\nuser = 'first'\n[[bucket]]\nname = 'new'\nowner = 'NEW'"), "name the user instead"),
        (format!("{user_key}\nuser = 'first'"), "which cannot be changed"),
    ] {
        let file = format!("[[key]]\nname = 'first'\n[[key]]\nname = 'second'\n{fields}");
        let error = node.error(&node.apply_command(&file));
        assert!(error.contains(expected), "{fields}: {error}");
    }
    assert_eq!(node.json("key list"), before);
}

/// Most routes list all keys or buckets, so an export that requested one of those for each item would be quadratic.
#[test]
fn export_repeats_only_requests_that_read_one_key_or_bucket() {
    let node = Node::start();
    node.run("bucket create drafts --owner dev");
    let relay = tempfile::tempdir().unwrap();
    let listener = UnixListener::bind(relay.path().join("admin.sock")).unwrap();
    let mut command = trellis(&arguments(relay.path(), "export"));
    let mut export = command.stdout(Stdio::null()).spawn().unwrap();
    let (client, _) = listener.accept().unwrap();
    let server = UnixStream::connect(node.home.path().join("node-1/admin.sock")).unwrap();
    let mut paths = Vec::new();
    std::thread::scope(|scope| {
        scope.spawn(|| io::copy(&mut &server, &mut &client));
        for line in BufReader::new(&client).lines().map(Result::unwrap) {
            paths.extend(line.split(' ').find(|word| word.starts_with("/v1/")).map(str::to_owned));
            write!(&server, "{line}\r\n").unwrap();
        }
        server.shutdown(Shutdown::Both).unwrap();
    });
    assert!(export.wait().unwrap().success());

    let keys = node.json("key list");
    let ids = keys.as_array().unwrap().iter().map(|key| key["id"].as_str().unwrap());
    let mut expected: Vec<String> = ids.map(|id| format!("/v1/keys/{id}/policies")).collect();
    for bucket in ["drafts", "photos"] {
        expected.extend(["configuration", "documents"].map(|route| format!("/v1/buckets/{bucket}/{route}")));
    }
    expected.sort();
    paths.sort();
    assert!(paths.is_sorted_by(|first, second| first < second), "a request is repeated: {paths:?}");
    paths.retain(|path| path.starts_with("/v1/keys/") || path.starts_with("/v1/buckets/"));
    assert_eq!(paths, expected);
}
