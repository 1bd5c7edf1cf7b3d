//! Temporary credentials on a running node: STS, the errors for bad tokens, and the logs.

mod matrix;
mod properties;

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Value, json};

use super::Node;
use super::client::{Caller, Endpoint, Response};
use super::k2v::endpoints;
use crate::support::text;

const FORM: (&str, &str) = ("content-type", "application/x-www-form-urlencoded; charset=utf-8");
const TOKEN: &str = "x-amz-security-token";

/// A policy with one statement.
pub(super) fn policy(effect: &str, action: &str, resource: &str) -> String {
    let statement = json!({ "Effect": effect, "Action": action, "Resource": format!("arn:aws:s3:::{resource}") });
    json!({ "Version": "2012-10-17", "Statement": [statement] }).to_string()
}

/// The text of the first element with this name.
pub(super) fn element<'r>(response: &'r Response, name: &str) -> &'r str {
    let (_, rest) = response.body.split_once(&format!("<{name}>")).unwrap_or_default();
    rest.split('<').next().unwrap()
}

pub(super) fn error(response: &Response) -> (u16, &str) {
    (response.status, element(response, "Code"))
}

fn token_of(session: &Caller) -> &str {
    let Caller::Session { token, .. } = session else {
        panic!("{session:?} is not a session");
    };
    token
}

/// The key and the secret of a session, without its token.
fn without_token(session: &Caller) -> Caller {
    let Caller::Session { id, secret, .. } = session.clone() else {
        panic!("{session:?} is not a session");
    };
    Caller::Key { id, secret }
}

impl Node {
    /// Calls an action of STS or IAM.
    pub(super) fn call(
        &self,
        service: &'static str,
        caller: &Caller,
        action: &str,
        parameters: &[(&str, &str)],
    ) -> Response {
        let encode = |(name, value): &(&str, &str)| format!("&{name}={}", utf8_percent_encode(value, NON_ALPHANUMERIC));
        let body = format!("Action={action}{}", parameters.iter().map(encode).collect::<String>());
        self.s3.for_service(service).send_with(caller, "POST /", &[FORM], &body)
    }

    /// Calls AssumeRole, which must succeed.
    fn assume_role(&self, caller: &Caller, parameters: &[(&str, &str)]) -> Caller {
        let response = self.call("sts", caller, "AssumeRole", parameters);
        assert_eq!(response.status, 200, "{}", response.body);
        let [id, secret, token] =
            ["AccessKeyId", "SecretAccessKey", "SessionToken"].map(|name| element(&response, name).to_owned());
        Caller::Session { id, secret, token }
    }

    /// Waits for a log line that contains all of `parts`.
    fn await_log_line(&mut self, parts: &[&str]) {
        let path = self.home.path().join("dev.log");
        let is_match = |line: &str| parts.iter().all(|part| line.contains(part));
        self.process.wait_until(&format!("it has logged {parts:?}"), || {
            std::fs::read_to_string(&path).unwrap().lines().any(is_match)
        });
    }

    fn k2v(&self) -> Endpoint {
        Endpoint::k2v(&endpoints(self.home.path())[0])
    }
}

#[test]
fn session_policy_applies_to_headers_forms_k2v_and_the_admin_port() {
    let node = Node::start();
    let policy = policy("Allow", "s3:*", "photos/mine*");
    let session = node.assume_role(&node.owner, &[("Policy", &policy), ("RoleSessionName", "job")]);
    for (key, is_allowed) in [("mine", true), ("other", false)] {
        let responses = [
            node.s3.send(&session, &format!("PUT /photos/{key}"), "content"),
            node.s3.post_form(&session, "photos", key),
            node.admin.send(&session, &format!("GET /s3/photos/{key}"), ""),
            node.k2v().send(&session, &format!("PUT /photos/{key}?sort_key=s"), "a"),
        ];
        let expected = if is_allowed { [200, 204, 200, 204] } else { [403; 4] };
        assert_eq!(responses.map(|response| response.status), expected);
    }
    let me: Value = serde_json::from_str(&node.admin.send(&session, "GET /v1/me", "").body).unwrap();
    assert_eq!([&me["id"], &me["session"]["name"]], [node.owner.id(), "job"]);
    assert!(me["ends_ms"].is_u64(), "{me}");
}

