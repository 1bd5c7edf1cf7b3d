//! The limits of policy evaluation, counted in steps.

use std::borrow::Cow;

use serde_json::{Value, json};

use super::super::budget::{DECISION_MAX_STEPS, Evaluation, REQUEST_MAX_STEPS};
use super::super::facts::{Facts, Key};
use super::super::policy::{Policy, PolicyDecision, PolicyQuery};
use super::{bucket, caller, policy_of};

/// A DeleteObjects request.
struct Request {
    user_agent: String,
    evaluation: Evaluation,
}

impl Facts for Request {
    fn values(&self, _: &Key) -> Vec<Cow<'_, str>> {
        vec![self.user_agent.as_str().into()]
    }

    fn evaluation(&self) -> Option<&Evaluation> {
        Some(&self.evaluation)
    }
}

/// Evaluates a `Deny` that never matches for 1,000 keys of one request. Returns how many evaluations stay within the
/// limits.
fn count_completed_decisions(resources: Value, condition: Value, user_agent: String, key: &str) -> usize {
    let bucket = bucket(&[]);
    let caller = caller("anna");
    let statement =
        json!({"Effect": "Deny", "Principal": "*", "Action": "s3:*", "Resource": resources, "Condition": condition});
    let policy = Policy::parse(&policy_of(statement).to_string(), &bucket.name).unwrap();
    let query = PolicyQuery { caller: &caller, action: "DeleteObject", bucket: &bucket.name, key: Some(key) };
    let request = Request { user_agent, evaluation: Evaluation::default() };
    let decisions: Vec<_> = (0..1000).map(|_| policy.evaluate(&query, &request)).collect();
    let completed = decisions.iter().take_while(|decision| **decision == PolicyDecision::NotApplicable).count();
    assert!(decisions[completed..].iter().all(|decision| *decision == PolicyDecision::LimitExceeded));
    completed
}

#[test]
fn large_policies_work_for_ordinary_requests() {
    let agents = json!({"StringLike": {"aws:UserAgent": vec!["*a?b*"; 2000]}});
    assert_eq!(count_completed_decisions(json!("*"), agents, "a".repeat(200), "key"), 1000);
    let prefixes = (0..500).map(|number| format!("arn:aws:s3:::bucket/*/tmp{number}/*"));
    assert_eq!(count_completed_decisions(prefixes.collect(), json!({}), String::new(), &"a/".repeat(100)), 1000);
}

#[test]
fn an_expensive_decision_fails_closed() {
    let agents = json!({"StringLike": {"aws:UserAgent": vec!["*a?b*"; 2000]}});
    assert_eq!(count_completed_decisions(json!("*"), agents, "a".repeat(8000), "key"), 0);
    let repeated = json!({"StringLike": {"aws:UserAgent": vec!["*?${aws:UserAgent}"; 900]}});
    assert_eq!(count_completed_decisions(json!("*"), repeated, "a".repeat(8000), "key"), 0);
}

#[test]
fn the_decisions_of_a_request_share_a_limit() {
    let resources = json!(vec!["arn:aws:s3:::*a?c*"; 400]);
    let completed = count_completed_decisions(resources, json!({}), String::new(), &"a".repeat(1000));
    assert!((REQUEST_MAX_STEPS / DECISION_MAX_STEPS..50).contains(&completed), "{completed}");
}
