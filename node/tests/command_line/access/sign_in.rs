//! The routes of single sign-on, with a provider on the loopback interface whose responses the test chooses.

mod provider;
mod users;

use serde_json::{Value, json};

use super::Node;
use super::client::{Caller, Response, base64};
pub(super) use provider::MockProvider;

const CLIENT_SECRET: &str = "s3cret+/&word";
const CODE: &str = "one-time/code";
const ACCESS_TOKEN: &str = "opaque-access-token";
const VERIFIER: &str = "0123456789-0123456789-0123456789-0123456789";
const REDIRECT_URI: &str = "https://trellis.test/console/";

/// A node with the provider `sso`. Each user has a folder in `photos`, and the group `staff` may read `photos/shared/`.
struct Fixture {
    node: Node,
    operator: Caller,
    provider: MockProvider,
}

fn merged(mut base: Value, changes: &Value) -> Value {
    let fields = base.as_object_mut().unwrap();
    fields.extend(changes.as_object().unwrap().clone());
    fields.retain(|_, value| !value.is_null());
    base
}

fn parse(response: &Response) -> Value {
    assert_eq!(response.status, 200, "{}", response.body);
    serde_json::from_str(&response.body).unwrap()
}

#[track_caller]
fn assert_fails(response: &Response, status: u16, reason: &str) {
    let is_expected = response.status == status && response.body.contains(reason);
    assert!(is_expected, "{reason}: {} {}", response.status, response.body);
}

/// Does what the console does when the provider has redirected back.
pub(super) fn redeem(node: &Node, changes: &Value) -> Response {
    let request = json!({
        "provider": "sso", "code": CODE, "verifier": VERIFIER, "nonce": "expected", "redirect_uri": REDIRECT_URI,
    });
    let body = merged(request, changes).to_string();
    node.admin.send(&Caller::Anonymous, "POST /v1/sign-in", &body)
}

pub(super) fn caller_of(response: &Response) -> Caller {
    let session = parse(response);
    let [id, secret, token] =
        ["access_key_id", "secret_access_key", "session_token"].map(|name| session[name].as_str().unwrap().to_owned());
    Caller::Session { id, secret, token }
}

impl Fixture {
    fn start() -> Fixture {
        let node = Node::start();
        let fixture = Fixture { operator: node.key("operator --operator"), node, provider: MockProvider::start() };
        fixture.configure();
        fixture
    }

    fn configure(&self) {
        let policy = |statement: Value| json!({ "Version": "2012-10-17", "Statement": [statement] }).to_string();
        let allow = |action: &str, keys: &str| {
            let statement =
                json!({ "Effect": "Allow", "Action": action, "Resource": format!("arn:aws:s3:::photos/{keys}") });
            json!({ "document": policy(statement) })
        };
        self.change("/v1/policies/home", &allow("s3:*", "${jwt:sub}/*"));
        self.change("/v1/policies/shared", &allow("s3:GetObject", "shared/*"));
        self.change("/v1/groups/readers", &json!({ "policies": ["shared"] }));
        let name = self.provider.url.strip_prefix("http://").unwrap();
        let trust_policy = policy(json!({
            "Effect": "Allow", "Action": "sts:AssumeRoleWithWebIdentity",
            "Principal": { "Federated": format!("arn:aws:iam:::oidc-provider/{name}") },
            "Condition": { "StringEquals": { format!("{name}:sub"): ["anna", "otto"] } },
        }));
        let provider = json!({ "name": "sso", "settings": self.settings(), "client_secret": CLIENT_SECRET });
        self.change("/v1/providers", &provider);
        let role =
            json!({ "name": "people", "trust_policy": trust_policy, "policies": ["home"], "max_duration_s": 7200 });
        self.change("/v1/roles", &role);
    }

    fn settings(&self) -> Value {
        json!({
            "issuer": self.provider.url, "audiences": ["workloads"], "client_id": "console", "redirect_uris": [REDIRECT_URI],
            "default_role": "people", "groups": { "staff": ["readers"] },
        })
    }

    fn change(&self, path: &str, body: &Value) {
        parse(&(self.node.admin).send(&self.operator, &format!("POST {path}"), &body.to_string()));
    }

