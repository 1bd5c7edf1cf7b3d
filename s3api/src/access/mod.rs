//! Access control: grants, policies, ACLs and rate limits.
//!
//! One pure function, `decide`, authorises every request without accessing the store or HTTP. It first evaluates
//! the policies of the caller's [`identity`]. A `Deny` in any of them, or one that is missing, denies the request, and a
//! session policy must allow it. In a bucket, these rules follow:
//!
//! 1. A `Deny` in the bucket policy overrides everything below.
//! 2. The bucket *owner*, which is an access key, may do everything. Other keys have their *grants*: per-bucket
//!    permissions that are set through the admin API ([`BucketInfo::grants`]). The write permission does not include
//!    deleting versions or removing legal holds.
//! 3. The bucket *policy* and the policies of the caller can allow more.
//! 4. The *ACLs* of the bucket and of its objects can allow more, unless the owner has disabled them.
//! 5. The *public-access block* revokes the public access that 3 and 4 allow.
//!
//! A bucket policy cannot lock the owner out, because the owner can always read, replace and delete the policy.
//!
//! `Metadata::internal` is an object's internal metadata, such as its tags, ACL, lock and encryption parameters.

pub(crate) mod acl;
pub(crate) mod actions;
mod block;
pub(crate) mod budget;
mod condition;
pub(crate) mod facts;
pub mod identity;
pub(crate) mod json;
mod pattern;
pub(crate) mod policy;
pub mod predicate;
pub mod rate;
pub mod survey;
#[cfg(test)]
mod tests;

use std::fmt;

use crate::bucket::{Access, AccessKey, Action, BucketInfo, Caller, access};
use crate::object::Metadata;
use acl::{ACL, Acl};
pub use block::PublicAccessBlock;
use facts::Facts;
use identity::{AdminAccess, Findings, Identity, SessionFacts};
use policy::identity::Query;
use policy::{Needs, Policy, PolicyDecision, PolicyQuery};

const LIMIT_EXCEEDED: &str = "the request exceeds the limits of policy evaluation";

/// The owner that is recorded in the metadata of an object or upload; `None` if it belongs to the bucket owner.
pub fn owner_of(metadata: &Metadata) -> Option<AccessKey> {
    metadata.internal.get(ACL).and_then(|text| Acl::parse(text))?.owner
}

/// The access settings of a bucket, parsed once for each change.
#[derive(Debug, Clone, Default)]
pub(crate) struct Rules {
    pub(crate) policy: PolicyRule,
    pub(crate) block: PublicAccessBlock,
    pub(crate) ownership: Option<Ownership>,
    /// The bucket's ACL.
    pub(crate) acl: Option<Acl>,
    /// Whether the bucket has ever had versioning. If not, the null version is the current object.
    pub(crate) is_versioned: bool,
    /// Whether the canned ACL `private` is accepted even if ACLs are disabled, as in compatibility mode.
    pub(crate) accepts_private_acl: bool,
}

/// The state of a bucket's policy.
#[derive(Debug, Clone, Default)]
pub(crate) enum PolicyRule {
    #[default]
    None,
    Parsed {
        policy: Policy,
        is_public: bool,
    },
    /// The policy was set by a newer release and cannot be parsed. It could deny anything, so only the owner has
    /// access.
    Unreadable,
}

/// The ownership controls of a bucket, which determine who owns new objects and whether ACLs apply.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Ownership {
    /// ACLs are disabled.
    BucketOwnerEnforced,
    BucketOwnerPreferred,
    ObjectWriter,
}

/// The state of the object that a request addresses, as far as it has been looked up.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Subject<'s> {
    /// The object has not been looked up yet.
    Unknown,
    /// The object does not exist, or the request addresses none.
    None,
    /// The object exists, and has this stored ACL.
    Object(Option<&'s str>),
}

