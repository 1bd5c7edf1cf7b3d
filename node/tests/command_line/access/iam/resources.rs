//! The life of each kind of resource.

use serde_json::json;
use trellis_identity::testing::{Issuer, iam_actions};

use super::{EXISTS, IN_USE, INVALID, Iam, MISSING};
use crate::access::client::Caller;
use crate::access::sessions::{element, error, policy};

const ANNA: (&str, &str) = ("UserName", "anna");
const HOME: (&str, &str) = ("PolicyArn", "arn:aws:iam:::policy/home");
const STAFF: (&str, &str) = ("GroupName", "staff");
const NONE: [&str; 0] = [];

#[test]
fn user_keeps_its_access_and_its_bucket_through_a_rotation() {
    let iam = Iam::start();
    let Iam { node, operator } = &iam;
    let id = node.user(operator, "anna");
    assert_eq!(iam.texts("AccessKeyId", "ListAccessKeys", &[ANNA]), NONE);
    let old = node.user_key(operator, "anna");
    assert_eq!([iam.read(&old), node.s3.send(&old, "PUT /own", "").status], [403, 403]);
    let document = policy("Allow", "s3:CreateBucket", "own");
    let inline = [ANNA, ("PolicyName", "create"), ("PolicyDocument", &document)];
    iam.ok("PutUserPolicy", &inline);
    assert_eq!(node.s3.send(&old, "PUT /own", "").status, 200);

    let new = node.user_key(operator, "anna");
    iam.fails((409, "LimitExceeded"), "CreateAccessKey", &[ANNA]);
    for key in [&old, &new] {
        let response = node.call("sts", key, "GetCallerIdentity", &[]);
        assert_eq!([element(&response, "UserId"), element(&response, "Arn")], [id.as_str(), "arn:aws:iam:::user/anna"]);
    }
    let write = |key| node.s3.send(key, "PUT /own/a", "").status;
    let old_key = ("AccessKeyId", old.id());
    iam.fails(INVALID, "UpdateAccessKey", &[ANNA, old_key, ("Status", "Expired")]);
    iam.ok("UpdateAccessKey", &[ANNA, old_key, ("Status", "Inactive")]);
    assert_eq!(iam.texts("Status", "ListAccessKeys", &[ANNA]), ["Inactive", "Active"]);
    assert_eq!([write(&old), write(&new)], [403, 200]);
    iam.ok("UpdateAccessKey", &[ANNA, old_key, ("Status", "Active")]);
    assert_eq!(write(&old), 200);
    iam.ok("DeleteAccessKey", &[ANNA, old_key]);
    assert_eq!([write(&old), write(&new)], [403, 200]);

    assert!(iam.fails(IN_USE, "DeleteUser", &[ANNA]).contains("access keys"));
    iam.ok("DeleteAccessKey", &[ANNA, ("AccessKeyId", new.id())]);
    assert!(iam.fails(IN_USE, "DeleteUser", &[ANNA]).contains("inline policies"));
    iam.ok("DeleteUserPolicy", &inline[..2]);
    assert!(iam.fails(IN_USE, "DeleteUser", &[ANNA]).contains("owns buckets"));
    node.run("bucket allow own --key owner --owner");
    assert_eq!(iam.texts("member", "ListSSHPublicKeys", &[ANNA]), NONE);
    iam.fails(MISSING, "DeleteLoginProfile", &[ANNA]);
    iam.ok("DeleteUser", &[ANNA]);
    for action in ["GetUser", "DeleteUser", "CreateAccessKey", "ListSSHPublicKeys"] {
        iam.fails(MISSING, action, &[ANNA]);
    }

    let Caller::Key { secret, .. } = &new else { unreachable!() };
    iam.fails(MISSING, "DeleteAccessKey", &[("UserName", "owner"), ("AccessKeyId", secret)]);
    let log = node.process.log();
    assert!(log.lines().any(|line| line.contains("iam:CreateAccessKey") && line.contains(new.id())), "{log}");
    assert!(!log.contains(secret), "{log}");
}

