//! Tests of the grammar and the evaluation of trust policies.

use serde_json::{Value, json};

use super::*;

const GITHUB: &str = "token.actions.githubusercontent.com";
const ISSUER: &str = "id.example.org:8443/home";

fn parse(statements: Value) -> Result<TrustPolicy, String> {
    TrustPolicy::parse(&json!({ "Version": "2012-10-17", "Statement": statements }).to_string())
}

fn federated(effect: &str, issuer: &str, condition: Value) -> Value {
    json!({
        "Effect": effect,
        "Principal": { "Federated": format!("arn:aws:iam::123456789012:oidc-provider/{issuer}") },
        "Action": "sts:AssumeRoleWithWebIdentity",
        "Condition": condition,
    })
}

fn on_claim(operator: &str, claim: &str, values: Value) -> Value {
    json!({ operator: { format!("{ISSUER}:{claim}"): values } })
}

fn evaluate_token(policy: &TrustPolicy, issuer: &str, claims: Value) -> Result<String, String> {
    let claims = claims.as_object().unwrap();
    (policy.evaluate(Applicant::WebIdentity { issuer, claims }, &[])).map(str::to_owned).map_err(|denial| denial.reason)
}

fn allows_key(policy: &TrustPolicy, id: &str, request: &[(&str, &str)]) -> bool {
    let trusted_keys = &BTreeMap::from([("anna".to_owned(), "TK1".to_owned())]);
    let request: Vec<_> = request.iter().map(|(key, value)| (key.to_string(), value.to_string())).collect();
    policy.evaluate(Applicant::Key { id, trusted_keys }, &request).is_ok()
}

#[test]
fn conditions_compare_the_claims_of_the_named_issuer() {
    let claims =
        json!({ "sub": "system:serviceaccount:web:app", "aud": ["trellis"], "groups": ["a", "b"], "ok": true, "n": 7 });
    for (operator, claim, values, is_allowed) in [
        ("StringEquals", "sub", json!("system:serviceaccount:web:app"), true),
        ("StringEquals", "sub", json!("system:serviceaccount:web:*"), false),
        ("StringLike", "sub", json!(["other", "system:serviceaccount:web:*"]), true),
        ("StringLike", "Sub", json!("*"), false),
        ("StringEquals", "app_id", json!("trellis"), true),
        ("StringEquals", "groups", json!("b"), true),
        ("StringNotEquals", "groups", json!("b"), false),
        ("ForAnyValue:StringEquals", "groups", json!("b"), true),
        ("ForAllValues:StringEquals", "groups", json!("b"), false),
        ("StringEquals", "ok", json!(true), true),
        ("StringEquals", "n", json!(7), true),
        ("StringEquals", "missing", json!("x"), false),
        ("StringEqualsIfExists", "missing", json!("x"), true),
        ("Null", "missing", json!(false), false),
    ] {
        let policy = parse(federated("Allow", ISSUER, on_claim(operator, claim, values))).unwrap();
        let result = evaluate_token(&policy, ISSUER, claims.clone());
        assert_eq!(result.is_ok(), is_allowed, "{operator} {claim}: {result:?}");
        assert!(evaluate_token(&policy, "id.example.org", claims.clone()).is_err());
        assert!(!allows_key(&policy, "TK1", &[]));
    }
}

#[test]
fn denial_overrides_and_the_reason_names_the_statement() {
    let policy = parse(json!([
        federated("Allow", ISSUER, on_claim("StringLike", "sub", json!("staff-*"))),
        federated("Deny", ISSUER, on_claim("StringEquals", "groups", json!("suspended"))),
    ]))
    .unwrap();
    let evaluate = |claims| evaluate_token(&policy, ISSUER, claims);
    assert_eq!(evaluate(json!({ "sub": "staff-1" })).unwrap(), "Statement 1");
    let denial = evaluate(json!({ "sub": "staff-1", "groups": ["staff", "suspended"] })).unwrap_err();
    assert!(denial.starts_with("Statement 2 of the trust policy denies"), "{denial}");
    let mismatch = evaluate(json!({ "sub": "guest" })).unwrap_err();
    assert!(mismatch.ends_with("Statement 1: StringLike fails for id.example.org:8443/home:sub: it is \"guest\""));
}

