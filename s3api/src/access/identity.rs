//! The policies that belong to a caller: those of its access key or role, of its groups and of its session.
//!
//! A key without any such policy has no [`Identity`], so its requests skip all of this.

mod facts;
mod files;
mod folders;
pub(super) mod survey;
mod user;

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

pub use super::policy::identity::{IdentityPolicy, InvalidPolicy};
pub use facts::Context;
pub(crate) use facts::{ContextFacts, principal_arn, principal_type};
pub use files::from_minio;
pub use folders::Folder;
pub(super) use user::{SessionFacts, caller_values};

use super::budget::Meter;
use super::facts::{Anonymous, Facts};
use super::policy::identity::Query;
use super::policy::{Needs, Policy, PolicyDecision, PolicyQuery};
use super::{Basis, Decision, Request, decide};
use crate::bucket::{Caller, Credential};
use facts::IdentityFacts;

const SESSION_POLICY: &str = "the session policy";

/// A policy that is attached to a caller.
#[derive(Debug, Clone)]
pub struct Attached {
    /// The name of the policy in logs and explanations, such as `policy "backup"`.
    pub source: String,
    /// `None` if the policy is missing or unreadable. It could deny anything, so every request is denied.
    pub policy: Option<Arc<IdentityPolicy>>,
}

/// An access key or a role, with its policies.
#[derive(Debug, Clone, Default)]
pub struct Identity {
    /// The ID of the key or role, which is the value of `aws:userid`.
    pub id: String,
    /// The value of `aws:username`, apart from the ID; empty if there is none.
    pub name: String,
    /// Whether this is a role, which only sessions can use.
    pub is_role: bool,
    /// The names of its groups, which are the values of `aws:groups`.
    pub groups: Vec<String>,
    /// Its own policies, and those of its groups.
    pub policies: Vec<Attached>,
    /// A policy that must also allow each request, and that allows nothing by itself.
    pub limit: Option<Attached>,
    /// The key that this one depends on. Its denials and its limit apply to this key too.
    pub parent: Option<Arc<Identity>>,
    /// Whether this key is also allowed what the policies of its parent allow.
    pub inherits: bool,
    /// The session, if the request uses temporary credentials of this key or role.
    pub session: Option<Session>,
}

/// The part of a session that affects its permissions.
#[derive(Debug, Clone, Default)]
pub struct Session {
    /// The name that the session's creator chose. It identifies nobody.
    pub name: String,
    /// A policy that must also allow each request, and that allows nothing by itself.
    pub policy: Option<Arc<IdentityPolicy>>,
    /// The policies of the groups that the identity provider's claims were mapped to.
    pub groups: Vec<Attached>,
    /// The names of those groups, which are values of `aws:groups`.
    pub group_names: Vec<String>,
    /// The values of the condition keys `jwt:NAME`, by `NAME`. Names that start with a zero byte are reserved.
    pub claims: BTreeMap<String, Vec<String>>,
}

/// What a server needs to authenticate and authorise the requests of an access key.
#[derive(Debug, Clone)]
pub struct Signer {
    /// The secret and the limits of the key.
    pub credential: Credential,
    /// The policies of the key; `None` if none applies to it.
    pub identity: Option<Arc<Identity>>,
}

/// What a request to the admin API does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AdminAccess {
    /// Describes the caller.
    OwnIdentity,
    /// Reads anything else.
    Read,
    /// Changes something.
    Change,
}

/// How a policy takes part in a decision. A `Deny` applies in every case.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    /// Its `Allow` statements allow requests.
    Own,
    /// Like `Own`, but the policy applies only to some sessions of the role.
    Mapped,
    /// It must allow each request.
    Limit,
    /// Like `Limit`, for a session.
    SessionLimit,
}

/// The result of evaluating the policies of a caller, if none of them denies the request.
#[derive(Default)]
pub(super) struct Findings<'i> {
    /// The statement that allows the request.
    pub(super) allowed_by: Option<Basis<'i>>,
    /// Whether that statement belongs to the key that the caller inherits from.
    pub(super) is_inherited: bool,
    /// The limit or session policy that does not allow the request.
    pub(super) excluded_by: Option<&'i str>,
}