#[test]
fn existing_key_is_a_user_whose_own_secret_can_be_replaced() {
    let iam = Iam::start();
    let Iam { node, operator } = &iam;
    assert_eq!(iam.texts("UserName", "GetUser", &[]), ["operator"]);
    let owner = ("UserName", "owner");
    let own_key = ("AccessKeyId", node.owner.id());
    let second = node.user_key(operator, "owner");
    assert_eq!(iam.texts("AccessKeyId", "ListAccessKeys", &[owner]), [node.owner.id(), second.id()]);
    iam.fails((409, "LimitExceeded"), "CreateAccessKey", &[owner]);

    // The status of its own key is that of the user, so IAM changes it in neither direction.
    iam.fails(INVALID, "UpdateAccessKey", &[owner, own_key, ("Status", "Inactive")]);
    iam.ok("UpdateAccessKey", &[owner, own_key, ("Status", "Active")]);
    node.run("key disable owner");
    iam.fails(INVALID, "UpdateAccessKey", &[owner, own_key, ("Status", "Active")]);
    node.run("key enable owner");

    iam.ok("DeleteAccessKey", &[owner, own_key]);
    assert_eq!([iam.read(&node.owner), iam.read(&second)], [403, 200]);
    assert_eq!(iam.texts("AccessKeyId", "ListAccessKeys", &[owner]), [second.id()]);
    iam.fails(MISSING, "DeleteAccessKey", &[owner, own_key]);

    let namesake = node.key("owner");
    iam.fails(INVALID, "GetUser", &[owner]);
    let names = iam.texts("UserName", "ListUsers", &[]);
    let is_listed = |name: &str| names.iter().any(|listed| listed == name);
    let candidates = [node.owner.id(), namesake.id(), "operator", "owner", second.id()];
    assert_eq!(candidates.map(is_listed), [true, true, true, false, false]);
    assert_eq!(iam.texts("UserName", "ListUsers", &[("PathPrefix", "/team/")]), NONE);
}

