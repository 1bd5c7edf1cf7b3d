//! Compares the report with real requests, and two users of one role with each other, under seeded random rules.

#![expect(clippy::print_stdout, reason = "the output describes a failure")]

use std::collections::BTreeSet;
use std::ops::Range;

use fastrand::Rng;
use serde_json::{Value, json};
use trellis_admin::{BucketAccess, EffectiveAccess};

use super::{add_provider, set_policy};
use crate::access::Node;
use crate::access::client::Caller;
use crate::access::roles::session_of;
use crate::access::sessions::{element, policy};

/// The policies of the key `anna`, of the role `people`, and of the group `staff`.
const POLICIES: [&str; 3] = ["key", "role", "group"];
const FOLDERS: [&str; 5] = ["", "anna/", "sso:one/", "shared/", "shared/secret/"];
const ACTIONS: [&str; 5] = ["s3:*", "s3:*", "s3:*Object", "s3:Get*", "s3:Put*"];
#[rustfmt::skip]
const RESOURCES: [&str; 8] = [
    "*", "photos*", "photos/*", "photos/shared/*", "photos/shared/secret/*", "photos/${aws:username}/*", "*/secret/*",
    "photos/shared/?",
];

/// A node with the role `people`. Of its users `one` and `two`, the first is in the mapped group `staff`.
struct Fixture {
    node: Node,
    operator: Caller,
    anna: Caller,
    /// Their sessions have the same name.
    users: [Caller; 2],
}

/// A real request, with the terms in which a report and a check describe it.
struct Probe {
    request: String,
    operation: &'static str,
    action: &'static str,
    key: String,
}

impl Fixture {
    fn start() -> Fixture {
        let node = Node::start();
        node.allow_public_acls("photos");
        let operator = node.key("operator --operator");
        let anna = node.key("anna");
        for name in POLICIES {
            set_policy(&node, name, &policy("Allow", "s3:GetObject", "unrelated/*"));
        }
        node.run("policy attach key --key anna");
        node.run("group create staff --policy group");
        let issuer = add_provider(&node, "--map-group staff=staff");
        node.run("role create people --trust-provider sso --policy role");
        let users = [("one", "staff"), ("two", "guests")].map(|(subject, group)| {
            let claims = json!({ "sub": subject, "aud": "trellis", "exp": u32::MAX, "groups": [group] });
            session_of(&node.assume_with_token("people", &issuer.sign(&claims)))
        });
        Fixture { node, operator, anna, users }
    }

    fn admin(&self, request: &str, body: &Value) -> Value {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        let response = self.node.admin.send(&self.operator, request, &body);
        assert_eq!(response.status, 200, "{request} {body}: {}", response.body);
        serde_json::from_str(&response.body).unwrap()
    }

    fn is_allowed(&self, caller: &Caller, request: &str) -> bool {
        let response = self.node.s3.send(caller, &request.replace(':', "%3A"), "");
        // The empty policy is malformed, so that the probe changes nothing.
        let is_allowed = response.status < 300 || element(&response, "Code") == "MalformedPolicy";
        assert!(is_allowed || element(&response, "Code") == "AccessDenied", "{request}: {}", response.body);
        is_allowed
    }

    fn grant(&self, key: &str, change: &str) {
        for change in ["deny-all", change] {
            self.admin("POST /v1/buckets/photos/rights", &json!({ "key": key, "change": change }));
        }
    }

    fn set_object_acl(&self, folder: &str, header: (&str, &str)) {
        let request = format!("PUT /photos/{folder}r?acl").replace(':', "%3A");
        self.node.as_owner(&request, &[header], "");
    }

