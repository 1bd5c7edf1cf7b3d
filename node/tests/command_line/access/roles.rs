//! Roles, providers and the IAM API on a running node.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::sync::Arc;

use serde_json::{Value, json};
use trellis_identity::testing::Issuer;
use trellis_locks::Mutex;

use super::Node;
use super::client::{Caller, Response};
use super::sessions::{element, error, policy};
use crate::support::{text, trellis};

/// Nodes never contact it, because its keys are set from a file.
const ISSUER: &str = "https://id.invalid";
const DENIED: (u16, &str) = (403, "AccessDenied");

fn token(issuer: &Issuer, subject: &str, groups: &[&str]) -> String {
    issuer.sign(&json!({ "sub": subject, "aud": "trellis", "exp": u32::MAX, "groups": groups, "team": "blue" }))
}

pub(super) fn session_of(response: &Response) -> Caller {
    assert_eq!(response.status, 200, "{}", response.body);
    let [id, secret, token] =
        ["AccessKeyId", "SecretAccessKey", "SessionToken"].map(|name| element(response, name).to_owned());
    Caller::Session { id, secret, token }
}

impl Node {
    /// Writes a file, and returns its path.
    pub(super) fn input_file(&self, name: &str, content: &str) -> String {
        let path = self.home.path().join(name);
        std::fs::write(&path, content).unwrap();
        text(&path).to_owned()
    }

    pub(super) fn assume_with_token(&self, role: &str, token: &str) -> Response {
        let arn = format!("arn:aws:iam::123456789012:role/{role}");
        let parameters = [("RoleArn", arn.as_str()), ("RoleSessionName", "job"), ("WebIdentityToken", token)];
        self.call("sts", &Caller::Anonymous, "AssumeRoleWithWebIdentity", &parameters)
    }

    /// The exit code and the standard output of a command.
    fn outcome(&self, command: &str) -> (Option<i32>, String) {
        let output = trellis(&self.arguments(command)).output().unwrap();
        (output.status.code(), String::from_utf8(output.stdout).unwrap())
    }
}

#[test]
fn web_identity_gets_the_policies_of_its_role_and_its_mapped_groups() {
    let mut node = Node::start();
    let issuer = Issuer::new(ISSUER);
    for (name, resource) in [("home", "photos/${jwt:team}/${jwt:sub}/*"), ("shared", "photos/shared/*")] {
        let file = node.input_file("policy.json", &policy("Allow", "s3:PutObject", resource));
        node.run(&format!("policy set {name} {file}"));
    }
    node.run("group create family --policy shared");
    let keys = node.input_file("keys.json", &issuer.key_set().to_string());
    let add = format!("provider add sso --issuer {ISSUER} --audience trellis --keys-file {keys} --keep-claim team");
    assert!(node.error(&format!("{add} --map-group a=missing")).contains("no group missing"));
    node.run(&format!("{add} --map-group cn=family=family"));
    assert!(node.error("group delete family").contains("provider sso"));
    node.run("role create people --trust-provider sso --subject a* --claim team=blue --policy home");
    let output = trellis(&node.arguments("role create anyone --trust-provider sso")).output();
    let warning = String::from_utf8(output.unwrap().stderr).unwrap();
    assert!(warning.contains("admits every user and workload"), "{warning}");

    let tokens = [token(&issuer, "anna", &["cn=family"]), token(&issuer, "alex", &["family"])];
    let response = node.assume_with_token("people", &tokens[0]);
    let fields = ["SubjectFromWebIdentityToken", "Audience", "Provider", "Arn"].map(|name| element(&response, name));
    assert_eq!(fields, ["anna", "trellis", ISSUER, "arn:aws:sts:::assumed-role/people/job"]);
    let anna = session_of(&response);
    let alex = session_of(&node.assume_with_token("people", &tokens[1]));
    let statuses = |caller| {
        let paths = ["photos/blue/anna/a", "photos/blue/alex/a", "photos/shared/a", "new-bucket"];
        paths.map(|path| node.s3.send(caller, &format!("PUT /{path}"), "").status)
    };
    assert_eq!([statuses(&anna), statuses(&alex)], [[200, 403, 200, 403], [403, 200, 403, 403]]);

    let stranger = token(&issuer, "ben", &[]);
    let forged = token(&Issuer::new(ISSUER), "anna", &[]);
    for (role, token, expected, reason) in [
        ("people", stranger.as_str(), DENIED, "StringLike fails for id.invalid:sub"),
        ("nobody", &tokens[0], DENIED, "there is no role"),
        ("people", &forged, (400, "InvalidIdentityToken"), "the signature of the token is invalid"),
        ("people", "garbage.of.text", (400, "InvalidIdentityToken"), "not a JWT"),
        ("people", &"A".repeat(20_001), (400, "InvalidIdentityToken"), "longer than"),
    ] {
        let response = node.assume_with_token(role, token);
        assert_eq!(error(&response), expected, "{}", response.body);
        assert!(!response.body.contains("StringLike"));
        let file = node.input_file("token", token);
        let (code, explanation) = node.outcome(&format!("provider test sso --token-file {file} --role {role}"));
        assert!(code == Some(1) && explanation.contains(reason), "{explanation}");
        node.process.wait_for_log(reason);
        assert!(!node.process.log().contains(token));
    }
    let file = node.input_file("token", &tokens[0]);
    let report = node.json(&format!("provider test sso --token-file {file} --role people"));
    assert_eq!((&report["accepted"], &report["groups"]), (&json!(true), &json!(["family"])));

    node.run("role revoke people");
    assert_eq!(error(&node.s3.send(&anna, "PUT /photos/shared/a", "")), (400, "InvalidToken"));
    let anna = session_of(&node.assume_with_token("people", &tokens[0]));
    assert_eq!(statuses(&anna)[0], 200);
    node.run("provider remove sso");
    assert_eq!(error(&node.s3.send(&anna, "PUT /photos/shared/a", "")), (400, "InvalidToken"));
}