/// The input of an access decision.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Request<'q> {
    /// An S3 or K2V request in an existing bucket.
    InBucket(AccessRequest<'q>),
    /// Any other S3 request, or one to STS. `is_granted` means that it needs no `Allow` in an identity policy.
    Global { query: Query<'q>, is_granted: bool },
    /// A request to the admin API or the IAM API.
    Admin { access: AdminAccess, is_operator: bool },
}

/// A request in an existing bucket.
#[derive(Debug, Clone, Copy)]
pub(crate) struct AccessRequest<'q> {
    pub(crate) bucket: &'q BucketInfo,
    pub(crate) rules: &'q Rules,
    pub(crate) query: PolicyQuery<'q>,
    /// The permission that a key's grant must include.
    pub(crate) grant: Action,
    pub(crate) subject: Subject<'q>,
}

/// The result of an access decision, with the rule that made it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Decision<'q> {
    Allowed(Basis<'q>),
    Denied(DenialReason),
    /// The decision depends on the object, and must be repeated after it has been looked up.
    NeedsObject,
}

/// The rule that allows a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Basis<'q> {
    /// A statement of the bucket policy.
    BucketPolicy(&'q str),
    /// A statement of an identity policy.
    Statement { source: &'q str, statement: &'q str },
    /// Any other rule, described as a sentence.
    Rule(&'static str),
}

/// A [`Decision`] without the rule that allows the request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Verdict {
    Allowed,
    Denied(DenialReason),
    /// The decision depends on the object, and must be repeated after it has been looked up.
    NeedsObject,
}

/// The reason for a denial. It is logged, but not revealed to the client.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum DenialReason {
    /// A rule explicitly denies the request.
    #[error("{0}")]
    Explicit(String),
    /// This session policy or limit does not allow the request.
    #[error("{0} does not allow the request")]
    Excluded(String),
    /// No rule allows the request.
    #[error("no grant, policy or ACL allows the request")]
    NoRule,
}

/// Decides whether a request is allowed. `identity` is `None` for anonymous callers, and for keys without policies.
pub(crate) fn decide<'q>(identity: Option<&'q Identity>, request: &Request<'q>, facts: &dyn Facts) -> Decision<'q> {
    let findings = match (identity, request) {
        (None, _) => Ok(Findings::default()),
        (Some(identity), Request::InBucket(AccessRequest { query, subject, .. })) => {
            if *subject == Subject::Unknown && identity.needs(Some(query.action), |needs| needs.existing_tags) {
                return Decision::NeedsObject;
            }
            let action = query.action;
            let resource = &query.resource();
            identity.evaluate(Query::S3 { action, resource }, facts)
        }
        (Some(identity), Request::Global { query, .. }) => identity.evaluate(*query, facts),
        (Some(identity), Request::Admin { access, is_operator }) => {
            admin_denial(identity, *access, *is_operator).map_or(Ok(Findings::default()), Err)
        }
    };
    let findings = match findings {
        Ok(findings) => findings,
        Err(reason) => return Decision::denied(reason),
    };
    let decision = match (request, findings.allowed_by) {
        (Request::InBucket(request), _) => request.decide_for(identity, &findings, facts),
        (Request::Global { .. }, Some(basis)) => Decision::Allowed(basis),
        (Request::Global { is_granted: false, .. }, None) => Decision::Denied(DenialReason::NoRule),
        (Request::Global { is_granted: true, .. }, None) | (Request::Admin { .. }, _) => {
            Decision::allowed("the access key needs no policy for the request")
        }
    };
    // Limits come last, so that a `Deny` in the bucket policy is still reported as one. Some operations try a second
    // action unless the first one is denied explicitly.
    match (findings.excluded_by, decision) {
        (Some(source), Decision::Allowed(_) | Decision::Denied(DenialReason::NoRule)) => {
            Decision::Denied(DenialReason::Excluded(source.to_owned()))
        }
        (_, decision) => decision,
    }
}

/// Why a caller may not send a request to the admin API. Policies have no actions for its routes, and through them a
/// caller could read what a policy denies, remove the policy, or create a key that outlasts its session.
fn admin_denial(identity: &Identity, access: AdminAccess, is_operator: bool) -> Option<String> {
    if access == AdminAccess::OwnIdentity {
        return None;
    }
    if let Some(restriction) = identity.restriction() {
        return Some(format!(
            "{restriction}, and a restricted caller cannot use the admin API; use another access key, or run the \
             command on a node"
        ));
    }
    let is_closed = access == AdminAccess::Change && identity.session.is_some() && !(identity.is_role && is_operator);
    is_closed.then(|| "of all temporary credentials, only those of an operator role can make this change".to_owned())
}

