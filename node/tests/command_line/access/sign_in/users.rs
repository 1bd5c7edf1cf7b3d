//! What separates the users of one role, and which tokens and claims identify them.

use serde_json::{Value, json};

use super::super::Node;
use super::super::client::Caller;
use super::super::roles::session_of;
use super::super::sessions::{element, policy};
use super::{Fixture, assert_fails, caller_of, parse};

impl Fixture {
    fn user(&self, claims: Value) -> Caller {
        caller_of(&self.sign_in(&claims))
    }

    fn status(&self, caller: &Caller, request: &str) -> u16 {
        self.node.s3.send(caller, request, "").status
    }

    /// Replaces the policy of the role `people`.
    fn allow(&self, action: &str, resource: &str) {
        self.change("/v1/policies/home", &json!({ "document": policy("Allow", action, resource) }));
    }
}

#[test]
fn object_belongs_to_the_user_who_wrote_it_in_all_of_their_sessions() {
    let fixture = Fixture::start();
    fixture.allow("s3:PutObject", "photos/*");
    let controls =
        "<OwnershipControls><Rule><ObjectOwnership>ObjectWriter</ObjectOwnership></Rule></OwnershipControls>";
    fixture.node.as_owner("PUT /photos?ownershipControls", &[], controls);
    fixture.node.run("role set people --trust-provider sso --trust-key operator");
    let role = [("RoleArn", "arn:aws:iam:::role/people")];
    let job = session_of(&fixture.node.call("sts", &fixture.operator, "AssumeRole", &role));
    assert_eq!(fixture.status(&fixture.user(json!({})), "PUT /photos/of-anna"), 200);
    assert_eq!(fixture.status(&job, "PUT /photos/of-role"), 200);
    // Both sessions have the same name.
    let [anna, otto] = ["anna", "otto"].map(|name| {
        session_of(&fixture.node.assume_with_token("people", &fixture.provider.id_token(&json!({ "sub": name }))))
    });
    for (request, expected) in [
        ("GET /photos/of-anna", [200, 403, 403]),
        ("GET /photos/of-anna?acl", [200, 403, 403]),
        ("GET /photos/of-role", [403, 403, 200]),
    ] {
        assert_eq!([&anna, &otto, &job].map(|caller| fixture.status(caller, request)), expected, "{request}");
    }

    let identity = fixture.node.call("sts", &job, "GetCallerIdentity", &[]);
    let denial = json!({ "Statement": {
        "Effect": "Deny", "Principal": "*", "Action": "s3:PutObject", "Resource": "arn:aws:s3:::photos/*",
        "Condition": { "StringEquals": { "aws:userid": element(&identity, "UserId") } },
    } });
    fixture.node.as_owner("PUT /photos?policy", &[], &denial.to_string());
    assert_eq!([&anna, &job].map(|caller| fixture.status(caller, "PUT /photos/a")), [200, 403]);
}

#[test]
fn sessions_gain_new_mappings_and_end_when_they_lose_one() {
    let fixture = Fixture::start();
    let node = &fixture.node;
    node.as_owner("PUT /photos/shared/plan", &[], "");
    let many: Vec<String> = (0..2000).map(|number| format!("team-{number}")).chain(["staff".to_owned()]).collect();
    let users = [json!(many), json!(["guests"]), json!([])].map(|groups| fixture.user(json!({ "groups": groups })));
    let reads = || users.each_ref().map(|user| fixture.status(user, "GET /photos/shared/plan"));
    assert_eq!(reads(), [200, 403, 403]);
    for (options, expected) in [
        ("--map-group staff=readers --map-group guests=readers", [200, 200, 403]),
        ("--map-group guests=readers", [400, 200, 403]),
        ("--groups-claim realm.roles", [400, 403, 403]),
    ] {
        node.run(&format!("provider set sso {options}"));
        assert_eq!(reads(), expected, "{options}");
    }

    node.run("role create admins --trust-provider sso --claim realm.roles=it");
    node.run("provider set sso --map-role it=admins --map-role guests=people");
    let response = fixture.sign_in(&json!({ "realm": { "roles": ["guests", "it"] } }));
    assert_eq!(parse(&response)["role"], "admins");
    assert_eq!(fixture.status(&caller_of(&response), "GET /photos/shared/plan"), 200);
    node.run("provider set sso --map-role=");
    assert_eq!(fixture.status(&caller_of(&response), "GET /photos/shared/plan"), 400);
}