#[test]
fn caller_identity_names_the_key_or_the_role() {
    let node = Node::start();
    let id = node.owner.id();
    node.run("role create ci --trust-key owner");
    let role = [("RoleArn", "arn:aws:iam:::role/ci"), ("RoleSessionName", "job")];
    for (caller, arn) in [
        (node.owner.clone(), format!("arn:aws:iam:::user/{id}")),
        (
            node.assume_role(&node.owner, &[("RoleArn", "arn:aws:iam::123456789012:role/self")]),
            "arn:aws:sts:::assumed-role/self/session".to_owned(),
        ),
        (node.assume_role(&node.owner, &role), "arn:aws:sts:::assumed-role/ci/job".to_owned()),
    ] {
        assert_eq!(element(&node.call("sts", &caller, "GetCallerIdentity", &[]), "Arn"), arn);
    }
    let stranger = node.key("stranger");
    let forged = Caller::of_key(&json!({ "id": id, "secret": "wrong" }));
    let unknown = Caller::of_key(&json!({ "id": "unknown", "secret": "wrong" }));
    let large = "x".repeat(64 << 10);
    let cases: [(_, _, &[_], _); 9] = [
        (&stranger, "AssumeRole", &role, (403, "AccessDenied")),
        (&stranger, "AssumeRole", &[("RoleArn", "arn:aws:iam:::role/none")], (403, "AccessDenied")),
        (&forged, "AssumeRole", &[], (403, "SignatureDoesNotMatch")),
        (&unknown, "AssumeRole", &[], (403, "InvalidClientTokenId")),
        (&Caller::Anonymous, "AssumeRole", &[], (403, "MissingAuthenticationToken")),
        (&stranger, "AssumeRole", &[("Policy", "{")], (400, "MalformedPolicyDocument")),
        (&stranger, "GetSessionToken", &[("DurationSeconds", "1")], (400, "ValidationError")),
        (&stranger, "GetFederationToken", &[], (400, "InvalidAction")),
        (&stranger, "AssumeRole", &[("Other", &large)], (400, "MaxMessageLengthExceeded")),
    ];
    for (caller, action, parameters, expected) in cases {
        let response = node.call("sts", caller, action, parameters);
        assert_eq!(error(&response), expected, "{}", response.body);
        assert!(response.body.starts_with("<ErrorResponse"), "{}", response.body);
    }
}

#[test]
fn bad_token_gets_the_error_of_aws_and_only_the_failed_check_is_logged() {
    let mut node = Node::start();
    let [session, other] = [0; 2].map(|_| node.assume_role(&node.owner, &[]));
    let key = without_token(&session);
    let token = token_of(&session);
    let oversized = "A".repeat(7000);
    for (caller, token, reason) in [
        (&node.owner.clone(), token, "an access key that is not temporary"),
        (&key, "not a token", "the token is malformed"),
        (&key, &oversized, "longer than 6144 bytes"),
        (&key, token_of(&other), "belongs to another access key"),
    ] {
        let response = node.s3.send_with(caller, "GET /photos", &[(TOKEN, token)], "");
        assert_eq!(error(&response), (400, "InvalidToken"));
        node.await_log_line(&[response.header("x-amz-request-id").unwrap(), reason]);
        assert!(!node.process.log().contains(token));
    }
    let wrong_secret = Caller::of_key(&json!({ "id": key.id(), "secret": "wrong" }));
    let response = node.s3.send_with(&wrong_secret, "GET /photos", &[(TOKEN, token)], "");
    assert_eq!(error(&response), (403, "SignatureDoesNotMatch"));
    assert_eq!(error(&node.s3.send(&key, "GET /photos", "")), (403, "InvalidAccessKeyId"));
    let response = node.s3.send_with(&Caller::Anonymous, "GET /photos", &[(TOKEN, token)], "");
    assert_eq!(error(&response), (403, "AccessDenied"));

    node.run("key rotate owner");
    assert_eq!(error(&node.s3.send(&session, "GET /photos", "")), (400, "InvalidToken"));
    let response = node.call("sts", &session, "GetCallerIdentity", &[]);
    assert_eq!(error(&response), (403, "InvalidClientTokenId"));
    assert_eq!(node.admin.send(&session, "GET /v1/me", "").status, 401);
}

