//! Identity policies as AWS documents them and as MinIO exports them.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::{Value, json};
use trellis_s3api::access::identity::{
    Attached, Context, Identity, IdentityPolicy, Session, authorize_service, from_minio,
};

use super::properties::World;
use super::{attached, document, statement, when, with_policies};
use crate::common::GUEST;

fn with_document(text: &str) -> Identity {
    let mut identity = with_policies(GUEST, &[]);
    identity
        .policies
        .push(Attached { source: String::new(), policy: Some(Arc::new(IdentityPolicy::parse(text).unwrap())) });
    identity
}

fn warnings(statements: &[Value]) -> String {
    IdentityPolicy::parse(&document(statements)).unwrap().warnings().join("\n")
}

#[test]
fn canned_policies_of_minio_have_their_meaning() {
    let world = World::new();
    let everything = json!(["arn:aws:s3:::*"]);
    let console_admin = [
        json!({"Effect": "Allow", "Action": ["admin:*"]}),
        json!({"Effect": "Allow", "Action": ["kms:*"]}),
        json!({"Effect": "Allow", "Action": ["s3:*"], "Resource": everything}),
        json!({"Effect": "Allow", "Action": ["s3tables:*"], "Resource": ["arn:aws:s3tables:::*"]}),
        json!({"Effect": "Allow", "Action": ["sts:*"]}),
    ];
    let diagnostics =
        [json!({"Effect": "Allow", "Action": ["admin:Prometheus", "admin:ServerInfo"], "Resource": everything})];
    let read_only = [
        statement("Allow", "GetBucketLocation GetObject", "*"),
        json!({"Effect": "Deny", "Action": ["admin:CreateUser"], "Resource": everything}),
    ];
    let write_only = [statement("Allow", "PutObject", "*")];
    for (statements, expected, is_restricted) in [
        (&console_admin[..], [true, true, true], false),
        (&diagnostics[..], [false, false, false], false),
        (&read_only[..], [true, false, false], true),
        (&write_only[..], [false, true, false], false),
    ] {
        let identity = with_document(&document(statements));
        let requests = [("GetObject", "bucket/a"), ("PutObject", "bucket/a"), ("ListBucket", "bucket")];
        assert_eq!(requests.map(|request| world.allows(&identity, request)), expected);
        assert_eq!(identity.is_restricted(), is_restricted);
    }
    assert!(warnings(&console_admin).contains("admin: actions allow nothing"));
}

#[test]
fn what_cannot_be_honoured_is_rejected_if_it_would_narrow_access() {
    let with = |effect: &str, element: &str, value: &Value| {
        let mut statement = statement(effect, "GetObject", "bucket/*");
        statement.as_object_mut().unwrap().remove(element.trim_start_matches("Not"));
        statement[element] = value.clone();
        IdentityPolicy::parse(&document(&[statement]))
    };
    for (element, value, narrowing_effect) in [
        ("Action", json!("s3:GetObjekt"), "Deny"),
        ("Action", json!("kms:Decrypt"), "Deny"),
        ("NotAction", json!("s3:GetObjekt"), "Allow"),
        ("Resource", json!("arn:aws:s3:::bucket"), "Deny"),
        ("Resource", json!("arn:aws:s3:us-east-1:1:accesspoint/a"), "Deny"),
        ("Resource", json!("arn:aws:sqs:::queue"), "Deny"),
        ("NotResource", json!("arn:aws:s3:us-east-1:1:accesspoint/a"), "Allow"),
    ] {
        for effect in ["Allow", "Deny"] {
            match with(effect, element, &value) {
                Ok(policy) => assert!(effect != narrowing_effect && !policy.warnings().is_empty(), "{effect} {value}"),
                Err(error) => assert!(effect == narrowing_effect && error.0.starts_with("Statement 1"), "{error}"),
            }
        }
    }
    for (element, value) in [
        ("Action", json!("GetObject")),
        ("Resource", json!("bucket/*")),
        ("Principal", json!({"AWS": "anna"})),
        ("Conditions", json!({})),
        ("Condition", json!({"StringEquals": {"aws:SourceVpc": "vpc-1"}})),
    ] {
        assert!(with("Allow", element, &value).is_err() && with("Deny", element, &value).is_err(), "{value}");
    }
}