    fn set_random_rules(&self, rng: &mut Rng) {
        self.node.as_owner("DELETE /photos?policy", &[], "");
        self.node.as_owner("PUT /photos?acl", &[("x-amz-acl", "private")], "");
        for folder in FOLDERS {
            self.set_object_acl(folder, ("x-amz-acl", "private"));
        }
        self.grant("*", if rng.u8(..6) == 0 { "allow-read" } else { "deny-all" });
        for key in ["anna", "people"] {
            self.grant(key, rng.choice(["deny-all", "deny-all", "allow-read", "allow-write"]).unwrap());
        }
        let acl = rng.choice(["private", "private", "private", "authenticated-read", "public-read-write"]);
        self.node.as_owner("PUT /photos?acl", &[("x-amz-acl", acl.unwrap())], "");
        for name in POLICIES {
            self.admin(&format!("POST /v1/policies/{name}"), &json!({ "document": random_policy(rng, false) }));
        }
        let limit = if rng.bool() { random_policy(rng, false) } else { String::new() };
        self.admin("POST /v1/keys/laptop/policies", &json!({ "limit": limit }));
        let role_id = self.node.json("role show people")["id"].as_str().unwrap().to_owned();
        for folder in FOLDERS {
            let grantee = format!("id={}", rng.choice([self.anna.id(), &role_id]).unwrap());
            let header = match rng.u8(..12) {
                0 => ("x-amz-acl", "public-read"),
                1 => ("x-amz-grant-read", grantee.as_str()),
                2 => ("x-amz-grant-full-control", grantee.as_str()),
                _ => ("x-amz-acl", "private"),
            };
            self.set_object_acl(folder, header);
        }
        if rng.u8(..4) > 0 {
            self.node.as_owner("PUT /photos?policy", &[], &random_policy(rng, true));
        }
    }
}

fn document(statements: &[Value]) -> String {
    json!({ "Version": "2012-10-17", "Statement": statements }).to_string()
}

fn random_policy(rng: &mut Rng, is_of_bucket: bool) -> String {
    let mut statements = Vec::new();
    for _ in 0..rng.usize(1..4) {
        let effect = if rng.u8(..4) == 0 { "Deny" } else { "Allow" };
        let element = if rng.u8(..6) == 0 { "NotResource" } else { "Resource" };
        let resource = format!("arn:aws:s3:::{}", rng.choice(RESOURCES).unwrap());
        let mut statement = json!({ "Effect": effect, "Action": rng.choice(ACTIONS), element: resource });
        statement["Condition"] = match rng.u8(..10) {
            0 => json!({ "Bool": { "aws:SecureTransport": rng.bool().to_string() } }),
            1 => json!({ "StringEquals": { "aws:username": rng.choice(["anna", "sso:one", "people"]) } }),
            2 => json!({ "StringNotEquals": { "aws:PrincipalType": "User" } }),
            3 if !is_of_bucket => json!({ "StringEquals": { "jwt:sub": "two" } }),
            _ => json!({}),
        };
        if is_of_bucket {
            statement["Principal"] = json!({ "AWS": rng.choice(["*", "anna", "laptop", "people"]) });
        }
        statements.push(statement);
    }
    let document = document(&statements);
    println!("{document}");
    document
}

fn probes() -> Vec<Probe> {
    let probe = |request, operation, action, key| Probe { request, operation, action, key };
    let mut probes = vec![
        probe("GET /photos".to_owned(), "list", "ListBucket", String::new()),
        probe("PUT /photos?policy".to_owned(), "manage", "PutBucketPolicy", String::new()),
    ];
    for folder in FOLDERS {
        for (method, operation, action, name) in [
            ("GET", "read", "GetObject", "r"),
            ("PUT", "write", "PutObject", "w"),
            ("DELETE", "delete", "DeleteObject", "w"),
        ] {
            let key = format!("{folder}{name}");
            probes.push(probe(format!("{method} /photos/{key}"), operation, action, key));
        }
    }
    probes
}

