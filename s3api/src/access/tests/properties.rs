//! Properties that hold for every policy.

use proptest::prelude::{Just, Strategy, any, prop_assert, prop_oneof, proptest};
use proptest::sample::{select, subsequence};
use serde_json::{Value, json};

use super::super::acl::Acl;
use super::super::policy::Policy;
use super::{policy_allows, policy_of};
use crate::bucket::BucketName;

/// Statements with only a few distinct keys, actions and conditions, so that they often overlap.
fn statement(effect: &'static str) -> impl Strategy<Value = Value> {
    let principal = prop_oneof![Just(json!("*")), Just(json!({"AWS": "anna"})), Just(json!({"AWS": ["otto", "anna"]}))];
    let action = select(vec!["s3:*", "s3:GetObject", "s3:Get*", "s3:PutObject"]);
    let resource = select(vec!["arn:aws:s3:::bucket/*", "arn:aws:s3:::bucket/a*", "arn:aws:s3:::*"]);
    (principal, action, resource, conditions()).prop_map(move |(principal, action, resource, condition)| {
        json!({"Effect": effect, "Principal": principal, "Action": action, "Resource": resource, "Condition": condition})
    })
}

fn conditions() -> impl Strategy<Value = Value> {
    let all = vec![
        ("StringEquals", json!({"s3:x-amz-acl": "private"})),
        ("StringNotLike", json!({"s3:x-amz-acl": "p*", "aws:UserAgent": "curl*"})),
        ("Null", json!({"s3:x-amz-acl": true})),
        ("StringLikeIfExists", json!({"aws:UserAgent": "curl*"})),
        ("ForAnyValue:StringLike", json!({"aws:UserAgent": "c*"})),
    ];
    subsequence(all, 0..3).prop_map(|chosen| chosen.into_iter().map(|(name, test)| (name.to_owned(), test)).collect())
}

fn facts() -> impl Strategy<Value = Vec<(&'static str, Vec<&'static str>)>> {
    let facts = vec![("s3:x-amz-acl", vec!["private"]), ("s3:x-amz-acl", vec!["x"]), ("aws:UserAgent", vec!["curl/8"])];
    subsequence(facts, 0..3)
}

proptest! {
    #[test]
    fn explicit_deny_overrides_allows_in_any_position(
        mut statements in proptest::collection::vec(statement("Allow"), 0..4),
        position in any::<proptest::sample::Index>(),
        caller_name in select(vec!["", "anna", "writer", "owner"]),
        operation in select(vec!["GetObject a", "PutObject b"]),
    ) {
        let denial = json!({"Effect": "Deny", "Principal": "*", "Action": "s3:*Object", "Resource": "arn:aws:s3:::bucket/*"});
        statements.insert(position.index(statements.len() + 1), denial);
        prop_assert!(!policy_allows(&policy_of(json!(statements)), caller_name, operation, &[]));
    }

    #[test]
    fn another_condition_never_allows_more(
        before in statement("Allow"),
        denial in statement("Deny"),
        extra_conditions in conditions(),
        facts in facts(),
        caller_name in select(vec!["", "anna", "otto"]),
        operation in select(vec!["GetObject a", "PutObject b"]),
    ) {
        let facts: Vec<(&str, &[&str])> = facts.iter().map(|(name, values)| (*name, values.as_slice())).collect();
        let mut after = before.clone();
        for (operator, test) in extra_conditions.as_object().unwrap() {
            if after["Condition"].get(operator).is_none() {
                after["Condition"][operator] = test.clone();
            }
        }
        let allowed = |statement: &Value| policy_allows(&policy_of(json!([statement, denial])), caller_name, operation, &facts);
        prop_assert!(allowed(&before) || !allowed(&after));
    }

    #[test]
    fn no_text_makes_the_parser_panic(text in "[{}\\[\\]\",:a-zA-Z0-9$ *]{0,60}", statement in statement("Allow"), cut in any::<proptest::sample::Index>()) {
        let name = BucketName::parse("bucket").unwrap();
        let _ = Policy::parse(&text, &name);
        let document = policy_of(json!([statement])).to_string();
        prop_assert!(Policy::parse(&document[..cut.index(document.len())], &name).is_err());
        let _ = Acl::parse(&text);
    }
}