#[test]
fn managed_policy_applies_through_attachments_and_groups() {
    let iam = Iam::start();
    let anna = iam.user_with_key("anna");
    let write = || iam.node.s3.send(&anna, "PUT /photos/anna/note", "text").status;
    let reads = format!("\u{feff}{}", policy("Allow", "s3:GetObject", "photos/${aws:username}/*"));
    let writes = policy("Allow", "s3:PutObject", "photos/anna/*");
    let replace = [HOME, ("PolicyDocument", &writes), ("SetAsDefault", "true")];
    iam.fails(MISSING, "CreatePolicyVersion", &replace);
    iam.fails(MISSING, "AttachUserPolicy", &[ANNA, HOME]);
    iam.fails((400, "MalformedPolicyDocument"), "CreatePolicy", &[("PolicyName", "home"), ("PolicyDocument", "{}")]);
    let first = iam.texts("DefaultVersionId", "CreatePolicy", &[("PolicyName", "home"), ("PolicyDocument", &reads)]);
    assert_eq!(iam.texts("PolicyName", "ListPolicies", &[("Scope", "Local")]), ["home"]);
    for filter in [("OnlyAttached", "true"), ("Scope", "AWS")] {
        assert_eq!(iam.texts("PolicyName", "ListPolicies", &[filter]), NONE);
    }

    iam.ok("AttachUserPolicy", &[ANNA, HOME]);
    assert_eq!(iam.texts("PolicyArn", "ListAttachedUserPolicies", &[ANNA]), [HOME.1]);
    assert_eq!([iam.read(&anna), write()], [200, 403]);
    iam.fails(INVALID, "CreatePolicyVersion", &replace[..2]);
    let second = iam.texts("VersionId", "CreatePolicyVersion", &replace);
    assert_eq!([iam.read(&anna), write()], [403, 200]);
    assert_eq!(iam.texts("VersionId", "ListPolicyVersions", &[HOME]), second);
    assert!(
        iam.texts("Document", "GetPolicyVersion", &[HOME, ("VersionId", &second[0])])[0].contains("s3%3APutObject")
    );
    iam.fails(MISSING, "GetPolicyVersion", &[HOME, ("VersionId", &first[0])]);

    iam.fails(MISSING, "AttachGroupPolicy", &[STAFF, HOME]);
    iam.fails(MISSING, "AddUserToGroup", &[STAFF, ANNA]);
    iam.ok("CreateGroup", &[STAFF]);
    iam.ok("AttachGroupPolicy", &[STAFF, HOME]);
    assert_eq!(iam.texts("PolicyName", "ListAttachedGroupPolicies", &[STAFF]), ["home"]);
    assert_eq!(iam.texts("AttachmentCount", "GetPolicy", &[HOME]), ["2"]);
    assert_eq!(iam.texts("UserName", "ListEntitiesForPolicy", &[HOME]), ["anna"]);
    assert_eq!(iam.texts("GroupName", "ListEntitiesForPolicy", &[HOME]), ["staff"]);
    assert_eq!(iam.texts("GroupName", "ListEntitiesForPolicy", &[HOME, ("EntityFilter", "User")]), NONE);
    iam.ok("DetachUserPolicy", &[ANNA, HOME]);
    iam.fails(MISSING, "DetachUserPolicy", &[ANNA, HOME]);
    assert_eq!(write(), 403);
    iam.ok("AddUserToGroup", &[STAFF, ANNA]);
    assert_eq!(write(), 200);
    assert_eq!(iam.texts("UserName", "GetGroup", &[STAFF]), ["anna"]);
    for (action, parameters) in [("ListGroups", &[][..]), ("ListGroupsForUser", &[ANNA])] {
        assert_eq!(iam.texts("Arn", action, parameters), ["arn:aws:iam:::group/staff"]);
    }

    iam.ok("DeleteAccessKey", &[ANNA, ("AccessKeyId", anna.id())]);
    for (action, parameter) in [("DeleteUser", ANNA), ("DeleteGroup", STAFF), ("DeletePolicy", HOME)] {
        iam.fails(IN_USE, action, &[parameter]);
    }
    iam.ok("DetachGroupPolicy", &[STAFF, HOME]);
    assert!(iam.fails(IN_USE, "DeleteGroup", &[STAFF]).contains("members"));
    iam.ok("RemoveUserFromGroup", &[STAFF, ANNA]);
    for (kind, parameter) in [("Group", STAFF), ("Policy", HOME)] {
        iam.ok(&format!("Delete{kind}"), &[parameter]);
        iam.fails(MISSING, &format!("Get{kind}"), &[parameter]);
        iam.fails(MISSING, &format!("Delete{kind}"), &[parameter]);
    }

    // OpenTofu sends ten requests at a time.
    let names: Vec<String> = (0..10).map(|index| format!("group-{index}")).collect();
    for name in &names {
        iam.ok("CreateGroup", &[("GroupName", name)]);
    }
    let endpoint = &iam.node.s3.for_service("iam");
    let operator = &iam.operator;
    std::thread::scope(|scope| {
        for name in &names {
            let request = format!("POST /?Action=AddUserToGroup&GroupName={name}&UserName=anna");
            scope.spawn(move || assert_eq!(error(&endpoint.send(operator, &request, "")), (200, "")));
        }
    });
    assert_eq!(iam.texts("GroupName", "ListGroupsForUser", &[ANNA]), names);
}