#[test]
fn role_trusts_keys_by_id_and_bucket_policies_can_name_it() {
    let node = Node::start();
    let app = node.key("app");
    let child = node.bucket_key(&node.owner, "app");
    node.run("role create reader --trust-key app --max-duration 20m");
    let everyone = json!({ "Statement": { "Effect": "Allow", "Principal": "*", "Action": "sts:AssumeRole" } });
    node.run(&format!("role create open --trust-policy {}", node.input_file("trust.json", &everyone.to_string())));
    let assume = |caller: &Caller, role: &str, extra: (&str, &str)| {
        let arn = format!("arn:aws:iam:::role/{role}");
        node.call("sts", caller, "AssumeRole", &[("RoleArn", &arn), extra])
    };
    let name = |name| ("RoleSessionName", name);
    assert_eq!(error(&assume(&app, "reader", ("DurationSeconds", "1201"))), (400, "ValidationError"));
    for role in ["reader", "open"] {
        assert_eq!(error(&assume(&child, role, name("job"))), DENIED);
    }
    for (key, role, expected, reason) in [
        (app.id(), "reader", 0, "Statement 1 of the trust policy allows"),
        (app.id(), "arn:aws:iam:::role/self", 0, "needs no policy"),
        (app.id(), "arn:aws:iam:::role/missing", 3, "there is no role"),
        (child.id(), "reader", 3, "no statement of the trust policy"),
        (child.id(), "open", 3, "cannot assume a role"),
        ("reader", "open", 3, "is a role"),
    ] {
        let (code, decision) = node.outcome(&format!("key check {key} sts:AssumeRole {role}"));
        assert!(code == Some(expected) && decision.contains(reason), "{decision}");
    }

    let statement = |effect: &str, principal: &str| json!({ "Effect": effect, "Principal": { "AWS": principal }, "Action": "s3:ListBucket", "Resource": "arn:aws:s3:::photos" });
    let statements =
        [statement("Allow", "arn:aws:iam:::role/reader"), statement("Deny", "arn:aws:sts:::assumed-role/reader/old")];
    node.as_owner("PUT /photos?policy", &[], &json!({ "Statement": statements }).to_string());
    for (role, session, status) in [("reader", "job", 200), ("reader", "old", 403), ("open", "job", 403)] {
        let session = session_of(&assume(&app, role, name(session)));
        assert_eq!(node.s3.send(&session, "GET /photos", "").status, status);
    }

    node.run(&format!("key delete {}", app.id()));
    let successor = node.key("app");
    assert_eq!(error(&assume(&successor, "reader", name("job"))), DENIED);
    node.run("role set reader --trust-key app");
    session_of(&assume(&successor, "reader", name("job")));

    for (command, problem) in [
        ("role create self --trust-key app", "reserved"),
        ("role create owner --trust-key app", "already exists"),
        ("role create other --trust-key reader", "reader is a role"),
        ("role create other --trust-key nobody", "no access key nobody"),
        ("role create other --trust-key app --policy missing", "no policy missing"),
        ("role set reader --max-duration 13h", "12 hours"),
        ("role show other", "no role"),
    ] {
        assert!(node.error(command).contains(problem), "{command}");
    }
    node.run("bucket create reports --owner reader");
    assert!(node.error("role delete reader").contains("owns buckets"));
}

