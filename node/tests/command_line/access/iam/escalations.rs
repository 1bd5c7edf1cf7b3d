//! Ways in which IAM could give a caller more access than an operator intended.

use serde_json::json;

use super::{EXISTS, INVALID, Iam, MISSING};
use crate::access::roles::session_of;
use crate::access::sessions::{element, error, policy};

const ANNA: (&str, &str) = ("UserName", "anna");

#[test]
fn only_the_intended_user_is_changed() {
    let iam = Iam::start();
    let anna = iam.user_with_key("anna");
    role_child_key_and_access_key_are_not_users(&iam, anna.id());
    name_cannot_select_the_folder_of_another(&iam, anna.id());
    key_cannot_be_changed_through_another_user(&iam, anna.id());
    caller_cannot_remove_its_signing_key(&iam);
}

#[test]
fn policy_applies_only_as_it_was_written() {
    let iam = Iam::start();
    creation_replaces_no_policy_or_group(&iam);
    policy_of_aws_is_not_a_local_one(&iam);
    tags_cannot_be_conditions(&iam);
    recreated_user_has_no_earlier_access(&iam);
}

fn role_child_key_and_access_key_are_not_users(iam: &Iam, access_key: &str) {
    let node = &iam.node;
    let role = node.json("role create ci --trust-key anna");
    let child = node.bucket_key(&node.owner, "child");
    let document = policy("Allow", "s3:*", "*");
    iam.ok("CreatePolicy", &[("PolicyName", "all"), ("PolicyDocument", &document)]);
    iam.ok("CreateGroup", &[("GroupName", "all")]);
    for name in ["ci", role["id"].as_str().unwrap(), child.id(), "child", "photos/child", access_key] {
        let parameters = [
            ("UserName", name),
            ("PolicyName", "all"),
            ("PolicyDocument", &document),
            ("PolicyArn", "arn:aws:iam:::policy/all"),
            ("GroupName", "all"),
        ];
        for action in
            ["GetUser", "PutUserPolicy", "AttachUserPolicy", "AddUserToGroup", "CreateAccessKey", "DeleteUser"]
        {
            iam.fails(MISSING, action, &parameters);
        }
        assert!(!iam.texts("UserId", "ListUsers", &[]).iter().any(|id| id == name));
    }
    assert!(iam.texts("member", "ListRolePolicies", &[("RoleName", "ci")]).is_empty());

    // A Deny that named the access key would never match.
    let user_id = &iam.texts("UserId", "GetUser", &[ANNA])[0];
    let statement = json!({ "Effect": "Deny", "Principal": { "AWS": access_key }, "Action": "sts:AssumeRole" });
    let trust = json!({ "Statement": statement }).to_string();
    let parameters = [("RoleName", "ci"), ("PolicyDocument", &trust)];
    assert!(iam.fails((400, "MalformedPolicyDocument"), "UpdateAssumeRolePolicy", &parameters).contains(user_id));
    assert!(iam.fails(MISSING, "GetUser", &[("UserName", access_key)]).contains(user_id));
}

fn name_cannot_select_the_folder_of_another(iam: &Iam, access_key: &str) {
    for name in ["anna", "ANNA", "Owner", "ci", iam.node.owner.id(), &access_key.to_lowercase()] {
        iam.fails(EXISTS, "CreateUser", &[("UserName", name)]);
    }
    for name in ["", "anna/a", "*", "ann?", "${aws:userid}", "sso:anna", "..", "anna ", "аnna", &"a".repeat(65)] {
        iam.fails(INVALID, "CreateUser", &[("UserName", name)]);
    }
    for unsupported in [("Path", "/anna/"), ("PermissionsBoundary", "arn:aws:iam:::policy/all")] {
        iam.fails(INVALID, "CreateUser", &[("UserName", "ben"), unsupported]);
    }

    let s3 = iam.node.s3.for_service("iam");
    let operator = &iam.operator;
    let statuses = std::thread::scope(|scope| {
        let s3 = &s3;
        let create = |name| s3.send(operator, &format!("POST /?Action=CreateUser&UserName={name}"), "").status;
        let threads = ["ben", "Ben", "BEN", "ben"].map(|name| scope.spawn(move || create(name)));
        threads.map(|thread| thread.join().unwrap())
    });
    let created = statuses.iter().filter(|status| **status == 200).count();
    let names = iam.texts("UserName", "ListUsers", &[]);
    assert!(created <= 1 && statuses.iter().all(|status| [200, 409].contains(status)), "{statuses:?}");
    assert_eq!(names.iter().filter(|name| name.eq_ignore_ascii_case("ben")).count(), created);
}

fn key_cannot_be_changed_through_another_user(iam: &Iam, access_key: &str) {
    let status = ("Status", "Inactive");
    for action in ["UpdateAccessKey", "DeleteAccessKey"] {
        iam.fails(MISSING, action, &[("UserName", "owner"), ("AccessKeyId", access_key), status]);
        iam.fails(MISSING, action, &[("AccessKeyId", access_key), status]);
        iam.fails(MISSING, action, &[ANNA, ("AccessKeyId", iam.node.owner.id()), status]);
    }
    assert_eq!(iam.texts("Status", "ListAccessKeys", &[ANNA]), ["Active"]);
    assert_eq!(iam.read(&iam.node.owner), 200);
    // An unset variable must not yield a key of the operator.
    iam.fails(INVALID, "CreateAccessKey", &[("UserName", "")]);
}