#[test]
fn tokens_of_other_clients_and_unverified_addresses_grant_nothing() {
    let fixture = Fixture::start();
    let Fixture { node, provider, .. } = &fixture;
    for (audience, party, expected) in
        [("console", "console", 200), ("console", "wiki", 400), ("workloads", "wiki", 200)]
    {
        let token = provider.id_token(&json!({ "aud": ["wiki", audience], "azp": party }));
        assert_eq!(node.assume_with_token("people", &token).status, expected, "{audience}, {party}");
    }

    let email = "anna@example.org";
    let claims = |is_verified: bool| json!({ "sub": "anna", "email": email, "email_verified": is_verified });
    fixture.allow("s3:PutObject", "photos/${jwt:email}/*");
    node.run("provider set sso --keep-claim email");
    let write = |is_verified| fixture.status(&fixture.user(claims(is_verified)), "PUT /photos/anna%40example.org/a");
    assert_eq!([true, false].map(write), [200, 403]);
    node.run(&format!("provider set sso --keep-claim= --groups-claim email --map-group {email}=readers"));
    assert_fails(&fixture.sign_in(&claims(false)), 403, "has not verified");

    // The userinfo is optional until the trust policy needs one of its claims.
    node.run("provider set sso --map-group=");
    provider.respond("/userinfo", 401, &json!({}));
    fixture.user(json!({}));
    node.run("role set people --trust-provider sso --claim email=*@example.org");
    assert_fails(&fixture.sign_in(&json!({})), 502, "401");
    provider.respond("/userinfo", 200, &claims(true));
    fixture.user(json!({ "email": email }));
    assert_fails(&fixture.sign_in(&json!({ "email": "otto@example.org" })), 403, "has not verified");
    provider.respond("/userinfo", 200, &json!({ "sub": "anna", "email": email }));
    assert_fails(&fixture.sign_in(&json!({ "email_verified": true })), 403, "has not verified");
}

/// A trust policy for the users of the provider `sso` whose group matches a pattern.
fn trust_policy(node: &Node, group: &str) -> String {
    let arn = node.json("provider show sso")["arn"].as_str().unwrap().to_owned();
    let claim = format!("{}:groups", arn.split_once('/').unwrap().1);
    let statement = json!({
        "Effect": "Allow", "Action": "sts:*", "Principal": { "Federated": arn },
        "Condition": { "StringLike": { claim: group } },
    });
    json!({ "Statement": statement }).to_string()
}

/// The roles that the status reports as open.
fn open_roles(fixture: &Fixture) -> Vec<Value> {
    let status = parse(&fixture.node.admin.send(&fixture.operator, "GET /v1/status", ""));
    let problems = status["overall"]["problems"].as_array().unwrap().iter();
    let problems = problems.filter(|problem| problem["code"] == "role-open");
    problems.map(|problem| problem["subject"].clone()).collect()
}