    fn post(&self, changes: &Value) -> Response {
        redeem(&self.node, changes)
    }

    fn sign_in(&self, claims: &Value) -> Response {
        self.provider.offer(&self.provider.id_token(claims));
        self.post(&json!({}))
    }

    fn get(&self, path: &str) -> Response {
        self.node.admin.send(&Caller::Anonymous, &format!("GET {path}"), "")
    }

    fn send_as(&self, session: &Value, request: &str) -> Response {
        let caller = Caller::of_key(&json!({ "id": session["access_key_id"], "secret": session["secret_access_key"] }));
        let token = [("x-amz-security-token", session["session_token"].as_str().unwrap())];
        self.node.admin.send_with(&caller, request, &token, "")
    }
}

#[test]
fn code_is_redeemed_for_a_session_with_the_folders_and_groups_of_its_user() {
    let fixture = Fixture::start();
    fixture.node.as_owner("PUT /photos/shared/plan", &[], "content");
    let workloads =
        json!({ "issuer": "https://ci.test", "audiences": ["ci"], "keys": fixture.provider.issuer.key_set() });
    fixture.change("/v1/providers", &json!({ "name": "ci", "settings": workloads }));
    let choices = json!([{ "name": "sso", "redirect_uris": [REDIRECT_URI] }]);
    assert_eq!(parse(&fixture.get("/v1/sign-in")), choices);
    assert_fails(&fixture.get("/v1/sign-in/ci"), 404, "no provider with this name");
    let parameters = json!({
        "name": "sso", "issuer": fixture.provider.url, "sends_issuer": true, "client_id": "console",
        "authorization_endpoint": format!("{}/authorize", fixture.provider.url), "scopes": ["openid", "profile", "email"],
    });
    assert_eq!(parse(&fixture.get("/v1/sign-in/sso")), parameters);

    let id_token = fixture.provider.id_token(&json!({ "groups": ["staff"], "preferred_username": "Anna" }));
    fixture.provider.offer(&id_token);
    let response = fixture.post(&json!({}));
    assert_eq!(response.header("cache-control"), Some("no-store"));
    let anna = parse(&response);
    assert_eq!([&anna["subject"], &anna["name"], &anna["role"]], ["anna", "Anna", "people"]);
    let request = fixture.provider.take_request("/token").unwrap();
    let credentials = base64(b"console:s3cret%2B%2F%26word");
    let form = format!(
        "grant_type=authorization_code&code=one-time%2Fcode&redirect_uri=https%3A%2F%2Ftrellis.test%2Fconsole%2F\
         &code_verifier={VERIFIER}"
    );
    assert!(request.contains(&credentials) && request.ends_with(&form), "{request}");
    assert_eq!(fixture.provider.take_request("/userinfo"), None);
    for (request, status) in [
        ("PUT /s3/photos/anna/file", 200),
        ("PUT /s3/photos/otto/file", 403),
        ("GET /s3/photos/shared/plan", 200),
        ("GET /v1/keys", 403),
    ] {
        assert_eq!(fixture.send_as(&anna, request).status, status, "{request}");
    }
    let folders = json!([
        { "bucket": "photos", "prefix": "anna/", "reads": true, "writes": true },
        { "bucket": "photos", "prefix": "shared/", "reads": true, "writes": false },
    ]);
    let me = parse(&fixture.send_as(&anna, "GET /v1/me"));
    assert_eq!(me["folders"], folders, "{me}");

    // The userinfo supplies missing claims, and never replaces those of the ID token.
    fixture.provider.respond("/userinfo", 200, &json!({ "sub": "otto", "groups": ["staff"], "name": "Other" }));
    let otto = parse(&fixture.sign_in(&json!({ "sub": "otto", "groups": null, "name": "Otto" })));
    assert!(fixture.provider.take_request("/userinfo").unwrap().contains(ACCESS_TOKEN));
    assert_eq!(otto["name"], "Otto");
    assert_eq!(fixture.send_as(&otto, "GET /s3/photos/shared/plan").status, 200);
    let without_groups = parse(&fixture.sign_in(&json!({ "sub": "otto" })));
    assert_eq!(fixture.send_as(&without_groups, "GET /s3/photos/shared/plan").status, 403);

    fixture.provider.publish(&["client_secret_post"]);
    fixture.change("/v1/providers/sso", &json!({ "settings": fixture.settings() }));
    parse(&fixture.sign_in(&json!({})));
    let request = fixture.provider.take_request("/token").unwrap();
    assert!(request.ends_with("&client_id=console&client_secret=s3cret%2B%2F%26word"), "{request}");
    fixture.change("/v1/providers/sso", &json!({ "settings": fixture.settings(), "client_secret": "" }));
    parse(&fixture.sign_in(&json!({})));
    let request = fixture.provider.take_request("/token").unwrap();
    assert!(request.ends_with("&client_id=console") && !request.contains("Basic"), "{request}");

    let log = fixture.node.process.log();
    let entry = "actor=\"subject anna of provider sso\" via=\"admin-port\"";
    assert!(log.lines().any(|line| line.contains(entry) && line.contains("outcome=\"done\"")), "{log}");
    let issued = ["secret_access_key", "session_token"].map(|field| anna[field].as_str().unwrap());
    for secret in [CODE, VERIFIER, ACCESS_TOKEN, CLIENT_SECRET, id_token.as_str()].into_iter().chain(issued) {
        assert!(!log.contains(secret), "{secret} in:\n{log}");
    }
}