#[test]
fn waiting_poll_ends_when_its_session_expires_or_is_revoked() {
    let mut node = Node::start();
    let reader = node.key("reader");
    node.run("bucket allow photos --key reader --read");
    node.run("role create ci --trust-key owner");
    node.run("bucket allow photos --key ci --read");
    let revoked = node.assume_role(&node.owner, &[("RoleArn", "arn:aws:iam:::role/ci")]);
    // The session inherits the expiry that its key has when it is issued.
    node.run("key expire reader --in 4s");
    let expiring = node.assume_role(&reader, &[]);
    node.run("key expire reader --never");
    let k2v = node.k2v();
    let poll = "GET /photos/p?sort_key=s&causality_token=AAAAAAAAAAA";
    let polls = [&revoked, &expiring].map(|session| k2v.start(session, poll, &[], ""));
    assert_eq!(k2v.send(&revoked, &format!("{poll}&timeout=1"), "").status, 304);
    node.run("key rotate owner");
    for (poll, code) in polls.into_iter().zip(["InvalidToken", "ExpiredToken"]) {
        let response = Response::read(poll);
        assert!(response.status == 400 && response.body.contains(code), "{}", response.body);
    }
    assert_eq!(error(&node.s3.send(&expiring, "GET /photos", "")), (400, "ExpiredToken"));
    let response = node.call("sts", &expiring, "GetCallerIdentity", &[]);
    assert_eq!(error(&response), (403, "ExpiredToken"));
    node.await_log_line(&["the session has expired"]);
}

#[test]
fn sessions_share_the_rate_limit_and_the_denials_of_their_key() {
    let node = Node::start();
    let sessions = [0; 2].map(|_| node.assume_role(&node.owner, &[]));
    let path = node.home.path().join("policy.json");
    let deny = json!({ "Statement": [{ "Effect": "Deny", "Action": ["sts:*", "s3:PutObject"], "Resource": "*" }] });
    std::fs::write(&path, deny.to_string()).unwrap();
    node.run(&format!("policy set deny {}", text(&path)));
    node.run("policy attach deny --key owner");
    assert_eq!(node.s3.send(&sessions[0], "PUT /photos/a", "").status, 403);
    for action in ["AssumeRole", "GetSessionToken"] {
        assert_eq!(error(&node.call("sts", &node.owner, action, &[])), (403, "AccessDenied"));
    }
    node.run("policy detach deny --key owner");

    // The upload uses the bytes of the next hour.
    node.run("key limit owner --bytes 10B");
    assert_eq!(node.s3.send(&sessions[0], "PUT /photos/a", &"x".repeat(36_000)).status, 200);
    for caller in [&sessions[1], &node.owner] {
        assert_eq!(error(&node.s3.send(caller, "GET /photos", "")), (503, "SlowDown"));
    }
}

#[test]
fn audit_trail_names_the_session_but_not_its_token() {
    let mut node = Node::start();
    let role = node.json("role create admins --trust-key owner --operator --creates-buckets");
    let parameters = [("RoleArn", "arn:aws:iam:::role/admins"), ("RoleSessionName", "job")];
    let session = node.assume_role(&node.owner, &parameters);
    assert_eq!(node.admin.send(&session, "POST /v1/keys", r#"{"name":"new"}"#).status, 200);
    assert_eq!(node.s3.send(&session, "PUT /second", "").status, 200);
    let actor = format!("role {} (session job of {})", role["id"].as_str().unwrap(), node.owner.id());
    for action in ["POST /v1/keys", "CreateBucket"] {
        node.await_log_line(&[&actor, action]);
    }
    assert!(!node.process.log().contains(token_of(&session)));
}
