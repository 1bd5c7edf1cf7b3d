//! The variables of sessions whose holders have signed in at a provider.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use trellis_s3api::access::identity::{Identity, Session};
use trellis_s3api::bucket::Access;

use super::properties::World;
use super::{statement, when, with_policies};
use crate::common::GUEST;

fn role(statements: &[Value]) -> Identity {
    Identity { name: "people".to_owned(), is_role: true, ..with_policies(GUEST, statements) }
}

/// A session named `job`, with an unverified email address.
fn user(subject: &str, statements: &[Value]) -> Identity {
    let claims = [("sub", subject), ("email", "anna@example.org")];
    let session = Session {
        name: "job".to_owned(),
        claims: BTreeMap::from(claims.map(|(name, value)| (name.to_owned(), vec![value.to_owned()]))),
        ..Session::default()
    };
    role(statements).with_session(session.with_user("sso", subject))
}

fn outside(effect: &str, action: &str, resource: &str) -> Value {
    json!({"Effect": effect, "Action": format!("s3:{action}"), "NotResource": format!("arn:aws:s3:::{resource}")})
}

#[test]
fn variables_open_only_the_folders_of_the_user() {
    let home = vec![statement("Allow", "GetObject", "bucket/${aws:username}/* bucket/${aws:userid}/*")];
    let own_id = format!("{GUEST}:sso:anna");
    let session_id = format!("{GUEST}:job");
    for (in_role, in_bucket) in [(home.clone(), Vec::new()), (Vec::new(), home)] {
        let world = World::with_rules(Access::None, in_bucket);
        for (folder, expected) in [
            ("sso:anna/b", vec!["anna"]),
            ("sso:anna%2Fb", vec!["anna/b"]),
            (own_id.as_str(), vec!["anna"]),
            (session_id.as_str(), vec![]),
            (GUEST, vec![]),
            ("people", vec![]),
            ("anna", vec![]),
        ] {
            let mut readers = vec!["anna", "anna/b", "anna%2Fb", "people"];
            readers
                .retain(|subject| world.allows(&user(subject, &in_role), ("GetObject", &format!("bucket/{folder}/a"))));
            assert_eq!(readers, expected, "{folder}");
        }
    }
}

#[test]
fn statement_that_excludes_the_role_excludes_its_users() {
    let allow = statement("Allow", "GetObject", "bucket/*");
    let deny_if = |condition| when(statement("Deny", "GetObject", "bucket/*"), condition);
    let sessions = format!("{GUEST}:*");
    let shared = format!("bucket/{GUEST}/a");
    for (denial, resource) in [
        (statement("Deny", "GetObject", "bucket/${aws:username}/*"), shared.as_str()),
        (statement("Deny", "GetObject", "bucket/${aws:userid}/*"), shared.as_str()),
        (outside("Deny", "GetObject", "bucket/${aws:username}/*"), "bucket/sso:anna/a"),
        (deny_if(json!({"StringEquals": {"aws:username": GUEST}})), "bucket/a"),
        (deny_if(json!({"StringNotLike": {"aws:username": "sso:*"}})), "bucket/a"),
        (deny_if(json!({"StringNotLike": {"aws:userid": sessions}})), "bucket/a"),
    ] {
        let statements = vec![allow.clone(), denial];
        let request = ("GetObject", resource);
        for caller in [role(&statements), user("anna", &statements)] {
            assert!(!World::new().allows(&caller, request) && caller.is_restricted(), "{statements:?}");
        }
        assert!(!World::with_rules(Access::None, statements).allows(&user("anna", &[]), request));
    }
    let allow_if = |condition| vec![when(allow.clone(), condition)];
    let unless = |condition| vec![allow.clone(), deny_if(condition)];
    for (statements, expected) in [
        (allow_if(json!({"StringNotEquals": {"aws:username": "people"}})), [false, false]),
        (allow_if(json!({"StringLike": {"aws:userid": sessions}})), [true, true]),
        (allow_if(json!({"StringLike": {"jwt:Email": "anna@*"}})), [false, false]),
        (allow_if(json!({"StringLikeIfExists": {"jwt:email": "ben@*"}})), [false, false]),
        (unless(json!({"StringLike": {"jwt:email": "anna@*"}})), [false, false]),
        (unless(json!({"StringNotLike": {"jwt:email": "anna@*"}})), [false, false]),
        (unless(json!({"StringNotEquals": {"aws:userid": GUEST}})), [true, true]),
        (unless(json!({"StringNotEquals": {"aws:username": ["people", "sso:anna"]}})), [true, false]),
    ] {
        let reads = |subject| World::new().allows(&user(subject, &statements), ("GetObject", "bucket/a"));
        assert_eq!(["anna", "ben"].map(reads), expected, "{statements:?}");
    }
}

#[test]
fn permission_that_depends_on_the_user_creates_no_bucket() {
    let [allow, deny] = ["Allow", "Deny"].map(|effect| statement(effect, "CreateBucket", "*"));
    let subject = |operator: &str, name: &str| json!({operator: {"jwt:sub": name}});
    for (statements, expected) in [
        (vec![statement("Allow", "CreateBucket", "${jwt:sub}-*")], false),
        (vec![statement("Allow", "CreateBucket", "${jwt:sub}-* *-files")], true),
        (vec![when(allow.clone(), subject("StringEquals", "anna"))], false),
        (vec![allow.clone(), outside("Deny", "CreateBucket", "${jwt:sub}-*")], false),
        (vec![allow.clone(), when(deny.clone(), subject("StringNotEquals", "anna"))], false),
        (vec![allow, when(deny, subject("StringEquals", "ben"))], true),
    ] {
        let creates = World::new().allows(&user("anna", &statements), ("CreateBucket", "anna-files"));
        assert_eq!(creates, expected, "{statements:?}");
    }
}