#[test]
fn node_limits_what_it_reads_from_a_provider() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let node = Node::start();
    let issuer = Issuer::new(&url);
    let reply = Arc::new(Mutex::new((200, String::new())));
    let server_reply = reply.clone();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().map(Result::unwrap) {
            let lines = BufReader::new(&stream).lines().map(Result::unwrap);
            let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
            let (status, body) = if head.contains(&"authorization: Bearer hunter2".to_owned()) {
                server_reply.lock().clone()
            } else {
                (403, String::new())
            };
            let length = body.len();
            let head = format!(
                "HTTP/1.1 {status} -\r\nlocation: /moved\r\ncontent-length: {length}\r\nconnection: close\r\n\r\n"
            );
            // The node disconnects from a response that is too large.
            let _ = stream.write_all((head + &body).as_bytes());
        }
    });
    let added = node.json(&format!("provider add k8s --issuer {url} --audience trellis"));
    assert!(added["warning"].as_str().unwrap().contains("bearer token"), "{added}");
    node.run("role create pod --trust-provider k8s");
    let token = token(&issuer, "pod", &[]);
    assert_eq!(error(&node.assume_with_token("pod", &token)), (400, "IDPCommunicationError"));

    node.run(&format!("provider set k8s --bearer-token-file {}", node.input_file("bearer", "hunter2\n")));
    for (status, body, problem) in [
        (302, String::new(), "redirects are not followed"),
        (200, "<html>".to_owned(), "not JSON"),
        (200, " ".repeat(300 << 10), "larger than"),
    ] {
        *reply.lock() = (status, body);
        let (code, explanation) = node.outcome("provider test k8s");
        assert!(code == Some(1) && explanation.contains(problem), "{explanation}");
    }
    // One document serves as both the discovery document and the key set.
    let document = json!({ "issuer": url, "jwks_uri": format!("{url}/keys"), "keys": issuer.key_set()["keys"] });
    *reply.lock() = (200, document.to_string());
    assert!(node.run("provider test k8s").contains("key-1"));
    session_of(&node.assume_with_token("pod", &token));
    for output in [node.json("provider show k8s").to_string(), node.run("provider list"), node.process.log()] {
        assert!(!output.contains("hunter2"), "{output}");
    }
}

