//! The effective access of a caller, for reports. A *survey* runs `decide` on a set of requests instead of on one.
//!
//! A statement matches all, some or none of the set. For the upper bound, an `Allow` applies if it can match and a
//! `Deny` if it must; for the lower bound, it is the reverse. A report therefore never omits access, and calls it
//! complete only if no request can be denied. The ACLs of individual objects are not included.

use std::collections::BTreeSet;

pub use super::policy::denials::{Directory, UNMATCHABLE};

use super::budget::{Bound, Evaluation, Survey};
use super::identity::Identity;
use super::identity::survey::SurveyFacts;
use super::policy::PolicyQuery;
use super::policy::identity::Query;
use super::{AccessRequest, Basis, Decision, DenialReason, LIMIT_EXCEEDED, Request, Rules, Subject, decide};
use crate::bucket::{Access, Action, BucketInfo, Caller, access};
use crate::settings::Settings;

/// The number of prefixes in a bucket that are surveyed separately. Others count as a part of a shorter prefix.
const PREFIXES_MAX: usize = 32;

/// Actions that a report combines. Only the first action can make the access complete.
struct Operation {
    name: &'static str,
    grant: Action,
    is_on_objects: bool,
    actions: &'static [&'static str],
}

#[rustfmt::skip]
const OPERATIONS: [Operation; 5] = [
    Operation { name: "list", grant: Action::Read, is_on_objects: false, actions: &["ListBucket", "ListBucketVersions"] },
    Operation { name: "read", grant: Action::Read, is_on_objects: true, actions: &["GetObject", "GetObjectVersion"] },
    Operation { name: "write", grant: Action::Write, is_on_objects: true, actions: &["PutObject", "PutObjectAcl"] },
    Operation { name: "delete", grant: Action::Write, is_on_objects: true, actions: &["DeleteObject", "DeleteObjectVersion"] },
    Operation { name: "manage", grant: Action::Administer, is_on_objects: false, actions: &[
        "PutBucketPolicy", "DeleteBucketPolicy", "PutBucketAcl", "PutBucketPublicAccessBlock", "PutBucketVersioning",
        "PutBucketObjectLockConfiguration", "PutBucketWebsite", "PutLifecycleConfiguration", "DeleteBucket",
    ] },
];

/// The ways to delete versions permanently: directly, or by changing a setting that protects them.
#[rustfmt::skip]
const DESTRUCTION: [Operation; 2] = [
    Operation { name: "delete", grant: Action::Write, is_on_objects: true, actions: &["DeleteObjectVersion"] },
    Operation { name: "manage", grant: Action::Administer, is_on_objects: false, actions: &[
        "PutBucketPolicy", "DeleteBucketPolicy", "PutBucketVersioning", "PutLifecycleConfiguration",
    ] },
];

/// An operation that a caller may perform under a key prefix.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Finding {
    /// `list`, `read`, `write`, `delete` or `manage`.
    pub operation: &'static str,
    /// The start of the object keys; empty for the whole bucket.
    pub prefix: String,
    /// Whether a pattern, a condition or a `Deny` can exclude some requests.
    pub is_partial: bool,
    /// The rule that allows the requests.
    pub source: String,
    /// The condition keys of the bucket policy that can decide a request. Empty unless the access is partial.
    pub depends_on: BTreeSet<String>,
}

/// A caller in one bucket.
struct Surveyor<'s> {
    bucket: &'s BucketInfo,
    rules: &'s Rules,
    caller: Caller,
    /// The caller as the bucket's policy sees it.
    principal: Option<Identity>,
    /// The identities that the caller's requests can have.
    identities: Vec<Option<&'s Identity>>,
}

/// The access of a caller to a bucket. `identities` are those that its requests can have: none for anonymous users, one
/// for a key, and for a role also one for each mapped group. `name` is the caller's name in the bucket's policy.
///
/// The result for a key or role can omit what anonymous users may do as well.
pub fn in_bucket(identities: &[Identity], name: &str, bucket: &BucketInfo, settings: &Settings) -> Vec<Finding> {
    survey(identities, name, bucket, settings, &OPERATIONS)
}

/// Whether a caller may be able to delete versions permanently, unless they are locked. The arguments are those of
/// [`in_bucket`].
pub fn may_destroy_history(identities: &[Identity], name: &str, bucket: &BucketInfo, settings: &Settings) -> bool {
    !survey(identities, name, bucket, settings, &DESTRUCTION).is_empty()
}