#[test]
fn differences_between_aws_and_minio_are_reported_or_converted() {
    let world = World::new();
    let objects_only = [statement("Allow", "*", "bucket/*")];
    assert!(warnings(&objects_only).contains("unlike on MinIO"));
    let text = document(&objects_only);
    let list = ("ListBucket", "bucket");
    assert!(!world.allows(&with_document(&text), list));
    assert!(world.allows(&with_document(&from_minio(&text).unwrap()), list));

    let denials = [statement("Allow", "*", "*"), statement("Deny", "ListBucket GetObject", "bucket/*")];
    assert!(warnings(&denials).contains("but not s3:GetObjectVersion"));
    let text = document(&denials);
    let version = ("GetObjectVersion", "bucket/a");
    assert!(!world.allows(&with_document(&text), list));
    assert!(!world.allows(&with_document(&text), version), "without versioning, the version is the object");
    world.enable_versioning();
    assert!(world.allows(&with_document(&text), version));
    let converted = from_minio(&text).unwrap();
    assert!(!world.allows(&with_document(&converted), version));
    assert_eq!(from_minio(&converted).unwrap(), converted);
}

#[test]
fn claim_selects_one_folder_and_a_deny_on_it_restricts_only_that_person() {
    let world = World::new();
    let is_mallory = json!({"StringEquals": {"jwt:sub": "mallory"}});
    let is_admin = json!({"StringEquals": {"jwt:groups": "admins"}});
    let statements = [
        statement("Allow", "GetObject", "bucket/${jwt:sub}*"),
        when(statement("Allow", "PutObject", "bucket/*"), is_admin),
        when(json!({"Effect": "Deny", "Action": "*", "Resource": "*"}), is_mallory),
    ];
    let session = |subjects: &[&str]| {
        let values = |values: &[&str]| values.iter().map(|value| (*value).to_owned()).collect();
        let claims = [("sub", values(subjects)), ("groups", values(&["staff", "admins"]))];
        with_policies(GUEST, &[]).with_session(Session {
            groups: vec![attached(&statements)],
            claims: BTreeMap::from(claims.map(|(name, values)| (name.to_owned(), values))),
            ..Session::default()
        })
    };
    let read = ("GetObject", "bucket/anna/a");
    assert!(world.allows(&session(&["anna"]), read));
    assert!(world.allows(&session(&["anna"]), ("PutObject", "bucket/a")));
    for subjects in [&["anna/"][..], &[""], &["*"], &["anna", "ben"], &[]] {
        assert!(!world.allows(&session(subjects), read), "{subjects:?}");
    }
    assert!(!world.allows(&session(&["mallory"]), ("GetObject", "bucket/mallory")));
    assert!(session(&["mallory"]).is_restricted() && !session(&["anna"]).is_restricted());
}

#[test]
fn denial_of_another_service_applies_to_its_actions() {
    let assumes = |statement: Value| {
        let identity = with_policies(GUEST, &[statement]);
        let role = "arn:aws:iam:::role/ci";
        authorize_service(Some(&identity), "sts:AssumeRole", role, true, &Context::default()).is_ok()
    };
    let deny = |action: &str, resource: &str| json!({"Effect": "Deny", "Action": action, "Resource": resource});
    assert!(!assumes(deny("sts:*", "arn:aws:iam::123456789012:role/c?")));
    assert!(!assumes(deny("*", "*")));
    assert!(!assumes(json!({"Effect": "Deny", "NotAction": "s3:*", "Resource": "*"})));
    assert!(!assumes(when(deny("sts:AssumeRole", "*"), json!({"Null": {"sts:ExternalId": "true"}}))));
    assert!(assumes(deny("sts:*", "arn:aws:iam:::role/other")) && assumes(deny("s3:*", "*")));
}

#[test]
fn policy_can_have_a_byte_order_mark_and_windows_line_endings() {
    let text = document(&[statement("Allow", "GetObject", "bucket/größe/*")]).replace(',', ",\r\n");
    for mark in ["", "\u{feff}"] {
        assert!(IdentityPolicy::parse(&format!("{mark}{text}")).is_ok());
    }
}
