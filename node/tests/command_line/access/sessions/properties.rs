//! Properties of sessions with randomly generated policies.

use fastrand::Rng;
use serde_json::{Value, json};

use crate::access::Node;
use crate::access::client::Caller;

const SESSIONS: usize = 60;
#[rustfmt::skip]
const ACTIONS: [&str; 9] =
    ["*", "s3:*", "s3:Get*", "s3:PutObject", "s3:ListBucket", "s3:PutBucketPolicy", "sts:*", "iam:*", "admin:*"];
#[rustfmt::skip]
const RESOURCES: [&str; 5] =
    ["*", "arn:aws:s3:::*", "arn:aws:s3:::photos", "arn:aws:s3:::photos/a*", "arn:aws:s3:::others/*"];
/// Requests that do not change whether any of them is allowed.
#[rustfmt::skip]
const PROBES: [&str; 7] = [
    "GET /photos", "GET /photos/a", "PUT /photos/a", "PUT /photos/b", "PUT /photos?policy", "GET /others",
    "PUT /others/a",
];

fn random_policy(rng: &mut Rng) -> String {
    let statements = rng.usize(1..4);
    let statement = |_| {
        let effect = if rng.u8(..4) == 0 { "Deny" } else { "Allow" };
        let action = if rng.u8(..4) == 0 { "NotAction" } else { "Action" };
        json!({ "Effect": effect, action: rng.choice(ACTIONS), "Resource": rng.choice(RESOURCES) })
    };
    let statements: Vec<Value> = (0..statements).map(statement).collect();
    json!({ "Version": "2012-10-17", "Statement": statements }).to_string()
}

/// Tries every way to obtain a credential or more permissions, with valid requests. All of them must be denied.
fn assert_cannot_escalate(node: &Node, session: &Caller, parent_name: &str, context: &str) {
    let everything = r#"{"Statement":[{"Effect":"Allow","Action":"*","Resource":"*"}]}"#;
    let trust = r#"{"Statement":[{"Effect":"Allow","Action":"sts:AssumeRole","Principal":{"AWS":"*"}}]}"#;
    let inline = |kind| [(kind, parent_name), ("PolicyName", "all"), ("PolicyDocument", everything)];
    let calls: [(_, _, &[_]); 7] = [
        ("sts", "GetSessionToken", &[]),
        ("sts", "AssumeRole", &[]),
        ("sts", "AssumeRole", &[("Policy", everything)]),
        ("sts", "AssumeRole", &[("RoleArn", "arn:aws:iam:::role/admins")]),
        ("iam", "CreateRole", &[("RoleName", "new"), ("AssumeRolePolicyDocument", trust)]),
        ("iam", "PutUserPolicy", &inline("UserName")),
        ("iam", "PutRolePolicy", &inline("RoleName")),
    ];
    for (service, action, parameters) in calls {
        let response = node.call(service, session, action, parameters);
        assert_eq!(response.status, 403, "{action} {context}: {}", response.body);
    }
    for (request, body) in [
        ("POST /v1/buckets/photos/keys", json!({ "name": "new", "writes": true })),
        ("POST /v1/keys", json!({ "name": "new" })),
        ("POST /v1/keys/owner/secret", json!({})),
        ("POST /v1/tokens", json!({ "name": "new", "scope": "all" })),
        ("POST /v1/roles", json!({ "name": "new", "trust_policy": trust })),
        ("POST /v1/invitations", json!({})),
    ] {
        let response = node.admin.send(session, request, &body.to_string());
        assert_eq!(response.status, 403, "{request} {context}: {}", response.body);
    }
}

#[test]
fn session_neither_exceeds_its_parent_nor_creates_a_credential() {
    let node = Node::start();
    let reader = node.key("reader");
    let operator = node.key("operator --operator");
    let child = node.bucket_key(&node.owner, "child");
    node.run("bucket create others --owner operator");
    node.run("bucket allow photos --key reader --read");
    node.run("role create admins --trust-key owner --trust-key reader --trust-key operator --operator");
    node.run("role create writers --trust-key reader");
    node.run("bucket allow others --key writers --write");
    node.as_owner("PUT /photos/a", &[], "content");
    let probe = |caller: &Caller| PROBES.map(|request| node.s3.send(caller, request, "").status != 403);
    let parents = [
        ("owner", &node.owner, "self"),
        ("reader", &reader, "self"),
        ("child", &child, "self"),
        ("operator", &operator, "self"),
        ("writers", &reader, "writers"),
        ("admins", &operator, "admins"),
    ];
    let mut rng = Rng::with_seed(1);
    let mut allowed_probes = 0;
    for (name, key, role) in parents {
        let arn = format!("arn:aws:iam:::role/{role}");
        let unrestricted = node.assume_role(key, &[("RoleArn", &arn)]);
        let limit = probe(if role == "self" { key } else { &unrestricted });
        assert_eq!(probe(&unrestricted), limit, "{name}");
        // An unrestricted operator role has every permission, so no credential can exceed it.
        if role != "admins" {
            assert_cannot_escalate(&node, &unrestricted, name, name);
        }
        for _ in 0..SESSIONS / parents.len() {
            let policy = random_policy(&mut rng);
            let session = node.assume_role(key, &[("RoleArn", &arn), ("Policy", &policy)]);
            let context = format!("as {name} with {policy}");
            for ((is_allowed, may_be_allowed), request) in probe(&session).into_iter().zip(limit).zip(PROBES) {
                assert!(may_be_allowed || !is_allowed, "{request} {context}");
                allowed_probes += usize::from(is_allowed);
            }
            assert_cannot_escalate(&node, &session, name, &context);
        }
    }
    assert!(allowed_probes >= SESSIONS / 4, "the policies allow too little: {allowed_probes}");
}