fn survey(
    identities: &[Identity],
    name: &str,
    bucket: &BucketInfo,
    settings: &Settings,
    operations: &[Operation],
) -> Vec<Finding> {
    let rules = settings.rules(bucket);
    let first = identities.first();
    let caller = first.map_or(Caller::Anonymous, Identity::caller);
    let has_rules = rules.parsed_policy().is_some() || rules.acl.is_some();
    let has_policies = identities.iter().any(Identity::has_any_policy);
    if first.is_some() && !has_rules && !has_policies && access(&caller, bucket) == Access::None {
        return Vec::new();
    }
    let surveyor = Surveyor {
        bucket,
        rules,
        caller,
        principal: first.map(|identity| Identity {
            id: identity.id.clone(),
            name: name.to_owned(),
            is_role: identity.is_role,
            ..Identity::default()
        }),
        identities: [first].into_iter().chain(identities.iter().skip(1).map(Some)).collect(),
    };
    surveyor.findings(operations)
}

/// Whether a caller can create some bucket other than the `existing` ones. `is_granted` means that it needs no policy.
pub fn may_create_bucket(identity: &Identity, is_granted: bool, existing: &BTreeSet<String>) -> bool {
    let action = "CreateBucket";
    let resource = "";
    is_possible(identity, Query::S3 { action, resource }, is_granted, existing.clone())
}

/// Whether the policies of a key allow some request to assume a role. The role's trust policy is not included.
pub fn may_assume_role(identity: &Identity, resource: &str) -> bool {
    let action = "sts:AssumeRole";
    is_possible(identity, Query::Service { action, resource }, true, BTreeSet::new())
}

fn is_possible(identity: &Identity, query: Query<'_>, is_granted: bool, excluded: BTreeSet<String>) -> bool {
    let evaluation = Evaluation::of_survey(Survey::new(Bound::Upper, identity.is_role, excluded));
    let facts = SurveyFacts::new(Some(identity), &evaluation);
    possible_source(&decide(Some(identity), &Request::Global { query, is_granted }, &facts)).is_some()
}