#[test]
fn invalid_sign_ins_fail_with_their_reason_until_they_are_throttled() {
    let fixture = Fixture::start();
    for (changes, status, reason) in [
        (json!({ "code": null }), 400, "missing field"),
        (json!({ "code": "c".repeat(10_000) }), 400, "too"),
        (json!({ "nonce": "" }), 400, "`nonce` must have"),
        (json!({ "verifier": "short" }), 400, "`verifier` must have"),
        (json!({ "provider": "other" }), 404, "no provider with this name"),
        (json!({ "redirect_uri": "https://other.test/" }), 400, "not a redirect URI"),
    ] {
        assert_fails(&fixture.post(&changes), status, reason);
    }
    assert_eq!(fixture.provider.take_request("/token"), None);

    for (claims, status, reason) in [
        (json!({ "nonce": "replayed" }), 400, "nonce"),
        (json!({ "nonce": null }), 400, "nonce"),
        (json!({ "aud": "workloads" }), 400, "another client"),
        (json!({ "aud": ["console", "other"], "azp": "other" }), 400, "another client"),
        (json!({ "iss": "https://other.test" }), 400, "iss"),
        (json!({ "exp": 1_000_000_000 }), 400, "expired"),
        (json!({ "sub": "mallory" }), 403, "may not use this cluster"),
    ] {
        assert_fails(&fixture.sign_in(&claims), status, reason);
    }
    for (status, reason) in [(200, "another subject"), (500, "userinfo request")] {
        fixture.provider.respond("/userinfo", status, &json!({ "sub": "otto", "groups": ["staff"] }));
        assert_fails(&fixture.sign_in(&json!({ "groups": null })), 502, reason);
    }
    for (status, body, expected_status, reason) in [
        (400, json!({ "error": "invalid_grant", "error_description": CODE }), 400, "sign in again"),
        (401, json!({ "error": "invalid_client" }), 502, "client secret"),
        (200, json!({ "access_token": ACCESS_TOKEN }), 502, "did not return an ID token"),
    ] {
        fixture.provider.respond("/token", status, &body);
        assert_fails(&fixture.post(&json!({})), expected_status, reason);
    }

    fixture.provider.stop();
    assert_fails(&fixture.post(&json!({})), 502, "sign in with an access key");
    // The bound allows for a window that ends during the loop.
    assert!((0..50).any(|_| fixture.post(&json!({})).status == 429));
    parse(&fixture.get("/v1/sign-in"));
    parse(&fixture.node.admin.send(&fixture.operator, "GET /v1/me", ""));
    let log = fixture.node.process.log();
    assert!(log.contains("sign-in failed") && log.contains("outcome=\"denied\""), "{log}");
    assert!(!log.contains(CODE) && !log.contains("eyJ"), "{log}");
}