#[test]
fn key_is_trusted_by_the_id_that_its_name_had() {
    let condition = json!({ "StringEquals": { "sts:ExternalId": "x" }, "IpAddress": { "aws:SourceIp": "10.0.0.0/8" } });
    let principal = json!({ "AWS": ["arn:aws:iam:::user/anna"] });
    let statement = json!({ "Effect": "Allow", "Principal": principal, "Action": ["sts:AssumeRole", "sts:TagSession"], "Condition": condition });
    let policy = parse(statement).unwrap();
    let request = [("sts:ExternalId", "x"), ("aws:SourceIp", "10.1.2.3")];
    assert!(allows_key(&policy, "TK1", &request));
    assert!(!allows_key(&policy, "anna", &request));
    assert!(!allows_key(&policy, "TK1", &request[..1]));
    assert!(!allows_key(&policy, "TK1", &request[1..]));
}

#[test]
fn wildcard_principal_allows_only_keys_but_denies_everyone() {
    let everyone = |effect: &str| json!({ "Effect": effect, "Principal": "*", "Action": "sts:*" });
    let open = parse(everyone("Allow")).unwrap();
    assert!(allows_key(&open, "TK2", &[]));
    assert!(evaluate_token(&open, ISSUER, json!({})).is_err());
    let closed = parse(json!([federated("Allow", ISSUER, json!({})), everyone("Deny")])).unwrap();
    assert!(evaluate_token(&closed, ISSUER, json!({})).is_err());
}

#[test]
fn public_issuer_needs_a_pinned_repository_or_owner() {
    for (issuer, operator, claim, values, is_pinned) in [
        (GITHUB, "StringLike", "sub", json!("repo:acme/site:*"), true),
        (GITHUB, "StringLike", "sub", json!("repo:acme/*"), true),
        (GITHUB, "StringEquals", "repository_owner_id", json!(42), true),
        (GITHUB, "StringLike", "sub", json!("repo:acme*"), false),
        (GITHUB, "StringLike", "sub", json!("repo:*/site:*"), false),
        (GITHUB, "StringLike", "sub", json!("*:acme/site:*"), false),
        (GITHUB, "StringLike", "sub", json!(["repo:acme/*", "*"]), false),
        (GITHUB, "StringEquals", "aud", json!("trellis"), false),
        (GITHUB, "StringEquals", "ref", json!("refs/heads/main"), false),
        (GITHUB, "StringNotEquals", "repository", json!("acme/site"), false),
        (GITHUB, "StringEqualsIfExists", "repository", json!("acme/site"), false),
        (GITHUB, "ForAllValues:StringEquals", "repository", json!("acme/site"), false),
        ("gitlab.com", "StringLike", "sub", json!("project_path:acme/site:*"), true),
        ("gitlab.com", "StringLike", "namespace_path", json!("acm?"), false),
        ("gitlab.com/", "StringEquals", "ref", json!("main"), false),
        ("gitlab.example.org", "StringEquals", "ref", json!("main"), true),
    ] {
        let condition = json!({ operator: { format!("{issuer}:{claim}"): values } });
        let result = parse(federated("Allow", issuer, condition.clone()));
        assert_eq!(result.is_ok(), is_pinned, "{condition}: {result:?}");
    }
    assert!(parse(federated("Allow", GITHUB, json!({}))).unwrap_err().contains("anyone can get a token"));
    assert!(parse(federated("Deny", GITHUB, json!({}))).is_ok());
}