impl Surveyor<'_> {
    fn findings(&self, operations: &[Operation]) -> Vec<Finding> {
        let root = format!("{}/", self.bucket.name);
        let resources = self.resource_prefixes(&root);
        let lower = self.evaluation(Bound::Lower, BTreeSet::new());
        let upper = self.evaluation(Bound::Upper, resources.clone());
        let mut findings: Vec<Finding> = Vec::new();
        for prefix in resources.iter().filter_map(|resource| resource.strip_prefix(&root)) {
            let applies = |operation: &&Operation| operation.is_on_objects || prefix.is_empty();
            for operation in operations.iter().filter(applies) {
                let complete = self.complete_source(operation, prefix, &lower);
                let is_partial = complete.is_none();
                for source in complete.map_or_else(|| self.partial_sources(operation, prefix, &upper), |one| vec![one])
                {
                    let finding = Finding {
                        operation: operation.name,
                        prefix: prefix.to_owned(),
                        is_partial,
                        source,
                        depends_on: if is_partial { self.varying_keys(operation, prefix) } else { BTreeSet::new() },
                    };
                    if !findings.iter().any(|earlier| earlier.includes(&finding)) {
                        findings.push(finding);
                    }
                }
            }
        }
        findings
    }

    /// `root`, and the longer texts with which the resources of the policies start.
    fn resource_prefixes(&self, root: &str) -> BTreeSet<String> {
        let evaluation = self.evaluation(Bound::Upper, BTreeSet::new());
        let facts = SurveyFacts::new(self.principal.as_ref(), &evaluation);
        let mut prefixes = BTreeSet::from([root.to_owned()]);
        if let Some(policy) = self.rules.parsed_policy() {
            prefixes.extend(policy.resource_prefixes(&self.caller, &facts));
        }
        for identity in self.identities.iter().flatten() {
            prefixes.extend(identity.resource_prefixes(&evaluation));
        }
        let in_bucket = prefixes.into_iter().filter(|prefix| prefix.starts_with(root));
        in_bucket.take(PREFIXES_MAX).collect()
    }

    /// The condition keys of the bucket policy that can decide a request under the prefix.
    fn varying_keys(&self, operation: &Operation, prefix: &str) -> BTreeSet<String> {
        let Some(policy) = self.rules.parsed_policy() else {
            return BTreeSet::new();
        };
        let resource = if operation.is_on_objects {
            format!("{}/{prefix}", self.bucket.name)
        } else {
            self.bucket.name.to_string()
        };
        // A separate evaluation leaves the budget of the decisions untouched.
        let evaluation = self.evaluation(Bound::Lower, BTreeSet::new());
        let facts = SurveyFacts::new(self.principal.as_ref(), &evaluation);
        (operation.actions.iter())
            .flat_map(|action| policy.varying_keys(&self.caller, action, &resource, &facts))
            .collect()
    }

    /// The rule that allows every request under the prefix, with every identity.
    fn complete_source(&self, operation: &Operation, prefix: &str, lower: &Evaluation) -> Option<String> {
        let action = *operation.actions.first()?;
        let mut first = None;
        for identity in &self.identities {
            let Decision::Allowed(basis) = self.decide(*identity, operation, action, prefix, lower) else {
                return None;
            };
            first.get_or_insert(basis);
        }
        first.map(describe)
    }

    /// The rules that can allow some request under the prefix. Each of them can allow different requests.
    fn partial_sources(&self, operation: &Operation, prefix: &str, upper: &Evaluation) -> Vec<String> {
        let mut sources = Vec::new();
        let Some(survey) = upper.survey() else { return sources };
        for identity in &self.identities {
            let mut named = BTreeSet::new();
            for (index, action) in operation.actions.iter().enumerate() {
                survey.skipped.lock().clear();
                // Each iteration skips one more statement.
                loop {
                    let decision = self.decide(*identity, operation, action, prefix, upper);
                    let Some(mut source) = possible_source(&decision) else {
                        break;
                    };
                    let address = statement_address(&decision);
                    if let Some(resources) = address.and_then(|address| survey.personal.lock().get(&address).cloned()) {
                        source += &format!(", on {resources}");
                    }
                    if named.insert(source.clone()) {
                        sources.push(if index == 0 { source } else { format!("{source}, for s3:{action}") });
                    }
                    if !address.is_some_and(|address| survey.skipped.lock().insert(address)) {
                        break;
                    }
                }
            }
        }
        sources
    }

    fn decide<'d>(
        &'d self,
        identity: Option<&'d Identity>,
        operation: &Operation,
        action: &'static str,
        prefix: &'d str,
        evaluation: &Evaluation,
    ) -> Decision<'d> {
        let request = Request::InBucket(AccessRequest {
            bucket: self.bucket,
            rules: self.rules,
            query: PolicyQuery {
                caller: &self.caller,
                action,
                bucket: &self.bucket.name,
                key: operation.is_on_objects.then_some(prefix),
            },
            grant: operation.grant,
            subject: Subject::None,
        });
        decide(identity, &request, &SurveyFacts::new(self.principal.as_ref(), evaluation))
    }

    fn evaluation(&self, bound: Bound, excluded: BTreeSet<String>) -> Evaluation {
        let is_role = self.principal.as_ref().is_some_and(|principal| principal.is_role);
        Evaluation::of_survey(Survey::new(bound, is_role, excluded))
    }
}

impl Finding {
    /// Whether `other` adds nothing to this finding.
    fn includes(&self, other: &Finding) -> bool {
        self.operation == other.operation
            && other.prefix.starts_with(&self.prefix)
            && (!self.is_partial || (other.is_partial && self.source == other.source))
    }
}

/// The rule that allows an upper bound. A survey that exceeds the limits of evaluation has ruled out nothing.
fn possible_source(decision: &Decision<'_>) -> Option<String> {
    match decision {
        Decision::Allowed(basis) => Some(describe(*basis)),
        Decision::Denied(DenialReason::Explicit(reason)) if reason == LIMIT_EXCEEDED => {
            Some("the policies are too large for a report".to_owned())
        }
        Decision::Denied(_) | Decision::NeedsObject => None,
    }
}

/// Identifies the statement that allows a request, as [`Survey::skipped`] does.
fn statement_address(decision: &Decision<'_>) -> Option<usize> {
    match decision {
        Decision::Allowed(Basis::Statement { statement, .. } | Basis::BucketPolicy(statement)) => {
            Some(statement.as_ptr().addr())
        }
        Decision::Allowed(Basis::Rule(_)) | Decision::Denied(_) | Decision::NeedsObject => None,
    }
}

fn describe(basis: Basis<'_>) -> String {
    match basis {
        Basis::Statement { source, statement } => format!("{statement} of {source}"),
        Basis::BucketPolicy(statement) => format!("{statement} of the bucket policy"),
        Basis::Rule(rule) => rule.to_owned(),
    }
}
