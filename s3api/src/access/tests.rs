//! Tests of access decisions, mostly with examples that AWS documents.

mod limits;
mod properties;

use serde_json::{Value, json};

use super::facts::tests::TestFacts;
use super::policy::{Policy, PolicyQuery};
use super::*;
use crate::bucket::{AccessKey, BucketId, BucketName, EVERYONE, Grant};
use crate::object::Timestamp;
use crate::settings::access::is_public;
use crate::settings::{Setting, Settings, SettingsChange};

type Facts<'f> = &'f [(&'f str, &'f [&'f str])];

fn bucket(grants: &[(&str, Access)]) -> BucketInfo {
    let grant = |(key, access): &(&str, Access)| Grant { key: AccessKey((*key).to_owned()), access: *access };
    BucketInfo {
        id: BucketId([0; 16]),
        name: BucketName::parse("bucket").unwrap(),
        created: Timestamp::from_ms(0),
        owner: AccessKey("owner".to_owned()),
        grants: grants.iter().map(grant).collect(),
    }
}

fn settings(documents: &[(Setting, &str)]) -> Settings {
    let change = documents.iter().map(|(setting, text)| (*setting, Some((*text).to_owned())));
    Settings::default().changed(&SettingsChange::from_iter(change)).unwrap()
}

fn caller(name: &str) -> Caller {
    match name {
        "" => Caller::Anonymous,
        name => Caller::Key(AccessKey(name.to_owned())),
    }
}

/// Decides as the server does: with a second evaluation if the verdict depends on the object.
fn is_allowed(
    bucket: &BucketInfo,
    settings: &Settings,
    caller_name: &str,
    operation: &str,
    acl: Option<&str>,
    facts: Facts<'_>,
) -> bool {
    let (action, key) = operation.split_once(' ').map_or((operation, None), |(action, key)| (action, Some(key)));
    let action = actions::expand(&format!("s3:{action}")).unwrap()[0].0;
    let caller = caller(caller_name);
    let request = AccessRequest {
        bucket,
        rules: settings.rules(bucket),
        query: PolicyQuery { caller: &caller, action, bucket: &bucket.name, key },
        grant: match action {
            _ if action.starts_with("Get") || action.starts_with("List") => Action::Read,
            _ if key.is_some() => Action::Write,
            _ => Action::Administer,
        },
        subject: key.map_or(Subject::None, |_| Subject::Unknown),
    };
    let facts = TestFacts::new(facts);
    let verdict = match decide(None, &Request::InBucket(request), &facts).verdict() {
        Verdict::NeedsObject => {
            let subject = Subject::Object(acl);
            decide(None, &Request::InBucket(AccessRequest { subject, ..request }), &facts).verdict()
        }
        verdict @ (Verdict::Allowed | Verdict::Denied(_)) => verdict,
    };
    assert_ne!(verdict, Verdict::NeedsObject);
    verdict == Verdict::Allowed
}

fn policy_allows(policy: &Value, caller_name: &str, operation: &str, facts: Facts<'_>) -> bool {
    let settings = settings(&[(Setting::Policy, &policy.to_string())]);
    assert!(matches!(settings.rules(&bucket(&[])).policy, PolicyRule::Parsed { .. }), "{policy}");
    is_allowed(&bucket(&[("writer", Access::ReadWrite)]), &settings, caller_name, operation, None, facts)
}

fn policy_of(statements: Value) -> Value {
    json!({"Version": "2012-10-17", "Id": "example", "Statement": statements})
}

/// Examples from "Bucket policy examples" and "Examples using condition keys" in the S3 user guide, each with allowed
/// and denied requests. Apart from the owner, only `writer` has a grant.
#[test]
fn example_policies_behave_as_aws_documents() {
    const ALL: [&str; 2] = ["arn:aws:s3:::bucket", "arn:aws:s3:::bucket/*"];
    let objects = ALL[1];
    let statement = |effect: &str, actions: Value, resource: Value, condition: Value| {
        json!({"Sid": "One", "Effect": effect, "Principal": "*", "Action": actions, "Resource": resource,
               "Condition": condition})
    };
    // Public reads.
    let public = policy_of(json!([statement(
        "Allow",
        json!(["s3:GetObject", "s3:GetObjectVersion"]),
        json!([objects]),
        json!({})
    )]));
    assert!(policy_allows(&public, "", "GetObject a", &[]));
    assert!(!policy_allows(&public, "", "PutObject a", &[]) && !policy_allows(&public, "", "ListBucket", &[]));

    // Other keys may upload an object if they make it public.
    let only_public = json!({"StringEquals": {"s3:x-amz-acl": ["public-read"]}});
    let uploads = json!({"Effect": "Allow", "Principal": {"AWS": ["arn:aws:iam::111122223333:root",
        "arn:aws:iam::444455556666:user/anna"]}, "Action": ["s3:PutObject", "s3:PutObjectAcl"], "Resource": objects,
        "Condition": only_public});
    let uploads = policy_of(uploads);
    assert!(policy_allows(&uploads, "anna", "PutObject a", &[("s3:x-amz-acl", &["public-read"])]));
    assert!(policy_allows(&uploads, "111122223333", "PutObject a", &[("s3:x-amz-acl", &["public-read"])]));
    assert!(
        !policy_allows(&uploads, "anna", "PutObject a", &[])
            && !policy_allows(&uploads, "otto", "PutObject a", &[("s3:x-amz-acl", &["public-read"])])
    );

    // Only from certain networks, and only over TLS. This also applies to the owner.
    let network = json!({"NotIpAddress": {"aws:SourceIp": ["192.0.2.0/24", "2001:DB8:1234:5678::/64"]}});
    let insecure = json!({"Bool": {"aws:SecureTransport": "false"}});
    let restricted = policy_of(json!([
        statement("Deny", json!("s3:*"), json!(ALL), network),
        statement("Deny", json!("s3:*"), json!(ALL), insecure)
    ]));
    let over_tls: Facts<'_> = &[("aws:SourceIp", &["192.0.2.7"]), ("aws:SecureTransport", &["true"])];
    let over_http: Facts<'_> = &[("aws:SourceIp", &["192.0.2.7"]), ("aws:SecureTransport", &["false"])];
    for caller_name in ["owner", "writer"] {
        assert!(policy_allows(&restricted, caller_name, "GetObject a", over_tls));
        assert!(
            !policy_allows(&restricted, caller_name, "GetObject a", over_http)
                && !policy_allows(&restricted, caller_name, "GetObject a", &[])
        );
    }
    assert!(!policy_allows(&restricted, "anna", "GetObject a", over_tls));
    assert!(
        policy_allows(&restricted, "owner", "PutBucketPolicy", &[])
            && !policy_allows(&restricted, "writer", "PutBucketPolicy", over_tls)
    );

    // Only with certain referrers.
    let referrers = json!({"StringLike": {"aws:Referer": ["http://www.example.com/*", "http://example.com/*"]}});
    let referrers = policy_of(json!([statement("Allow", json!("s3:GetObject"), json!(objects), referrers)]));
    assert!(policy_allows(&referrers, "", "GetObject a", &[("aws:Referer", &["http://example.com/x"])]));
    assert!(!policy_allows(&referrers, "", "GetObject a", &[]));

    // A home prefix for each key.
    let home = json!([
        {"Effect": "Allow", "Principal": {"AWS": "*"}, "Action": "s3:ListBucket", "Resource": ALL[0],
         "Condition": {"StringLike": {"s3:prefix": ["of/${aws:username}/*"]}}},
        {"Effect": "Allow", "Principal": {"AWS": "*"}, "Action": "s3:*Object", "Resource": "arn:aws:s3:::bucket/of/${aws:username}/*"},
    ]);
    let home = policy_of(home);
    let anna: Facts<'_> = &[("aws:username", &["anna"]), ("s3:prefix", &["of/anna/"])];
    assert!(
        policy_allows(&home, "anna", "PutObject of/anna/x", anna) && policy_allows(&home, "anna", "ListBucket", anna)
    );
    assert!(
        !policy_allows(&home, "anna", "GetObject of/otto/x", anna) && !policy_allows(&home, "", "GetObject of//x", &[])
    );

    // A limit on the page size.
    let page_limit = json!({"NumericLessThanEquals": {"s3:max-keys": "10"}});
    let page_limit = policy_of(json!([statement("Allow", json!("s3:ListBucket"), json!(ALL[0]), page_limit)]));
    assert!(policy_allows(&page_limit, "", "ListBucket", &[("s3:max-keys", &["10"])]));
    assert!(
        !policy_allows(&page_limit, "", "ListBucket", &[("s3:max-keys", &["11"])])
            && !policy_allows(&page_limit, "", "ListBucket", &[])
    );

    // Conditions on existing tags and on request tags.
    let tagged_done = json!({"StringEquals": {"s3:ExistingObjectTag/status": "done"}});
    let tagged_done = policy_of(json!([statement("Allow", json!("s3:GetObject"), json!(objects), tagged_done)]));
    assert!(policy_allows(&tagged_done, "", "GetObject a", &[("s3:ExistingObjectTag/status", &["done"])]));
    assert!(!policy_allows(&tagged_done, "", "GetObject a", &[("s3:ExistingObjectTag/status", &["new"])]));
    let tags = json!({"ForAllValues:StringEquals": {"s3:RequestObjectTagKeys": ["Owner", "CreationDate"]}});
    let tags = policy_of(json!([statement("Allow", json!("s3:PutObjectTagging"), json!(objects), tags)]));
    assert!(policy_allows(&tags, "", "PutObjectTagging a", &[("s3:RequestObjectTagKeys", &["Owner"])]));
    assert!(!policy_allows(&tags, "", "PutObjectTagging a", &[("s3:RequestObjectTagKeys", &["Owner", "Color"])]));

    // Objects may be created but never replaced. Uploading a part creates no object.
    let create = json!({"Null": {"s3:if-none-match": "true"}, "Bool": {"s3:ObjectCreationOperation": "true"}});
    let create = policy_of(json!([statement("Deny", json!("s3:PutObject"), json!(objects), create)]));
    let creation = ("s3:ObjectCreationOperation", ["true"].as_slice());
    assert!(!policy_allows(&create, "writer", "PutObject a", &[creation]));
    assert!(policy_allows(&create, "writer", "PutObject a", &[creation, ("s3:if-none-match", &["*"])]));
    assert!(policy_allows(&create, "writer", "PutObject a", &[("s3:ObjectCreationOperation", &["false"])]));

    // `NotPrincipal`, `NotAction` and `NotResource`: only one key, which may write only under one prefix.
    let single_writer = json!([{"Effect": "Deny", "NotPrincipal": {"AWS": ["arn:aws:iam::444455556666:user/writer", "owner"]},
        "Action": "s3:*", "Resource": ALL}, {"Effect": "Deny", "Principal": "*", "NotAction": "s3:Get*", "NotResource": "arn:aws:s3:::bucket/in/*"}]);
    let single_writer = policy_of(single_writer);
    assert!(
        policy_allows(&single_writer, "writer", "PutObject in/a", &[])
            && policy_allows(&single_writer, "writer", "GetObject a", &[])
    );
    assert!(
        !policy_allows(&single_writer, "writer", "PutObject a", &[])
            && !policy_allows(&single_writer, "anna", "GetObject in/a", &[])
    );
}

#[test]
fn invalid_policy_is_rejected_with_location_and_reason() {
    let name = BucketName::parse("bucket").unwrap();
    let policy_with = |member: &str, value: Value| {
        let mut statement = json!({"Sid": "Mine", "Effect": "Allow", "Principal": "*", "Action": "s3:GetObject",
            "Resource": "arn:aws:s3:::bucket/*"});
        statement[member] = value;
        policy_of(json!([statement])).to_string()
    };
    assert!(Policy::parse(&policy_with("Sid", json!("x")), &name).is_ok());
    let cases = [
        (policy_with("Effect", json!("allow")), "Statement 1 (\"Mine\"): Effect"),
        (policy_with("Efect", json!("Allow")), "\"Efect\""),
        (policy_with("Principal", json!("anna")), "Principal"),
        (policy_with("Principal", json!({"Service": "logging.s3.amazonaws.com"})), "\"Service\""),
        (policy_with("Principal", json!({"AWS": "arn:aws:iam::1:user/*"})), "not an access key"),
        (policy_with("NotPrincipal", json!("*")), "same statement"),
        (policy_with("Sid", json!("x")).replace("\"Principal\"", "\"NotPrincipal\""), "NotPrincipal"),
        (policy_with("Action", json!(["s3:GetObject", "s3:GetObjekt"])), "\"s3:GetObjekt\""),
        (policy_with("Action", json!("s3:ListBucket")), "does not apply"),
        (policy_with("Action", json!([])), "Action"),
        (policy_with("Resource", json!("arn:aws:s3:::other/*")), "not in the bucket"),
        (policy_with("Resource", json!("bucket/*")), "arn:aws:s3:::"),
        (policy_with("Condition", json!({"StringLik": {"s3:prefix": "a"}})), "Condition: StringLik: s3:prefix"),
        (policy_with("Condition", json!({"StringLike": {"aws:SourceVpc": "a"}})), "\"aws:SourceVpc\""),
        (policy_with("Condition", json!({"StringLike": "a"})), "StringLike"),
        (policy_of(json!([])).to_string(), "Statement"),
        (json!({"Version": "2026-01-01", "Statement": []}).to_string(), "2026-01-01"),
        (json!({"Version": "2012-10-17", "Statment": []}).to_string(), "Statment"),
        (
            policy_with("Sid", json!("x"))
                .replace("2012-10-17", "2008-10-17")
                .replace("bucket/*", "bucket/${aws:username}"),
            "variables",
        ),
        (policy_with("Sid", json!("x")).replace("\"Id\"", "\"Version\""), "twice"),
        ("x".repeat(20_481), "20480"),
        ("[]".to_owned(), "object"),
    ];
    for (text, cause) in cases {
        let message = Policy::parse(&text, &name).unwrap_err().to_string();
        assert!(message.contains(cause), "{message}");
    }
    // A pattern may also match resources outside the bucket.
    for resource in ["arn:aws:s3:::*", "arn:aws:s3:::b*/*", "arn:aws-cn:s3:::bucket/*", "*"] {
        assert!(Policy::parse(&policy_with("Resource", json!(resource)), &name).is_ok(), "{resource}");
    }
}

#[test]
fn policy_is_public_by_the_rules_of_aws() {
    let is_public = |principal: Value, condition: Value| {
        let policy = policy_of(json!({"Effect": "Allow", "Principal": principal, "Action": "s3:*",
            "Resource": "arn:aws:s3:::bucket/*", "Condition": condition}));
        is_public(&bucket(&[]), &settings(&[(Setting::Policy, &policy.to_string())]))
    };
    assert!(is_public(json!("*"), json!({})));
    assert!(is_public(json!({"AWS": ["anna", "*"]}), json!({})));
    assert!(!is_public(json!({"AWS": "anna"}), json!({})));
    let is_public_with =
        |operator: &str, key: &str, value: &str| is_public(json!("*"), json!({operator: {key: value}}));
    assert!(!is_public_with("IpAddress", "aws:SourceIp", "10.0.0.0/8"));
    assert!(is_public_with("IpAddress", "aws:SourceIp", "0.0.0.0/1"));
    assert!(is_public_with("IpAddressIfExists", "aws:SourceIp", "10.0.0.0/8"));
    assert!(is_public_with("NotIpAddress", "aws:SourceIp", "10.0.0.0/8"));
    assert!(!is_public_with("StringEquals", "aws:userid", "anna"));
    assert!(is_public_with("StringLike", "aws:userid", "a*"));
    assert!(is_public_with("StringLike", "aws:Referer", "http://example.com/"));
}

#[test]
fn public_access_block_revokes_public_access() {
    let read = policy_of(
        json!({"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::bucket/*"}),
    );
    let read = read.to_string();
    let policy = (Setting::Policy, read.as_str());
    let acl = (Setting::Acl, "public-read");
    let block = |name| (Setting::PublicAccessBlock, name);
    let public_bucket = bucket(&[(EVERYONE, Access::Read), ("guest", Access::Write)]);
    let private_bucket = bucket(&[("guest", Access::Write)]);
    let cases = [
        // The bucket; its settings; whether an anonymous caller, a key without a grant and a key with a write grant can
        // read the object; whether the bucket is public.
        (&private_bucket, settings(&[]), [false, false, false], false),
        (&private_bucket, settings(&[policy]), [true, true, true], true),
        (&private_bucket, settings(&[policy, block("RestrictPublicBuckets")]), [false, false, true], false),
        (&private_bucket, settings(&[policy, block("BlockPublicPolicy,IgnorePublicAcls")]), [true, true, true], true),
        (&public_bucket, settings(&[]), [true, true, true], true),
        (&public_bucket, settings(&[block("RestrictPublicBuckets")]), [false, false, false], false),
        (&private_bucket, settings(&[policy, block("NewerSetting")]), [false, false, true], false),
    ];
    for (bucket, settings, expected, public) in &cases {
        let actual = ["", "other", "guest"]
            .map(|caller_name| is_allowed(bucket, settings, caller_name, "GetObject a", None, &[]));
        assert_eq!((&actual, is_public(bucket, settings)), (expected, *public), "{settings:?}");
    }
    let with_acls = |documents: &[(Setting, &str)]| {
        let settings = settings(documents);
        let can_get = is_allowed(&private_bucket, &settings, "", "GetObject a", Some("public-read"), &[]);
        (
            can_get,
            is_allowed(&private_bucket, &settings, "", "ListBucket", None, &[]),
            is_public(&private_bucket, &settings),
        )
    };
    assert_eq!(with_acls(&[acl]), (true, true, true));
    assert_eq!(with_acls(&[]), (true, false, false));
    assert_eq!(with_acls(&[acl, block("IgnorePublicAcls")]), (false, false, false));
    assert_eq!(with_acls(&[acl, (Setting::Ownership, "BucketOwnerEnforced")]), (false, false, false));
    assert_eq!(with_acls(&[acl, (Setting::Ownership, "ObjectWriter")]), (true, true, true));
}

#[test]
fn policy_from_a_newer_release_allows_only_the_owner() {
    let settings = settings(&[(Setting::Policy, "{\"Version\": \"2030-01-01\"}")]);
    let bucket = bucket(&[("guest", Access::Full)]);
    assert!(is_allowed(&bucket, &settings, "owner", "GetObject a", None, &[]));
    assert!(!is_allowed(&bucket, &settings, "guest", "GetObject a", None, &[]));
}
