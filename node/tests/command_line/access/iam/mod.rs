//! Users, their access keys, managed policies, groups and tags, through the IAM API of a running node.

mod escalations;
mod resources;

use super::Node;
use super::client::{Caller, Response};
use super::sessions::{element, error};

type Parameters<'a> = [(&'a str, &'a str)];

const MISSING: (u16, &str) = (404, "NoSuchEntity");
const EXISTS: (u16, &str) = (409, "EntityAlreadyExists");
const IN_USE: (u16, &str) = (409, "DeleteConflict");
const INVALID: (u16, &str) = (400, "ValidationError");

impl Node {
    /// Creates a user without a secret, and returns its ID.
    pub(super) fn user(&self, operator: &Caller, name: &str) -> String {
        let response = self.call("iam", operator, "CreateUser", &[("UserName", name)]);
        assert_eq!(response.status, 200, "{}", response.body);
        element(&response, "UserId").to_owned()
    }

    /// Creates an access key of a user.
    pub(super) fn user_key(&self, operator: &Caller, user: &str) -> Caller {
        let response = self.call("iam", operator, "CreateAccessKey", &[("UserName", user)]);
        assert_eq!(response.status, 200, "{}", response.body);
        let [id, secret] = ["AccessKeyId", "SecretAccessKey"].map(|name| element(&response, name).to_owned());
        Caller::Key { id, secret }
    }
}

/// A node, and the operator that calls its IAM API.
struct Iam {
    node: Node,
    operator: Caller,
}

impl Iam {
    fn start() -> Iam {
        let node = Node::start();
        let operator = node.key("operator --operator");
        node.as_owner("PUT /photos/anna/note", &[], "text");
        Iam { node, operator }
    }

    /// Calls an action that must succeed.
    #[track_caller]
    fn ok(&self, action: &str, parameters: &Parameters<'_>) -> Response {
        let response = self.node.call("iam", &self.operator, action, parameters);
        assert_eq!(response.status, 200, "{action}: {}", response.body);
        response
    }

    /// Calls an action that must fail with this status and code, and returns the message.
    #[track_caller]
    fn fails(&self, expected: (u16, &str), action: &str, parameters: &Parameters<'_>) -> String {
        let response = self.node.call("iam", &self.operator, action, parameters);
        assert_eq!(error(&response), expected, "{action} {parameters:?}: {}", response.body);
        element(&response, "Message").to_owned()
    }

    /// The texts of all elements with this name, in the result of an action that must succeed.
    #[track_caller]
    fn texts(&self, name: &str, action: &str, parameters: &Parameters<'_>) -> Vec<String> {
        let body = self.ok(action, parameters).body;
        let start = format!("<{name}>");
        body.split(&start).skip(1).map(|rest| rest.split('<').next().unwrap().to_owned()).collect()
    }

    /// Creates a user with one access key.
    fn user_with_key(&self, name: &str) -> Caller {
        self.node.user(&self.operator, name);
        self.node.user_key(&self.operator, name)
    }

    /// The status of a read of `photos/anna/note`.
    fn read(&self, caller: &Caller) -> u16 {
        self.node.s3.send(caller, "GET /photos/anna/note", "").status
    }
}