#[test]
fn only_unrestricted_operators_can_use_the_iam_api() {
    let node = Node::start();
    let operator = node.key("operator --operator");
    let app = node.key("app");
    let trust =
        json!({ "Statement": { "Effect": "Allow", "Principal": { "AWS": app.id() }, "Action": "sts:AssumeRole" } });
    let trust = trust.to_string();
    let document = policy("Allow", "s3:ListBucket", "photos");
    let create = [("RoleName", "ci"), ("AssumeRolePolicyDocument", trust.as_str())];
    let operator_session = session_of(&node.call("sts", &operator, "GetSessionToken", &[]));
    for caller in [&node.owner, &operator_session] {
        assert_eq!(error(&node.call("iam", caller, "CreateRole", &create)), DENIED);
    }
    assert_eq!(error(&node.call("iam", &app, "ListUserPolicies", &[("UserName", "app")])), DENIED);
    let iam = |action: &str, parameters: &[(&str, &str)]| node.call("iam", &operator, action, parameters);
    assert_eq!(element(&iam("CreateRole", &create), "Arn"), "arn:aws:iam:::role/ci");
    assert_eq!(error(&iam("CreateRole", &create)), (409, "EntityAlreadyExists"));
    let session = session_of(&node.call("sts", &app, "AssumeRole", &[("RoleArn", "arn:aws:iam:::role/ci")]));

    for (kind, holder, caller) in [("Role", ("RoleName", "ci"), &session), ("User", ("UserName", "app"), &app)] {
        let call = |verb: &str, document: &str| {
            iam(&format!("{verb}{kind}Policy"), &[holder, ("PolicyName", "list"), ("PolicyDocument", document)])
        };
        assert_eq!(error(&call("Put", "{}")), (400, "MalformedPolicyDocument"));
        assert_eq!(call("Put", &document).status, 200);
        assert_eq!(node.s3.send(caller, "GET /photos", "").status, 200);
        assert!(element(&call("Get", ""), "PolicyDocument").starts_with("%7B%22"));
        assert_eq!(element(&iam(&format!("List{kind}Policies"), &[holder]), "member"), "list");
        assert_eq!(call("Delete", "").status, 200);
        assert_eq!(error(&call("Delete", "")), (404, "NoSuchEntity"));
        assert_eq!(node.s3.send(caller, "GET /photos", "").status, 403);
    }

    let role = |action: &str, parameter: (&str, &str)| iam(action, &[("RoleName", "ci"), parameter]);
    let read = |action: &str| iam(action, &create[..1]);
    assert_eq!(role("UpdateRoleDescription", ("Description", "Builds")).status, 200);
    assert_eq!(role("UpdateRole", ("MaxSessionDuration", "7200")).status, 200);
    let new_trust = trust.replace(app.id(), "owner");
    assert_eq!(role("UpdateAssumeRolePolicy", ("PolicyDocument", &new_trust)).status, 200);
    for response in [read("GetRole"), iam("ListRoles", &[])] {
        assert_eq!(element(&response, "Description"), "Builds");
        assert_eq!(element(&response, "MaxSessionDuration"), "7200");
        assert!(element(&response, "AssumeRolePolicyDocument").contains("owner"));
    }
    let attached = ("PolicyArn", "arn:aws:iam:::policy/list");
    node.run(&format!("policy set list {}", node.input_file("list.json", &document)));
    assert_eq!(role("AttachRolePolicy", attached).status, 200);
    assert_eq!(element(&read("ListAttachedRolePolicies"), "PolicyArn"), attached.1);
    assert_eq!([(); 2].map(|()| role("DetachRolePolicy", attached).status), [200, 404]);
    assert_eq!(error(&node.call("iam", &app, "DeleteRole", &create[..1])), DENIED);
    for status in [200, 404] {
        for action in ["GetRole", "ListRoleTags", "ListInstanceProfilesForRole", "DeleteRole"] {
            assert_eq!(read(action).status, status, "{action}");
        }
    }

    let keys = node.input_file("keys.json", &Issuer::new(ISSUER).key_set().to_string());
    node.run(&format!("provider add sso --issuer {ISSUER} --audience trellis --keys-file {keys}"));
    let duplicate = iam("CreateOpenIDConnectProvider", &[("Url", ISSUER), ("ClientIDList.member.1", "a")]);
    assert_eq!(error(&duplicate), (409, "EntityAlreadyExists"));
    let provider = [("OpenIDConnectProviderArn", "arn:aws:iam:::oidc-provider/id.invalid")];
    assert_eq!(element(&iam("GetOpenIDConnectProvider", &provider), "member"), "trellis");
    for (verb, id) in [("AddClientIDTo", "other"), ("RemoveClientIDFrom", "trellis")] {
        let action = format!("{verb}OpenIDConnectProvider");
        assert_eq!(iam(&action, &[provider[0], ("ClientID", id)]).status, 200);
    }
    assert_eq!(element(&iam("GetOpenIDConnectProvider", &provider), "member"), "other");
    assert_eq!(element(&iam("ListOpenIDConnectProviders", &[]), "Arn"), provider[0].1);
    assert_eq!(iam("DeleteOpenIDConnectProvider", &provider).status, 200);
    assert_eq!(error(&iam("GetOpenIDConnectProvider", &provider)), (404, "NoSuchEntity"));
    let log = node.process.log();
    let is_audited = |outcome| log.lines().any(|line| line.contains("iam:CreateRole") && line.contains(outcome));
    assert!(is_audited("denied") && is_audited("done"), "{log}");
}