#[test]
fn tags_are_deleted_with_their_holder() {
    let iam = Iam::start();
    let node = &iam.node;
    let document = policy("Allow", "s3:GetObject", "photos/*");
    let trust = json!({ "Statement": { "Effect": "Allow", "Principal": "*", "Action": "sts:AssumeRole" } }).to_string();
    // The node fetches the keys of a new provider. This issuer is the node itself, which has none.
    let issuer = node.json("status")["console"].as_str().unwrap().to_owned();
    let provider_arn = format!("arn:aws:iam:::oidc-provider/{}", issuer.strip_prefix("http://").unwrap());
    let role = ("RoleName", "ci");
    let kinds = [
        ("User", ANNA, vec![ANNA]),
        ("Role", role, vec![role, ("AssumeRolePolicyDocument", &trust)]),
        ("Policy", HOME, vec![("PolicyName", "home"), ("PolicyDocument", &document), ("Description", "Folders")]),
        (
            "OpenIDConnectProvider",
            ("OpenIDConnectProviderArn", &provider_arn),
            vec![("Url", &issuer), ("ClientIDList.member.1", "trellis")],
        ),
    ];
    let key = |text| ("Tags.member.1.Key", text);
    let value = |text| ("Tags.member.1.Value", text);
    let tags = [key("empty"), value(""), ("Tags.member.2.Key", "team"), ("Tags.member.2.Value", "Köln web")];
    let many: Vec<[String; 2]> =
        (1..=49).map(|index| [format!("Tags.member.{index}.Key"), index.to_string()]).collect();
    for (kind, holder, creation) in &kinds {
        let create = format!("Create{kind}");
        let holder = *holder;
        for invalid in [&[key("")][..], &[key("a"), value("<")], &[key("a"), ("Tags.member.3.Key", "a")]] {
            iam.fails((400, "InvalidInput"), &create, &[&creation[..], invalid].concat());
        }
        iam.fails(MISSING, &format!("Tag{kind}"), &[holder, key("a")]);
        assert_eq!(iam.texts("Key", &create, &[&creation[..], &tags].concat()), ["empty", "team"]);
        iam.fails(EXISTS, &create, &[&creation[..], &[key("other")]].concat());
        assert_eq!(iam.texts("Value", &format!("Get{kind}"), &[holder]), ["", "Köln web"]);
        let excess = many.iter().map(|[name, text]| (name.as_str(), text.as_str()));
        iam.fails(INVALID, &format!("Tag{kind}"), &Vec::from_iter(excess.chain([holder])));
        iam.ok(&format!("Tag{kind}"), &[holder, key("team"), value("mail")]);
        iam.ok(&format!("Untag{kind}"), &[holder, ("TagKeys.member.1", "empty"), ("TagKeys.member.2", "absent")]);
        assert_eq!(iam.texts("Value", &format!("List{kind}Tags"), &[holder]), ["mail"]);
    }

    let policy_file = node.input_file("home.json", &document);
    node.run(&format!("policy set home {policy_file}"));
    assert_eq!(iam.texts("Description", "GetPolicy", &[HOME]), ["Folders"]);
    let stored = || node.admin.send(&iam.operator, "GET /v1/export/labels", "").body;
    assert_eq!(stored().matches("mail").count(), kinds.len());
    let provider = node.json("provider list")[0]["name"].as_str().unwrap().to_owned();
    for command in ["key delete anna", "role delete ci", "policy delete home", &format!("provider remove {provider}")] {
        node.run(command);
    }
    assert!(!stored().contains("mail"), "{}", stored());

    let keys = node.input_file("keys.json", &Issuer::new(&issuer).key_set().to_string());
    node.run(&format!("provider add {provider} --issuer {issuer} --audience trellis --keys-file {keys}"));
    node.run(&format!("policy set home {policy_file}"));
    node.run("role create ci --trust-key owner");
    node.key("anna");
    for (kind, holder, _) in kinds {
        let body = iam.ok(&format!("Get{kind}"), &[holder]).body;
        assert!(!body.contains("<Tags>") && !body.contains("<Description>"), "{body}");
    }
}

#[test]
fn manual_names_every_action() {
    let manual = include_str!("../../../../../docs/reference/identity.md");
    let missing: Vec<&str> = iam_actions().filter(|name| !manual.contains(&format!("`{name}`"))).collect();
    assert_eq!(missing, NONE);
}
