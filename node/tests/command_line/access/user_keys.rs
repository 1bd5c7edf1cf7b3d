//! The access keys of users on a running node: they sign as their user, and are nothing else.

use serde_json::{Value, json};

use super::Node;
use super::client::{Caller, Endpoint, Response};
use super::k2v::endpoints;
use super::roles::session_of;
use super::sessions::{element, error};
use crate::support::{ok, text, trellis};

fn parse(response: &Response) -> Value {
    assert_eq!(response.status, 200, "{}", response.body);
    serde_json::from_str(&response.body).unwrap()
}

/// Creates an access key of a user through the admin API.
fn key_of(node: &Node, operator: &Caller, user: &str) -> Caller {
    let request = json!({ "name": "", "user": user }).to_string();
    Caller::of_key(&parse(&node.admin.send(operator, "POST /v1/keys", &request)))
}

/// Creates a user without a secret, and returns its ID.
fn create_user(node: &Node, operator: &Caller, name: &str) -> String {
    let request = json!({ "name": name, "has_secret": false, "creates_buckets": false }).to_string();
    let user = parse(&node.admin.send(operator, "POST /v1/keys", &request));
    assert_eq!(user["secret"], "");
    user["id"].as_str().unwrap().to_owned()
}

/// A key, its own session, and its session of the role `ci`.
fn with_sessions(node: &Node, key: &Caller) -> [Caller; 3] {
    let own = session_of(&node.call("sts", key, "GetSessionToken", &[]));
    let role = [("RoleArn", "arn:aws:iam:::role/ci"), ("RoleSessionName", "job")];
    [key.clone(), own, session_of(&node.call("sts", key, "AssumeRole", &role))]
}

/// Whether a caller is authenticated and can use `photos`. All APIs must agree.
fn is_accepted(node: &Node, k2v: &Endpoint, caller: &Caller) -> bool {
    let statuses = [
        node.s3.send(caller, "PUT /photos/a", "a"),
        node.s3.post_form(caller, "photos", "form"),
        k2v.send(caller, "PUT /photos/other?sort_key=s", "a"),
        node.call("sts", caller, "GetCallerIdentity", &[]),
        node.admin.send(caller, "GET /s3/photos/a", ""),
        node.admin.send(caller, "GET /v1/me", ""),
    ]
    .map(|response| response.status);
    let is_accepted = statuses.iter().all(|status| *status < 300);
    assert!(is_accepted || statuses.iter().all(|status| (400..=403).contains(status)), "{statuses:?}");
    is_accepted
}

#[test]
fn sessions_and_polls_end_with_their_signing_key_and_not_with_another() {
    let node = Node::start();
    let operator = node.key("operator --operator");
    let k2v = Endpoint::k2v(&endpoints(node.home.path())[0]);
    node.run("role create ci --trust-key owner");
    node.run("bucket allow photos --key ci --write");
    let accepted = |callers: &[Caller; 3]| callers.each_ref().map(|caller| is_accepted(&node, &k2v, caller));
    let delete = |key: &Caller| {
        let response =
            node.call("iam", &operator, "DeleteAccessKey", &[("UserName", "owner"), ("AccessKeyId", key.id())]);
        assert_eq!(response.status, 200, "{}", response.body);
    };

    // The first round deletes the user's own secret, and the second one an access key.
    let mut old = with_sessions(&node, &node.owner);
    for sort_key in ["s", "t"] {
        let new = with_sessions(&node, &key_of(&node, &operator, "owner"));
        assert_eq!([accepted(&old), accepted(&new)], [[true; 3]; 2]);
        let poll = format!("GET /photos/p?sort_key={sort_key}&causality_token=AAAAAAAAAAA");
        let [old_polls, new_polls] =
            [&old, &new].map(|callers| callers.each_ref().map(|caller| k2v.start(caller, &poll, &[], "")));
        assert_eq!(k2v.send(&new[0], &format!("{poll}&timeout=1"), "").status, 304);
        delete(&old[0]);
        assert_eq!(old_polls.map(|poll| Response::read(poll).status), [403, 400, 400]);
        assert_eq!([accepted(&old), accepted(&new)], [[false; 3], [true; 3]]);
        assert_eq!(k2v.send(&new[0], &format!("PUT /photos/p?sort_key={sort_key}"), "a").status, 204);
        assert_eq!(new_polls.map(|poll| Response::read(poll).status), [200; 3]);
        old = new;
    }

    let me = parse(&node.admin.send(&old[0], "GET /v1/me", ""));
    assert_eq!([&me["id"], &me["name"]], [node.owner.id(), "owner"]);
    let child = node.bucket_key(&old[0], "app");
    assert_eq!(node.json("key show photos/app")["parent"], node.owner.id());
    node.run(&format!("key rotate {}", old[0].id()));
    assert_eq!(accepted(&old), [false; 3]);
    assert!(is_accepted(&node, &k2v, &child));

    let last = with_sessions(&node, &key_of(&node, &operator, "owner"));
    node.run("key expire owner --in 0s");
    assert_eq!(accepted(&last), [false; 3]);
}