impl<'q> AccessRequest<'q> {
    /// Applies the rules of the bucket to a caller. An inherited `Allow` yields to a `Deny` that names the key which it
    /// comes from. Otherwise a service account could do more than that key.
    fn decide_for(&self, identity: Option<&Identity>, findings: &Findings<'q>, facts: &dyn Facts) -> Decision<'q> {
        let denial =
            identity.and_then(|identity| identity.inherited_denial(self.rules.parsed_policy()?, self.query, facts));
        let allowed_by = findings.allowed_by.filter(|_| denial.is_none() || !findings.is_inherited);
        match (self.decide(allowed_by, &SessionFacts::new(identity, facts)), denial) {
            (Decision::Denied(DenialReason::NoRule), Some(reason)) => Decision::denied(reason),
            (decision, _) => decision,
        }
    }

    /// Applies the rules of the bucket. `allowed_by` is the statement of an identity policy that allows the request.
    fn decide(&self, allowed_by: Option<Basis<'q>>, facts: &dyn Facts) -> Decision<'q> {
        let AccessRequest { bucket, rules, query, .. } = *self;
        let granted_access = access(query.caller, bucket);
        let is_owner = matches!(query.caller, Caller::Key(key) if *key == bucket.owner);
        let as_owner = Decision::allowed("the access key owns the bucket");
        if is_owner && is_policy_action(query.action) {
            return as_owner;
        }
        let decision = match &rules.policy {
            PolicyRule::None => PolicyDecision::NotApplicable,
            PolicyRule::Unreadable if is_owner => PolicyDecision::NotApplicable,
            PolicyRule::Unreadable => {
                let reason = "the policy was set by a newer version of Trellis and cannot be read";
                return Decision::denied(reason.to_owned());
            }
            PolicyRule::Parsed { policy, .. } => {
                if self.subject == Subject::Unknown && policy.needs(Some(query.action), |needs| needs.existing_tags) {
                    return Decision::NeedsObject;
                }
                policy.evaluate(&query, facts)
            }
        };
        match decision {
            PolicyDecision::Denied(statement) => {
                return Decision::denied(format!("{statement} of the bucket policy denies the request"));
            }
            PolicyDecision::LimitExceeded => return Decision::denied(LIMIT_EXCEEDED.to_owned()),
            PolicyDecision::Allowed(_) | PolicyDecision::NotApplicable => {}
        }
        if let Some(basis) = allowed_by {
            return Decision::Allowed(basis);
        }
        if is_owner {
            return as_owner;
        }
        // Versioning would not protect against a writer that could delete versions. Without versioning, the only
        // version is the object itself.
        let destroys_history = query.action == "DeleteObjectVersion" && rules.is_versioned;
        let required_grant = if destroys_history { Action::Administer } else { self.grant };
        if granted_access.allows(required_grant) {
            return Decision::allowed("the access key has a grant in the bucket");
        }
        let is_restricted = rules.block.restrict_buckets;
        let reads_current = query.action == "GetObject" || (query.action == "GetObjectVersion" && !rules.is_versioned);
        if bucket.is_public() && reads_current && !is_restricted {
            return Decision::allowed("the bucket is public");
        }
        if let PolicyDecision::Allowed(statement) = decision
            && (granted_access != Access::None || !is_restricted || !rules.has_public_policy())
        {
            return Decision::Allowed(Basis::BucketPolicy(statement));
        }
        self.decide_by_acls(facts.session())
    }

    fn decide_by_acls(&self, session: Option<&Identity>) -> Decision<'q> {
        let not_allowed = || Decision::Denied(DenialReason::NoRule);
        if !self.rules.acls_enabled() {
            return not_allowed();
        }
        let ignores_public = self.rules.block.ignore_acls;
        let allows = |acl: &Acl, on_object| acl.allows(self.query.caller, self.query.action, on_object, ignores_public);
        if self.rules.acl.as_ref().is_some_and(|acl| allows(acl, false)) {
            return Decision::allowed("the ACL of the bucket allows the request");
        }
        // A user owns only the objects that this user has written, and not those of the role.
        let for_caller = |mut acl: Acl| {
            if let Some(role) = session.filter(|role| role.user().is_some()) {
                acl.owner = (acl.owner == role.user_id()).then(|| AccessKey(role.id.clone()));
            }
            acl
        };
        match self.subject {
            Subject::Unknown if acl::required_permission(self.query.action, true).is_some() => Decision::NeedsObject,
            Subject::Object(Some(text)) if Acl::parse(text).is_some_and(|acl| allows(&for_caller(acl), true)) => {
                Decision::allowed("the ACL of the object allows the request")
            }
            Subject::Unknown | Subject::None | Subject::Object(_) => not_allowed(),
        }
    }
}

impl Decision<'_> {
    fn allowed(rule: &'static str) -> Self {
        Decision::Allowed(Basis::Rule(rule))
    }