/// Whether the report promises a request to a caller, and whether it states that the request may be allowed.
fn bounds(report: &BucketAccess, name: &str, role: Option<&str>, probe: &Probe) -> (bool, bool) {
    let covers = |access: &&EffectiveAccess| access.allows(probe.operation) && probe.key.starts_with(&access.prefix);
    let own = report.permissions.iter().filter(|permission| permission.name == name);
    let own: Vec<&EffectiveAccess> = (own.flat_map(|permission| &permission.access))
        .filter(|access| access.through_role.as_deref() == role)
        .chain(report.public.iter().filter(|_| name == "*"))
        .filter(covers)
        .collect();
    let is_public = report.public.iter().any(|access| covers(&access));
    (own.iter().any(|access| !access.partial), is_public || !own.is_empty())
}

fn compare_report_with_requests(seeds: Range<u64>) {
    let fixture = Fixture::start();
    let node = &fixture.node;
    let laptop = node.key("laptop");
    let child = node.bucket_key(&node.owner, "app");
    node.run("key inherit laptop --from anna");
    node.run("role create job --trust-key anna --policy role");
    let job = session_of(&node.call("sts", &fixture.anna, "AssumeRole", &[("RoleArn", "arn:aws:iam:::role/job")]));
    for folder in FOLDERS {
        assert!(fixture.is_allowed(&node.owner, &format!("PUT /photos/{folder}r")));
    }
    let callers = [
        (&Caller::Anonymous, "*", None, json!({})),
        (&node.owner, "owner", None, json!({})),
        (&child, "photos/app", None, json!({})),
        (&fixture.anna, "anna", None, json!({})),
        (&laptop, "laptop", None, json!({})),
        (&job, "anna", Some("job"), json!({})),
        (&fixture.users[0], "people", None, json!({ "jwt:sub": "one", "jwt:groups": "other\nstaff" })),
        (&fixture.users[1], "people", None, json!({ "jwt:sub": "two" })),
    ];
    let mut exact = 0;
    let mut total = 0;
    for seed in seeds {
        println!("seed {seed}");
        let mut rng = Rng::with_seed(seed);
        fixture.set_random_rules(&mut rng);
        let report = fixture.admin("GET /v1/buckets/photos/access", &Value::Null);
        let report: BucketAccess = serde_json::from_value(report).unwrap();
        let of_anna = report.permissions.iter().filter(|permission| permission.name == "anna");
        assert_eq!(fixture.admin("GET /v1/keys/anna", &Value::Null)["permissions"], json!(Vec::from_iter(of_anna)));
        let report = fixture.admin("GET /v1/buckets/photos/access/objects", &Value::Null);
        let report: BucketAccess = serde_json::from_value(report).unwrap();
        for (caller, name, role, claims) in &callers {
            for probe in probes() {
                let case = format!("seed {seed}: {name} {role:?} {claims}: {}", probe.request);
                let is_allowed = fixture.is_allowed(caller, &probe.request);
                let (is_certain, is_possible) = bounds(&report, name, *role, &probe);
                assert!(if is_allowed { is_possible } else { !is_certain }, "{case}: {report:#?}");
                (exact, total) = (exact + u32::from(is_certain == is_possible), total + 1);
                if *name != "*" && rng.u8(..4) == 0 {
                    let mut check = json!({ "action": probe.action, "resource": format!("photos/{}", probe.key), "context": claims });
                    check["context"]["aws:SecureTransport"] = "false".into();
                    let route = format!("POST /v1/keys/{}/check", role.unwrap_or(name).replace('/', "%2F"));
                    assert_eq!(fixture.admin(&route, &check)["allowed"], is_allowed, "{case}");
                }
            }
        }
    }
    // Otherwise a report could pass by calling everything possible.
    assert!(exact * 2 > total, "the report decides only {exact} of {total} requests");
}