#[test]
fn access_key_is_never_a_principal_and_gains_nothing_of_its_own() {
    let node = Node::start();
    let operator = node.key("operator --operator");
    let anna = create_user(&node, &operator, "anna");
    let key = key_of(&node, &operator, "anna");
    let id = key.id();
    node.allow_public_acls("photos");
    node.as_owner("PUT /photos/a", &[], "a");
    let policy = node.home.path().join("all.json");
    std::fs::write(&policy, r#"{"Statement": {"Effect": "Allow", "Action": "s3:*", "Resource": "*"}}"#).unwrap();
    node.run(&format!("policy set all {}", text(&policy)));

    for command in [
        format!("bucket allow photos --key {id} --read"),
        format!("bucket allow photos --key {id} --owner"),
        format!("bucket deny photos --key {id}"),
        format!("bucket create other --owner {id}"),
        format!("key inherit owner --from {id}"),
        format!("key inherit {id} --from owner"),
        format!("key allow {id} --operator"),
        format!("key allow {id} --create-buckets"),
        format!("key limit {id} --requests none"),
        format!("key restrict {id} {}", text(&policy)),
        format!("policy attach all --key {id}"),
    ] {
        let message = node.error(&command);
        assert!(message.contains(&format!("is an access key of the user {anna}")), "{command}: {message}");
    }
    let deny = |principal: &str| {
        let statement = json!({
            "Effect": "Deny", "Principal": { "AWS": principal }, "Action": "s3:GetObject", "Resource": "arn:aws:s3:::photos/*",
        });
        node.s3.send(&node.owner, "PUT /photos?policy", &json!({ "Statement": [statement] }).to_string())
    };
    let grant = format!("id={id}");
    let assert_rejected = || {
        for (response, code) in [
            (deny(id), "MalformedPolicy"),
            (deny(&format!("arn:aws:iam:::user/{id}")), "MalformedPolicy"),
            (
                node.s3.send_with(&node.owner, "PUT /photos/a?acl", &[("x-amz-grant-read", &grant)], ""),
                "InvalidArgument",
            ),
        ] {
            assert_eq!(error(&response), (400, code));
            assert!(element(&response, "Message").contains(&anna), "{}", response.body);
        }
    };
    assert_rejected();
    node.run("key expire anna --in 0s");
    assert_rejected();
    node.run("key expire anna --never");

    let create = |request: Value| node.admin.send(&operator, "POST /v1/keys", &request.to_string()).status;
    node.run("role create ci --trust-key anna");
    let child = node.bucket_key(&node.owner, "app");
    assert_eq!([id, "ci", child.id()].map(|user| create(json!({ "name": "", "user": user }))), [409; 3]);
    assert_eq!(create(json!({ "name": "", "user": "anna", "operator": true })), 400);
    assert_eq!(create(json!({ "name": "root", "user": "anna" })), 400);
    assert_eq!([0; 2].map(|_| create(json!({ "name": "", "user": "anna" }))), [200, 409]);

    // Requests and `key check` agree, whether that names the user or its key.
    let assert_reads = |expected: bool| {
        assert_eq!(node.s3.send(&key, "GET /photos/a", "").status, if expected { 200 } else { 403 });
        for reference in ["anna", id] {
            let request = json!({ "action": "s3:GetObject", "resource": "photos/a" }).to_string();
            let decision = parse(&node.admin.send(&operator, &format!("POST /v1/keys/{reference}/check"), &request));
            assert_eq!(decision["allowed"], expected, "{decision}");
        }
    };
    assert_reads(false);
    node.run("bucket allow photos --key anna --read");
    assert_reads(true);
    assert_eq!(deny("anna").status, 204);
    assert_reads(false);
    for reference in ["anna", id] {
        node.run(&format!("key check {reference} sts:AssumeRole arn:aws:iam:::role/ci"));
    }

    let list = node.run("key list");
    assert!(list.contains("anna (no secret)") && list.matches("(key of anna)").count() == 2, "{list}");
    assert!(node.run("key show anna").contains(id));
    let rotation = trellis(&node.arguments("key rotate anna")).output().unwrap();
    assert!(String::from_utf8(rotation.stdout).unwrap().contains("no secret"));
    assert!(String::from_utf8(rotation.stderr).unwrap().contains(id));

    node.as_owner("DELETE /photos?policy", &[], "");
    node.run("key delete anna");
    assert!(!node.run("key list").contains("(key of"));
    create_user(&node, &operator, "anna");
    let namesake = key_of(&node, &operator, "anna");
    assert_eq!(error(&node.s3.send(&key, "GET /photos/a", "")), (403, "InvalidAccessKeyId"));
    assert_eq!(error(&node.s3.send(&namesake, "GET /photos/a", "")), (403, "AccessDenied"));
}

#[test]
fn exposure_and_the_audit_trail_concern_the_signing_key() {
    let node = Node::start();
    let own = node.key("admin --operator");
    let stolen = key_of(&node, &own, "admin");
    let other = node.home.path().join("other-node");
    ok(&["node", "init", "--data", text(&other)]);
    node.run(&format!("node revoke {} --yes", ok(&["node", "id", "--data", text(&other)]).trim()));
    let statuses = |caller: &Caller, name: &str| {
        let request = json!({ "name": "app" }).to_string();
        let responses = [
            node.admin.send(caller, "GET /v1/keys", ""),
            node.admin.send(caller, "POST /v1/keys", &request),
            node.call("iam", caller, "CreateUser", &[("UserName", name)]),
        ];
        responses.map(|response| response.status)
    };

    // The user's row is safe after its rotation, but the key is not.
    let own = Caller::of_key(&node.json("key rotate admin"));
    assert_eq!([statuses(&own, "anna"), statuses(&stolen, "ben")], [[200; 3], [200, 403, 403]]);
    let outdated = node.json("cluster-secret status");
    let expected = json!({ "id": stolen.id(), "name": "admin", "operator": true, "is_exposed": true });
    assert!(outdated["access_keys"].as_array().unwrap().contains(&expected), "{outdated}");
    node.run("role create ci --trust-key admin --operator");
    let [_, _, role_session] = with_sessions(&node, &stolen);
    assert_eq!(statuses(&role_session, "ben"), [200, 403, 403]);

    // A new key is safe, although the row of its user is not.
    node.run("key allow owner --operator");
    let fresh = key_of(&node, &own, "owner");
    assert_eq!([statuses(&node.owner, "ben"), statuses(&fresh, "ben")], [[200, 403, 403], [200; 3]]);
    for id in [fresh.id(), node.owner.id()] {
        assert_eq!(node.admin.send(&fresh, &format!("POST /v1/keys/{id}/disable"), "").status, 409);
    }

    let session = session_of(&node.call("sts", &fresh, "GetSessionToken", &[]));
    for caller in [&fresh, &session] {
        assert_eq!(node.s3.send(caller, "DELETE /photos?cors", "").status, 204);
    }
    let log = node.process.log();
    for (detail, action) in
        [("", "POST /v1/keys"), ("", "iam:CreateUser"), ("", "DeleteBucketCors"), (" (session)", "DeleteBucketCors")]
    {
        let actor = format!("actor=\"key {}{detail} of user {}\"", fresh.id(), node.owner.id());
        assert!(log.lines().any(|line| line.contains(&actor) && line.contains(action)), "{actor} {action}:\n{log}");
    }
}