impl Identity {
    /// The identity of a session of this key or role.
    #[must_use]
    pub fn with_session(&self, session: Session) -> Identity {
        Identity { session: Some(session), ..self.clone() }
    }

    /// Whether a policy withholds anything from this caller.
    pub fn is_restricted(&self) -> bool {
        self.restriction().is_some()
    }

    /// A value that changes when a policy of this caller does. It is comparable only within one process.
    pub fn fingerprint(&self) -> u64 {
        let mut hasher = DefaultHasher::new();
        for (source, policy, _) in self.lineage().flat_map(Identity::attached) {
            (source, policy.map(|policy| policy.fingerprint)).hash(&mut hasher);
        }
        hasher.finish()
    }

    /// Describes the first policy that withholds anything from this caller.
    pub(super) fn restriction(&self) -> Option<String> {
        self.lineage().find_map(|identity| {
            let facts = IdentityFacts::new(identity, &Anonymous);
            identity.attached().find_map(|(source, policy, kind)| match (policy, kind) {
                (None, _) => Some(unreadable(source)),
                (Some(_), Kind::Limit | Kind::SessionLimit) => Some(format!("{source} restricts the caller")),
                (Some(policy), Kind::Own | Kind::Mapped) => {
                    let statement = policy.possible_denial(&facts)?;
                    Some(format!("{statement} of {source} is a Deny"))
                }
            })
        })
    }