#[test]
fn no_change_opens_an_operator_role_or_a_mapped_role_to_all_users() {
    let fixture = Fixture::start();
    let node = &fixture.node;
    let everyone = trust_policy(&fixture.node, "*");
    node.run("role create all --trust-provider sso");
    node.run("role create admins --trust-provider sso --claim groups=it --operator");
    node.run("role create accounting --trust-provider sso --claim groups=finance");
    node.run("provider set sso --map-role finance=accounting --map-role hr=later");
    let state = || [node.json("role list"), node.json("provider show sso")["settings"].take()];
    let before = state();
    let assert_rejected = |command: &str| {
        let error = node.error(command);
        assert!(error.contains("lets every user of"), "{command}: {error}");
    };
    for command in [
        "role create new --trust-provider sso --operator",
        "role create later --trust-provider sso",
        "role set all --operator",
        "key allow all --operator --create-buckets",
        "role set admins --trust-provider sso --subject *",
        "role set accounting --trust-provider sso",
        "provider set sso --map-role finance=all",
    ] {
        assert_rejected(command);
    }
    let provider = format!("[[provider]]\nname = 'sso'\nissuer = '{}'\n", fixture.provider.url);
    for declaration in [
        format!("[[role]]\nname = 'new'\noperator = true\ntrust_policy = '{everyone}'"),
        format!("[[role]]\nname = 'accounting'\ntrust_policy = '{everyone}'"),
        format!("{provider}roles = [['it', 'all']]"),
    ] {
        assert_rejected(&node.apply_command(&format!("[[key]]\nname = 'unapplied'\n{declaration}")));
    }
    for (action, name, parameter) in
        [("CreateRole", "later", "AssumeRolePolicyDocument"), ("UpdateAssumeRolePolicy", "admins", "PolicyDocument")]
    {
        let parameters = [("RoleName", name), (parameter, everyone.as_str())];
        let response = node.call("iam", &fixture.operator, action, &parameters);
        assert_fails(&response, 400, "lets every user of");
    }
    assert_eq!(state(), before);
    assert!(!node.run("key list").contains("unapplied"));
    assert!(open_roles(&fixture).is_empty());

    // One file can restrict a role and map it, while it removes the mapping of another role and opens that.
    let restricted = trust_policy(node, "it");
    node.run(&node.apply_command(&format!(
        "{provider}roles = [['it', 'all']]\n\
         [[role]]\nname = 'accounting'\ntrust_policy = '{everyone}'\n\
         [[role]]\nname = 'all'\ntrust_policy = '{restricted}'"
    )));
}

#[test]
fn restored_open_roles_are_a_problem_until_they_are_restricted() {
    let fixture = Fixture::start();
    let node = &fixture.node;
    let everyone = trust_policy(&fixture.node, "*");
    let apply = node.apply_command(&format!(
        "[[provider]]\nname = 'sso'\nissuer = '{}'\nroles = [['finance', 'accounting']]\n\
         [[role]]\nname = 'accounting'\ntrust_policy = '{everyone}'\n\
         [[role]]\nname = 'admins'\noperator = true\ntrust_policy = '{everyone}'",
        fixture.provider.url
    ));
    node.run(&format!("{apply} --for-restore"));
    node.run(&apply);
    node.run("role set admins --max-duration 2h");
    node.run("provider set sso --keep-claim email");
    assert_eq!(open_roles(&fixture), ["accounting", "admins"]);

    node.run("role set admins --trust-provider sso --claim groups=it");
    assert_eq!(open_roles(&fixture), ["accounting"]);
    node.run("provider set sso --map-role=");
    assert!(open_roles(&fixture).is_empty());
}

#[test]
fn userinfo_lifts_a_deny_only_for_a_kept_claim() {
    let fixture = Fixture::start();
    let node = &fixture.node;
    let provider = &fixture.provider;
    let arn = node.json("provider show sso")["arn"].as_str().unwrap().to_owned();
    let team = format!("{}:team", arn.split_once('/').unwrap().1);
    let trust = json!({ "Statement": [
        { "Effect": "Allow", "Action": "sts:*", "Principal": { "Federated": arn } },
        { "Effect": "Deny", "Action": "sts:*", "Principal": { "Federated": arn },
          "Condition": { "StringNotEquals": { team: "blue" } } },
    ] });
    let file = node.input_file("trust.json", &trust.to_string());
    node.run(&format!("role set people --trust-policy {file}"));
    provider.respond("/userinfo", 200, &json!({ "sub": "anna", "team": "blue" }));
    for (kept, expected) in [("", 403), ("team", 200)] {
        node.run(&format!("provider set sso --keep-claim={kept}"));
        assert_eq!(fixture.sign_in(&json!({ "groups": ["staff"] })).status, expected);
    }
}