fn compare_users_of_one_role(seeds: Range<u64>) {
    let fixture = Fixture::start();
    let node = &fixture.node;
    let mut outcomes = BTreeSet::new();
    let role_id = node.json("role show people")["id"].as_str().unwrap().to_owned();
    let allow = |action: &str, folder: &str| json!({ "Effect": "Allow", "Action": action, "Resource": format!("arn:aws:s3:::photos/{folder}/*") });
    let variables =
        [("aws:username", "sso:".to_owned()), ("aws:userid", format!("{role_id}:sso:")), ("jwt:sub", String::new())];
    for seed in seeds {
        let mut rng = Rng::with_seed(seed);
        let (variable, stem) = rng.choice(&variables).unwrap();
        let mut of_role = vec![allow("s3:*", "shared")];
        let mut of_bucket = vec![allow("s3:PutObject", "inbox")];
        let home = if *variable == "jwt:sub" || rng.bool() { &mut of_role } else { &mut of_bucket };
        home.push(allow("s3:*", &format!("${{{variable}}}")));
        for statement in &mut of_bucket {
            statement["Principal"] = json!({ "AWS": "people" });
        }
        node.as_owner("PUT /photos?policy", &[], &document(&of_bucket));
        for (name, statements) in [("role", of_role), ("group", vec![allow("s3:*", "staff")])] {
            fixture.admin(&format!("POST /v1/policies/{name}"), &json!({ "document": document(&statements) }));
        }
        let grant = rng.choice(["deny-all", "deny-all", "deny-all", "allow-read", "allow-write"]).unwrap();
        fixture.grant("people", grant);
        let ownership = rng.choice(["ObjectWriter", "BucketOwnerPreferred", "BucketOwnerEnforced"]).unwrap();
        let rule = format!("<Rule><ObjectOwnership>{ownership}</ObjectOwnership></Rule>");
        node.as_owner("PUT /photos?ownershipControls", &[], &format!("<OwnershipControls>{rule}</OwnershipControls>"));

        let homes = ["one", "two"].map(|subject| format!("{stem}{subject}"));
        let session_id = format!("{role_id}:job");
        let writer = rng.usize(..2);
        for folder in ["shared", "staff", "inbox", "people", &role_id, &session_id, &homes[0], &homes[1]] {
            let is_given = |user: usize| {
                grant == "allow-write"
                    || folder == "shared"
                    || folder == homes[user]
                    || (folder == "staff" && user == 0)
            };
            let object = format!("/photos/{folder}/{seed}");
            let case = format!("seed {seed}: {variable}, {grant}, {ownership}");
            let writes = fixture.is_allowed(&fixture.users[writer], &format!("PUT {object}"));
            assert_eq!(writes, is_given(writer) || folder == "inbox", "{case}: PUT {object}");
            if !writes {
                continue;
            }
            let upload =
                node.s3.send(&fixture.users[writer], &format!("POST {object}?uploads").replace(':', "%3A"), "");
            let upload = format!("?uploadId={}", element(&upload, "UploadId"));
            assert!(fixture.is_allowed(&fixture.users[writer], &format!("GET {object}{upload}")), "{case}");
            for (method, query) in [("GET", ""), ("GET", "?acl"), ("GET", &upload), ("DELETE", &upload), ("DELETE", "")]
            {
                let request = format!("{method} {object}{query}");
                let is_shared = is_given(1 - writer) || (grant == "allow-read" && method == "GET");
                assert_eq!(fixture.is_allowed(&fixture.users[1 - writer], &request), is_shared, "{case}: {request}");
                outcomes.insert(is_shared);
            }
        }
    }
    assert_eq!(outcomes.len(), 2, "some requests are allowed, and some denied");
}

#[test]
fn report_agrees_with_real_requests() {
    compare_report_with_requests(0..12);
}

#[test]
fn users_of_one_role_share_only_what_is_given_to_both() {
    compare_users_of_one_role(0..12);
}

mod extended {
    #[test]
    #[ignore = "extended"]
    fn properties_hold_for_more_seeds() {
        super::compare_report_with_requests(12..150);
        super::compare_users_of_one_role(12..80);
    }
}