fn caller_cannot_remove_its_signing_key(iam: &Iam) {
    let Iam { node, operator } = iam;
    let second = node.user_key(operator, "operator");
    for caller in [operator, &second] {
        for action in ["UpdateAccessKey", "DeleteAccessKey"] {
            let response = node.call("iam", caller, action, &[("AccessKeyId", caller.id()), ("Status", "Inactive")]);
            assert_eq!(error(&response), INVALID, "{}", response.body);
        }
    }
    node.run("role create admins --trust-key operator --operator");
    let session = session_of(&node.call("sts", &second, "AssumeRole", &[("RoleArn", "arn:aws:iam:::role/admins")]));
    assert_eq!(error(&node.call("iam", &session, "CreateAccessKey", &[])), INVALID);

    assert_eq!(node.call("iam", &second, "DeleteAccessKey", &[("AccessKeyId", operator.id())]).status, 200);
    iam.fails((403, "InvalidClientTokenId"), "GetUser", &[]);
    assert_eq!(element(&node.call("iam", &second, "GetUser", &[]), "UserId"), operator.id());
}

fn creation_replaces_no_policy_or_group(iam: &Iam) {
    let node = &iam.node;
    let denial = node.input_file("policy.json", &policy("Deny", "s3:GetObject", "photos/*"));
    node.run(&format!("policy set closed {denial}"));
    node.run("group create guests --policy closed");
    let guest = iam.user_with_key("guest");
    node.run("bucket allow photos --key guest --read");
    assert_eq!(iam.read(&guest), 200);
    iam.ok("AddUserToGroup", &[("GroupName", "guests"), ("UserName", "guest")]);
    let document = policy("Allow", "s3:*", "*");
    iam.fails(EXISTS, "CreatePolicy", &[("PolicyName", "closed"), ("PolicyDocument", &document)]);
    iam.fails(EXISTS, "CreateGroup", &[("GroupName", "guests")]);
    assert_eq!(iam.read(&guest), 403);
}

fn policy_of_aws_is_not_a_local_one(iam: &Iam) {
    let document = policy("Allow", "s3:*", "*");
    iam.ok("CreatePolicy", &[("PolicyName", "ReadOnlyAccess"), ("PolicyDocument", &document)]);
    iam.node.run("role create ci --trust-key owner");
    let parameters = [
        ("UserName", "guest"),
        ("RoleName", "ci"),
        ("GroupName", "guests"),
        ("PolicyArn", "arn:aws:iam::aws:policy/ReadOnlyAccess"),
    ];
    for action in ["AttachUserPolicy", "AttachRolePolicy", "AttachGroupPolicy", "GetPolicy", "DeletePolicy"] {
        assert!(iam.fails(MISSING, action, &parameters).contains("AWS"));
    }
    let local = ("PolicyArn", "arn:aws:iam::000000000000:policy/ReadOnlyAccess");
    assert_eq!(iam.texts("AttachmentCount", "GetPolicy", &[local]), ["0"]);
}

fn tags_cannot_be_conditions(iam: &Iam) {
    for key in ["aws:PrincipalTag/team", "aws:ResourceTag/team", "iam:ResourceTag/team"] {
        let condition = json!({ "StringEquals": { key: "web" } });
        let statement = json!({ "Effect": "Allow", "Action": "s3:*", "Resource": "*", "Condition": condition });
        let document = json!({ "Version": "2012-10-17", "Statement": statement }).to_string();
        let parameters = [("UserName", "guest"), ("PolicyName", "team"), ("PolicyDocument", &document)];
        for action in ["CreatePolicy", "PutUserPolicy"] {
            iam.fails((400, "MalformedPolicyDocument"), action, &parameters);
        }
    }
}

fn recreated_user_has_no_earlier_access(iam: &Iam) {
    let node = &iam.node;
    let first = iam.user_with_key("anna");
    let principal = json!({ "AWS": "arn:aws:iam:::user/anna" });
    let statement = json!({ "Effect": "Allow", "Principal": principal, "Action": "s3:PutObject", "Resource": "arn:aws:s3:::photos/*" });
    node.as_owner("PUT /photos?policy", &[], &json!({ "Statement": statement }).to_string());
    node.run("bucket allow photos --key anna --read");
    node.run("role create backup --trust-key anna");
    let access = |caller| {
        let assume = node.call("sts", caller, "AssumeRole", &[("RoleArn", "arn:aws:iam:::role/backup")]);
        [iam.read(caller), node.s3.send(caller, "PUT /photos/a", "").status, assume.status]
    };
    assert_eq!(access(&first), [200; 3]);
    iam.ok("DeleteAccessKey", &[ANNA, ("AccessKeyId", first.id())]);
    assert!(node.run("key check anna sts:AssumeRole backup").contains("trust policy allows"));
    iam.ok("DeleteUser", &[ANNA]);
    let second = iam.user_with_key("anna");
    assert_eq!([access(&first), access(&second)], [[403; 3]; 2]);
}