    fn denied(reason: String) -> Self {
        Decision::Denied(DenialReason::Explicit(reason))
    }

    pub(crate) fn verdict(self) -> Verdict {
        match self {
            Decision::Allowed(_) => Verdict::Allowed,
            Decision::Denied(reason) => Verdict::Denied(reason),
            Decision::NeedsObject => Verdict::NeedsObject,
        }
    }
}

impl fmt::Display for Decision<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Decision::Allowed(Basis::Statement { source, statement }) => {
                write!(f, "{statement} of {source} allows the request")
            }
            Decision::Allowed(Basis::BucketPolicy(statement)) => {
                write!(f, "{statement} of the bucket policy allows the request")
            }
            Decision::Allowed(Basis::Rule(rule)) => f.write_str(rule),
            Decision::Denied(reason) => write!(f, "{reason}"),
            Decision::NeedsObject => f.write_str("the decision depends on an object that was not read"),
        }
    }
}

impl DenialReason {
    /// Whether a rule denies the request, as opposed to none allowing it.
    pub(crate) fn is_explicit(&self) -> bool {
        matches!(self, DenialReason::Explicit(_))
    }
}

/// Whether the action manages the bucket policy. The owner of a bucket can always do that, as the owner of an account
/// can on AWS.
fn is_policy_action(action: &str) -> bool {
    matches!(action, "GetBucketPolicy" | "PutBucketPolicy" | "DeleteBucketPolicy")
}

impl Rules {
    /// Whether the bucket's ACL allows the caller to write objects.
    pub(crate) fn acl_allows_write(&self, caller: &Caller) -> bool {
        let allows = |acl: &Acl| acl.allows(caller, "PutObject", false, self.block.ignore_acls);
        self.acls_enabled() && self.acl.as_ref().is_some_and(allows)
    }

    /// Whether ACLs are enabled.
    pub(crate) fn acls_enabled(&self) -> bool {
        self.ownership != Some(Ownership::BucketOwnerEnforced)
    }

    /// The policy, if there is one that this version can read.
    pub(crate) fn parsed_policy(&self) -> Option<&Policy> {
        match &self.policy {
            PolicyRule::Parsed { policy, .. } => Some(policy),
            PolicyRule::None | PolicyRule::Unreadable => None,
        }
    }

    /// Whether a statement of the policy needs the fact that `need` selects. With an `action`, only the statements that
    /// cover it count.
    pub(crate) fn policy_needs(&self, action: Option<&str>, need: fn(Needs) -> bool) -> bool {
        self.parsed_policy().is_some_and(|policy| policy.needs(action, need))
    }

    fn has_public_policy(&self) -> bool {
        matches!(self.policy, PolicyRule::Parsed { is_public: true, .. })
    }
}

impl Ownership {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Ownership::BucketOwnerEnforced => "BucketOwnerEnforced",
            Ownership::BucketOwnerPreferred => "BucketOwnerPreferred",
            Ownership::ObjectWriter => "ObjectWriter",
        }
    }

    pub(crate) fn parse(name: &str) -> Option<Ownership> {
        let all = [Ownership::BucketOwnerEnforced, Ownership::BucketOwnerPreferred, Ownership::ObjectWriter];
        all.into_iter().find(|ownership| ownership.name() == name)
    }
}