#[test]
fn unsupported_and_misspelt_elements_are_rejected() {
    for (element, value, reason) in [
        ("Effect", json!("allow"), "Effect"),
        ("Resource", json!("*"), "\"Resource\""),
        ("NotPrincipal", json!("*"), "\"NotPrincipal\""),
        ("Principal", json!("*"), "needs a \"Federated\" principal"),
        ("Principal", json!({ "Service": "ec2.amazonaws.com" }), "\"Service\""),
        ("Principal", json!({ "Federated": "*" }), "not the ARN of a provider"),
        ("Principal", json!({ "AWS": "arn:aws:iam:::role/other" }), "not an access key"),
        ("Action", json!("s3:GetObject"), "not supported"),
        ("Action", json!("sts:AssumeRole"), "needs the action"),
        ("Condition", json!({ "StringEquals": { "other.example.org:sub": "a" } }), "ISSUER:CLAIM"),
        ("Condition", on_claim("StringEqual", "sub", json!("a")), "not a condition operator"),
        ("Condition", on_claim("StringEquals", "sub", json!([])), "non-empty"),
        ("Condition", on_claim("StringEquals", "sub", json!("${aws:username}")), "variable"),
    ] {
        let mut statement = federated("Allow", ISSUER, json!({}));
        statement[element] = value;
        let problem = parse(statement).unwrap_err();
        assert!(problem.contains(reason), "{problem}");
    }
    // JSON parsers usually keep only the second block, and with it only some of the conditions.
    let repeated = r#"{"Statement": {"Effect": "Allow", "Principal": "*", "Action": "sts:AssumeRole", "Condition": {
        "StringEquals": {"sts:ExternalId": "a"}, "StringEquals": {"sts:RoleSessionName": "b"}}}}"#;
    assert!(TrustPolicy::parse(repeated).unwrap_err().contains("occurs twice"));
}

#[test]
fn unverified_email_address_allows_nothing_and_escapes_no_denial() {
    let on_email =
        |effect, operator, pattern: &str| federated(effect, ISSUER, on_claim(operator, "email", json!(pattern)));
    let everyone = federated("Allow", ISSUER, json!({}));
    for (statements, if_verified) in [
        (json!([on_email("Allow", "StringLike", "*@example.org")]), true),
        (json!([on_email("Allow", "StringNotLike", "anna@*")]), false),
        (json!([everyone, on_email("Deny", "StringLike", "anna@*")]), false),
        (json!([everyone, on_email("Deny", "StringNotLike", "*@example.org")]), true),
    ] {
        let policy = parse(statements.clone()).unwrap();
        let results = [json!(true), json!("true"), json!(false), json!(null)].map(|verified| {
            evaluate_token(&policy, ISSUER, json!({ "email": "anna@example.org", "email_verified": verified })).is_ok()
        });
        assert_eq!(results, [if_verified, if_verified, false, false], "{statements}");
    }
}

#[test]
fn operator_role_gets_a_warning_unless_a_condition_selects_users() {
    for (effect, operator, claim, value, expected) in [
        ("Allow", "StringLike", "groups", "admins", 0),
        ("Allow", "StringLike", "email", "*@example.org", 0),
        ("Allow", "StringLike", "email", "*@*", 1),
        ("Allow", "StringLike", "sub", "*", 1),
        ("Allow", "StringEquals", "aud", "trellis", 1),
        ("Allow", "StringNotEquals", "sub", "ben", 1),
        ("Allow", "ForAllValues:StringEquals", "groups", "admins", 1),
        ("Deny", "StringEquals", "sub", "ben", 1),
        ("Deny", "StringNotEquals", "sub", "anna", 0),
    ] {
        let mut statements = vec![federated(effect, ISSUER, on_claim(operator, claim, json!(value)))];
        statements.extend((effect == "Deny").then(|| federated("Allow", ISSUER, json!({}))));
        let policy = parse(json!(statements)).unwrap();
        assert_eq!(policy.warnings("admins", true).len(), expected, "{statements:?}");
        assert!(policy.warnings("people", false).is_empty());
    }
    let public = parse(federated("Allow", "accounts.google.com", json!({}))).unwrap();
    assert!(public.warnings("people", false)[0].contains("anyone can create an account"));
}