#[test]
fn apply_creates_and_changes_roles_and_providers_once() {
    let node = Node::start();
    let issuer = Issuer::new(ISSUER);
    node.input_file("keys.json", &issuer.key_set().to_string());
    node.input_file("secret", "hunter2");
    let file = |subject: &str, duration_s: u32| {
        format!(
            r#"
            [[key]]
            name = "app"

            [[provider]]
            name = "sso"
            issuer = "{ISSUER}"
            audiences = ["trellis"]
            keys_file = "keys.json"
            client_secret_file = "secret"

            [[role]]
            name = "ci"
            max_duration_s = {duration_s}
            trust_policy = '''{{"Statement": [
                {{"Effect": "Allow", "Principal": {{"AWS": "app"}}, "Action": "sts:AssumeRole"}},
                {{"Effect": "Allow", "Principal": {{"Federated": "arn:aws:iam:::oidc-provider/id.invalid"}},
                  "Action": "sts:AssumeRoleWithWebIdentity", "Condition": {{"StringEquals": {{"id.invalid:sub": "{subject}"}}}}}}
            ]}}'''

            [[bucket]]
            name = "builds"
            owner = "owner"
            write = ["ci"]
            "#
        )
    };
    let changes =
        |subject, duration_s| -> Value { node.json(&node.apply_command(&file(subject, duration_s)))["changes"].take() };
    assert!(node.error(&node.apply_command(&file("anna", 1))).contains("role ci: the maximum duration"));
    assert_eq!(node.json("provider list"), json!([]));
    assert_eq!(changes("anna", 3600).as_array().unwrap().len(), 5);
    assert_eq!(changes("anna", 3600), json!([]));
    let session = session_of(&node.assume_with_token("ci", &token(&issuer, "anna", &[])));
    assert_eq!(node.s3.send(&session, "PUT /builds/a", "").status, 200);

    node.input_file("secret", "hunter3");
    assert_eq!(changes("ben", 900), json!(["~ provider sso: secrets", "~ role ci: trust policy, maximum duration"]));
    assert_eq!(changes("ben", 900), json!([]));
    node.run("key delete app");
    assert_eq!(changes("ben", 900), json!(["+ key app", "~ role ci: trust policy"]));
}

#[test]
fn service_account_cannot_assume_a_role_that_denies_its_parent() {
    let node = Node::start();
    let accounts = ["anna", "ben"].map(|name| {
        node.key(name);
        let account = node.key(&format!("{name}-laptop"));
        node.run(&format!("key inherit {name}-laptop --from {name}"));
        account
    });
    let statement =
        |effect: &str, key: &str| json!({ "Effect": effect, "Principal": { "AWS": key }, "Action": "sts:AssumeRole" });
    let trust = json!({ "Statement": [statement("Allow", "*"), statement("Deny", "ben")] });
    node.run(&format!("role create job --trust-policy {}", node.input_file("trust.json", &trust.to_string())));
    let role = [("RoleArn", "arn:aws:iam:::role/job")];
    assert_eq!(accounts.map(|account| node.call("sts", &account, "AssumeRole", &role).status), [200, 403]);
    let (code, decision) = node.outcome("key check ben-laptop sts:AssumeRole job");
    assert!(code == Some(3) && decision.contains("Statement 2"), "{decision}");
}
