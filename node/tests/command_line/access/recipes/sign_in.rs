//! The recipes for roles, single sign-on and workloads.

use std::sync::LazyLock;

use serde_json::{Value, json};
use trellis_identity::testing::Issuer;

use super::super::client::{Caller, Response};
use super::super::roles::session_of;
use super::super::sessions::policy;
use super::super::sign_in::{MockProvider, caller_of, redeem};
use super::{Recipe, check_page};

static COMPANY: LazyLock<MockProvider> = LazyLock::new(MockProvider::start);

fn user(recipe: &Recipe, subject: &str, group: &str) -> Caller {
    COMPANY.offer(&COMPANY.id_token(&json!({ "sub": subject, "aud": "trellis", "groups": [group] })));
    let request = json!({ "provider": "company", "redirect_uri": "https://trellis.example.org/console/" });
    caller_of(&redeem(&recipe.node, &request))
}

fn assume_reports(recipe: &Recipe, key: &str) -> Response {
    recipe.node.call("sts", &recipe.key(key), "AssumeRole", &[("RoleArn", "arn:aws:iam:::role/reports")])
}

fn exchange(recipe: &Recipe, issuer: &Issuer, role: &str, mut claims: Value) -> Response {
    claims["aud"] = "trellis".into();
    claims["exp"] = u32::MAX.into();
    recipe.node.assume_with_token(role, &issuer.sign(&claims))
}

/// Runs a recipe after which only the first of two workloads can assume the role and write to the bucket.
fn check_workloads(recipe: &mut Recipe, issuer: &str, role: &str, bucket: &str, claims: [Value; 2]) {
    let issuer = Issuer::new(issuer);
    recipe.save("jwks.json", &issuer.key_set().to_string());
    // With the keys in a file, the node does not contact the issuer.
    recipe.replace(" --keys-file jwks.json", "");
    recipe.replace("provider add", "provider add --keys-file jwks.json");
    recipe.run_all();
    let [allowed, denied] = claims.map(|claims| exchange(recipe, &issuer, role, claims));
    recipe.compare(&allowed, &denied);
    recipe.separates(&session_of(&allowed), &Caller::Anonymous, &format!("PUT /{bucket}/a"));
}

#[test]
fn single_sign_on() {
    check_page(
        "use/single-sign-on.md",
        &[
            ("Set up single sign-on", |recipe| {
                let bucket = "home";
                recipe.node.run(&format!("bucket create {bucket} --owner owner"));
                recipe.save("home.json", &recipe.block("json", 0));
                recipe.save("secret.txt", "client-secret");
                recipe.replace("https://auth.example.org", &COMPANY.url);
                recipe.run_all();
                let [anna, ben] = ["anna", "ben"].map(|name| user(recipe, name, "staff"));
                for method in ["PUT", "GET", "DELETE"] {
                    recipe.separates(&anna, &ben, &format!("{method} /{bucket}/company%3Aanna/a"));
                }
                recipe.separates(&anna, &ben, "GET /home?prefix=company%3Aanna%2F");
                let key = recipe.node.key("anna");
                recipe.node.run("policy attach home --key anna");
                recipe.separates(&key, &anna, &format!("PUT /{bucket}/anna/a"));
            }),
            ("Give a group more access", |recipe| {
                let file = recipe.node.input_file("documents.json", &policy("Allow", "s3:PutObject", "photos/*"));
                recipe.node.run(&format!("policy set documents {file}"));
                recipe.run_all();
                recipe.separates(&user(recipe, "anna", "staff"), &user(recipe, "ben", "editors"), "PUT /photos/a");
            }),
            ("Let operators sign in", |recipe| {
                recipe.run_all();
                let users = [user(recipe, "anna", "it"), user(recipe, "ben", "admins")];
                let [anna, ben] = users.map(|user| recipe.node.admin.send(&user, "GET /v1/keys", ""));
                recipe.compare(&anna, &ben);
                assert_eq!(exchange(recipe, &COMPANY.issuer, "admins", json!({ "sub": "ben" })).status, 403);
            }),
            ("Lock a user out", |recipe| {
                let [members, operators] =
                    ["staff", "it"].map(|group| ["anna", "7f3a9c"].map(|name| user(recipe, name, group)));
                let locked = recipe.block("json", 0).replace("https://auth.example.org", &COMPANY.url);
                recipe.save("locked.json", &locked);
                recipe.run_all();
                recipe.separates(&members[0], &members[1], "PUT /photos/a");
                let [anna, locked] = operators.map(|user| recipe.node.admin.send(&user, "GET /v1/keys", ""));
                recipe.compare(&anna, &locked);
            }),
        ],
        &[],
    );
}

#[test]
fn roles() {
    check_page(
        "use/roles.md",
        &[
            ("Create a role", |recipe| {
                recipe.create_key("anna");
                recipe.create_key("ben");
                recipe.run_all();
                let [anna, ben] = ["anna", "ben"].map(|key| assume_reports(recipe, key));
                recipe.compare(&anna, &ben);
                recipe.separates(&session_of(&anna), &recipe.key("ben"), "GET /photos");
            }),
            ("Trust policies", |recipe| {
                let url = "https://auth.example.org/realms/home";
                let issuer = Issuer::new(url);
                let trust = recipe.block("json", 0);
                let keys = recipe.node.input_file("keys.json", &issuer.key_set().to_string());
                recipe.node.run(&format!("provider add home --issuer {url} --audience trellis --keys-file {keys}"));
                for (network, expected) in [("192.168.1.0", [403, 403]), ("127.0.0.0", [200, 403])] {
                    let file = recipe.node.input_file("trust.json", &trust.replace("192.168.1.0", network));
                    recipe.node.run(&format!("role set reports --trust-policy {file}"));
                    assert_eq!(["anna", "ben"].map(|key| assume_reports(recipe, key).status), expected);
                }
                let [member, guest] = ["family", "guests"]
                    .map(|group| exchange(recipe, &issuer, "reports", json!({ "sub": group, "groups": [group] })));
                recipe.compare(&member, &guest);
            }),
            ("Withdraw trust", |recipe| {
                let earlier = session_of(&assume_reports(recipe, "anna"));
                recipe.run_all();
                recipe.compare(&assume_reports(recipe, "ben"), &assume_reports(recipe, "anna"));
                assert_eq!(recipe.node.s3.send(&earlier, "GET /photos", "").status, 400);
            }),
        ],
        &[],
    );
}

#[test]
fn web_identity() {
    check_page(
        "use/web-identity.md",
        &[
            ("Kubernetes", |recipe| {
                recipe.take("kubectl get");
                recipe.take("kubectl get");
                let pods =
                    ["gallery", "other"].map(|name| json!({ "sub": format!("system:serviceaccount:web:{name}") }));
                check_workloads(recipe, "https://kubernetes.default.svc.cluster.local", "gallery", "photos", pods);
            }),
            ("GitHub Actions", |recipe| {
                recipe.node.run("bucket create site --owner owner");
                let jobs = ["acme/site", "other/site"]
                    .map(|name| json!({ "sub": format!("repo:{name}"), "repository": name, "ref": "refs/heads/main" }));
                check_workloads(recipe, "https://token.actions.githubusercontent.com", "deploy", "site", jobs);
            }),
            ("GitLab", |recipe| {
                let jobs = ["main", "draft"]
                    .map(|name| json!({ "sub": format!("project_path:acme/site:ref_type:branch:ref:{name}") }));
                check_workloads(recipe, "https://gitlab.com", "publish", "site", jobs);
            }),
        ],
        &[],
    );
}
