//! The [permission matrix](crate::access::matrix) for sessions, on every S3, K2V and admin route, and every IAM action.

use trellis_s3api::front::{Support, TABLE};

use super::policy;
use crate::access::Node;
use crate::access::client::{Caller, Response};
use crate::access::matrix::{
    ADMIN_ROUTES, IAM_CHANGES, IAM_READS, Role, S3_OPERATIONS, allows, is_denied, routes, send_iam_action,
    send_operation, with_arguments,
};

const CAUSALITY_TOKEN: &str = "x-garage-causality-token";

/// Each K2V operation: whether it writes, and a request with its body. The polls return at once.
#[rustfmt::skip]
const K2V_OPERATIONS: [(bool, &str, &str); 9] = [
    (true, "PUT /photos/p?sort_key=s", "a"),
    (false, "GET /photos/p?sort_key=s", ""),
    (false, "GET /photos/p?sort_key=s&causality_token=AAAAAAAAAAA", ""),
    (false, "GET /photos", ""),
    (false, "POST /photos/p?poll_range", "{}"),
    (true, "POST /photos", r#"[{"pk":"p","sk":"batch","v":"YQ=="}]"#),
    (false, "POST /photos?search", r#"[{"partitionKey":"p"}]"#),
    (true, "POST /photos?delete", r#"[{"partitionKey":"other"}]"#),
    (true, "DELETE /photos/p?sort_key=s", ""),
];

/// The session policy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Policy {
    None,
    AllowsEverything,
    /// It only allows an action in another bucket.
    AllowsNothing,
    DeniesEverything,
}

/// A session whose parent has the permissions of `parent`.
#[derive(Debug)]
struct Session {
    parent: Role,
    is_of_role: bool,
    policy: Policy,
    caller: Caller,
}

impl Session {
    fn may_use_objects(&self) -> bool {
        [Policy::None, Policy::AllowsEverything].contains(&self.policy)
    }

    fn may_call_iam(&self, is_change: bool) -> bool {
        self.parent == Role::Operator && self.policy == Policy::None && (self.is_of_role || !is_change)
    }

    fn may_use_route(&self, route: &str) -> bool {
        let may_change = self.parent == Role::Operator && self.is_of_role;
        let is_unrestricted = self.policy == Policy::None && (route.starts_with("GET ") || may_change);
        allows(ADMIN_ROUTES, route, Role::Anonymous)
            || route == "GET /v1/me"
            || (is_unrestricted && allows(ADMIN_ROUTES, route, self.parent))
    }
}

fn sessions(node: &Node) -> Vec<Session> {
    let reader = node.key("reader --no-buckets");
    let operator = node.key("operator --operator");
    let key_of_owner = node.user_key(&operator, "owner");
    let key_of_operator = node.user_key(&operator, "operator");
    let child = node.bucket_key(&node.owner, "child");
    node.run("bucket allow photos --key reader --read");
    // The permissions of the calling key, which owns the bucket, must not carry over to the roles.
    node.run("role create admins --trust-key owner --operator --creates-buckets");
    node.run("role create readers --trust-key owner");
    node.run("bucket allow photos --key readers --read");
    let assume = |(parent, key, role, kind): (Role, &Caller, &str, Policy)| {
        let arn = format!("arn:aws:iam:::role/{role}");
        let document = match kind {
            Policy::None => None,
            Policy::AllowsEverything => Some(policy("Allow", "*", "*")),
            Policy::AllowsNothing => Some(policy("Allow", "s3:GetObject", "unrelated/*")),
            Policy::DeniesEverything => Some(policy("Deny", "*", "*")),
        };
        let mut parameters = vec![("RoleArn", arn.as_str())];
        parameters.extend(document.as_deref().map(|document| ("Policy", document)));
        Session { parent, is_of_role: role != "self", policy: kind, caller: node.assume_role(key, &parameters) }
    };
    let sessions = [
        (Role::Owner, &node.owner, "self", Policy::AllowsNothing),
        (Role::Owner, &node.owner, "self", Policy::DeniesEverything),
        (Role::Owner, &node.owner, "self", Policy::None),
        (Role::Owner, &node.owner, "self", Policy::AllowsEverything),
        (Role::Reader, &reader, "self", Policy::AllowsEverything),
        (Role::Reader, &node.owner, "readers", Policy::None),
        (Role::Child, &child, "self", Policy::None),
        (Role::Operator, &operator, "self", Policy::None),
        (Role::Operator, &node.owner, "admins", Policy::AllowsNothing),
        (Role::Operator, &node.owner, "admins", Policy::None),
        (Role::Owner, &key_of_owner, "self", Policy::None),
        (Role::Operator, &key_of_operator, "self", Policy::None),
    ];
    sessions.map(assume).into()
}

#[test]
fn each_session_can_use_exactly_the_routes_that_its_parent_and_its_policy_allow() {
    let node = Node::start();
    let sessions = sessions(&node);
    let k2v = node.k2v();
    // This object keeps DeleteBucket from succeeding, and is the source of copies.
    node.as_owner("PUT /photos/source", &[], "content");
    let mut mismatches = Vec::new();
    let mut check = |name: &str, session: &Session, is_allowed: bool, response: Response| {
        let is_token_error = response.status == 401 || response.body.contains("InvalidToken");
        if is_denied(&response) == is_allowed || is_token_error || response.status == 500 {
            let parent = session.parent;
            let policy = session.policy;
            let Response { status, body, .. } = response;
            mismatches.push(format!("{name} as {parent:?} with {policy:?}: {status} {body}"));
        }
    };
    for operation in TABLE {
        for session in &sessions {
            let response = send_operation(&node, operation, &session.caller);
            if operation.support == Support::Refused && response.status == 501 {
                continue;
            }
            let is_allowed = session.may_use_objects() && allows(S3_OPERATIONS, operation.name, session.parent);
            check(operation.name, session, is_allowed, response);
        }
    }
    assert_eq!(k2v.send(&node.owner, K2V_OPERATIONS[0].1, "a").status, 204);
    let item = k2v.send(&node.owner, K2V_OPERATIONS[1].1, "");
    let headers = [(CAUSALITY_TOKEN, item.header(CAUSALITY_TOKEN).unwrap())];
    for (is_write, request, body) in K2V_OPERATIONS {
        for session in &sessions {
            let equivalent = if is_write { "PutObject" } else { "GetObject" };
            let is_allowed = session.may_use_objects() && allows(S3_OPERATIONS, equivalent, session.parent);
            let response = k2v.send_with(&session.caller, request, &headers, body);
            assert!(response.status < 300 || response.status == 403, "{request}: {}", response.body);
            check(request, session, is_allowed, response);
        }
    }
    for (is_change, actions) in [(false, IAM_READS), (true, IAM_CHANGES)] {
        for action in actions {
            for session in &sessions {
                let response = send_iam_action(&node, action, &session.caller);
                check(action, session, session.may_call_iam(is_change), response);
            }
        }
    }
    for route in routes(&node) {
        for session in &sessions {
            let response = node.admin.send(&session.caller, &with_arguments(&route), "");
            check(&route, session, session.may_use_route(&route), response);
        }
    }
    assert!(mismatches.is_empty(), "{}", mismatches.join("\n"));
}