    /// Evaluates all policies of the caller. The error describes a denial.
    pub(super) fn evaluate(&self, query: Query<'_>, facts: &dyn Facts) -> Result<Findings<'_>, String> {
        let is_action = |name: &str| matches!(query, Query::S3 { action, .. } if action == name);
        let mut findings = Findings::default();
        let mut counts_allows = true;
        for (depth, identity) in self.lineage().enumerate() {
            let facts = IdentityFacts::new(identity, facts);
            let meter = Meter::new(&facts);
            for (source, policy, kind) in identity.attached() {
                match (policy.ok_or_else(|| unreadable(source))?.evaluate(query, &meter), kind) {
                    (PolicyDecision::Denied(statement), _) => {
                        return Err(format!("{statement} of {source} denies the request"));
                    }
                    (PolicyDecision::LimitExceeded, _) => return Err(super::LIMIT_EXCEEDED.to_owned()),
                    // The role would own the bucket, so all its sessions could use it, whatever their groups.
                    (PolicyDecision::Allowed(_), Kind::Mapped) if is_action("CreateBucket") => {}
                    (PolicyDecision::Allowed(statement), Kind::Own | Kind::Mapped)
                        if counts_allows && findings.allowed_by.is_none() =>
                    {
                        findings.allowed_by = Some(Basis::Statement { source, statement });
                        findings.is_inherited = depth > 0;
                    }
                    // The list then has only the buckets that the limit names, as on MinIO.
                    (PolicyDecision::NotApplicable, Kind::Limit) if is_action(super::actions::LIST_BUCKETS) => {}
                    (PolicyDecision::NotApplicable, Kind::Limit | Kind::SessionLimit) => {
                        findings.excluded_by.get_or_insert(source);
                    }
                    (PolicyDecision::Allowed(_) | PolicyDecision::NotApplicable, _) => {}
                }
            }
            counts_allows &= identity.inherits;
        }
        Ok(findings)
    }

    /// The key whose `Allow` statements this one inherits.
    pub(crate) fn inherits_from(&self) -> Option<&Identity> {
        self.parent.as_deref().filter(|_| self.inherits)
    }

    /// Why a bucket policy would deny the request to the key that this one inherits from.
    pub(super) fn inherited_denial(
        &self,
        policy: &Policy,
        query: PolicyQuery<'_>,
        facts: &dyn Facts,
    ) -> Option<String> {
        let parent = self.inherits_from()?;
        let caller = &parent.caller();
        match policy.evaluate(&PolicyQuery { caller, ..query }, &IdentityFacts::new(parent, facts)) {
            PolicyDecision::Denied(statement) => Some(format!(
                "{statement} of the bucket policy denies the request to {}, from which the access key inherits",
                parent.id
            )),
            PolicyDecision::LimitExceeded => Some(super::LIMIT_EXCEEDED.to_owned()),
            PolicyDecision::Allowed(_) | PolicyDecision::NotApplicable => None,
        }
    }

    /// Whether a statement needs the fact that `need` selects. With an `action`, only the statements that cover it
    /// count.
    pub(crate) fn needs(&self, action: Option<&str>, need: fn(Needs) -> bool) -> bool {
        self.readable().any(|policy| policy.s3.needs(action, need))
    }

    /// The `Id` elements of the caller's policies.
    pub(crate) fn policy_ids(&self) -> impl Iterator<Item = &str> {
        self.readable().map(|policy| policy.id.as_str())
    }

    /// Whether a statement covers this action.
    pub(crate) fn covers(&self, action: &str) -> bool {
        self.readable().any(|policy| policy.s3.covers(action))
    }

    /// Whether the policies are certain to decide alike for all objects whose `BUCKET/KEY` begins with `prefix`.
    pub(crate) fn is_uniform(&self, action: &str, prefix: &str) -> bool {
        self.readable().all(|policy| policy.s3.is_uniform(&Caller::Anonymous, action, prefix, false))
    }

    /// Whether this action can be allowed on some resource, under some condition. `has_grant` means that the caller
    /// needs no `Allow` other than those of its limits.
    pub(crate) fn may_allow(&self, action: &str, has_grant: bool) -> bool {
        let mut is_allowed = has_grant;
        for (_, policy, kind) in self.lineage().flat_map(Identity::attached) {
            match (policy.map(|policy| policy.s3.may_allow(&Caller::Anonymous, action)), kind) {
                (None, _) | (Some(false), Kind::Limit | Kind::SessionLimit) => return false,
                (Some(true), Kind::Own | Kind::Mapped) => is_allowed = true,
                (Some(_), _) => {}
            }
        }
        is_allowed
    }

    /// This identity and its ancestors.
    fn lineage(&self) -> impl Iterator<Item = &Identity> {
        std::iter::successors(Some(self), |identity| identity.parent.as_deref())
    }

    /// The policies of this identity and its session, without those of its parent.
    fn attached(&self) -> impl Iterator<Item = (&str, Option<&IdentityPolicy>, Kind)> {
        let own = self.policies.iter().map(|attached| (attached, Kind::Own));
        let mapped = self.session.iter().flat_map(|session| &session.groups);
        let mapped = mapped.map(|attached| (attached, Kind::Mapped));
        let limit = self.limit.iter().map(|attached| (attached, Kind::Limit));
        let session_policy = self.session.as_ref().and_then(|session| session.policy.as_deref());
        (own.chain(mapped).chain(limit))
            .map(|(attached, kind)| (attached.source.as_str(), attached.policy.as_deref(), kind))
            .chain(session_policy.map(|policy| (SESSION_POLICY, Some(policy), Kind::SessionLimit)))
    }

    fn readable(&self) -> impl Iterator<Item = &IdentityPolicy> {
        let attached = self.lineage().flat_map(Identity::attached);
        attached.filter_map(|(_, policy, _)| policy)
    }
}

fn unreadable(source: &str) -> String {
    format!("{source} is missing or cannot be read")
}

/// Decides whether the policies and the session of a caller permit a request to the admin API. The route still checks
/// whether the key is an operator or owns the bucket. The error is the reason for the denial.
pub fn authorize_admin(identity: Option<&Identity>, access: AdminAccess, is_operator: bool) -> Result<(), String> {
    into_result(decide(identity, &Request::Admin { access, is_operator }, &Anonymous))
}

/// Decides an action of a service other than S3, such as `sts:AssumeRole`, on an ARN. `is_granted` means that the
/// request needs no `Allow` in an identity policy. The error is the reason for the denial.
pub fn authorize_service(
    identity: Option<&Identity>,
    action: &str,
    resource: &str,
    is_granted: bool,
    context: &Context,
) -> Result<(), String> {
    let query = Query::Service { action, resource };
    let facts = ContextFacts::new(context);
    into_result(decide(identity, &Request::Global { query, is_granted }, &facts))
}

fn into_result(decision: Decision<'_>) -> Result<(), String> {
    match decision {
        Decision::Allowed(_) => Ok(()),
        Decision::Denied(_) | Decision::NeedsObject => Err(decision.to_string()),
    }
}
