//! Access control: grants, bucket policies, ACLs and rate limits.
//!
//! One pure function, `decide`, authorises every request without accessing the store or HTTP. It applies these rules:
//!
//! 1. A `Deny` in the bucket policy overrides everything below.
//! 2. The bucket *owner*, which is an access key, may do everything. Other keys have their *grants*: per-bucket
//!    permissions that are set through the admin API ([`BucketInfo::grants`]).
//! 3. The bucket *policy* can allow more.
//! 4. The *ACLs* of the bucket and of its objects can allow more, unless the owner has disabled them.
//! 5. The *public-access block* revokes the public access that 3 and 4 allow.
//!
//! The owner cannot be locked out of a bucket, because the owner can always read, replace and delete the policy.
//!
//! `Metadata::beside` is an object's internal metadata, such as its tags, ACL, lock and encryption parameters.

pub(crate) mod acl;
pub(crate) mod actions;
pub(crate) mod budget;
mod condition;
pub(crate) mod facts;
pub(crate) mod json;
mod pattern;
pub(crate) mod policy;
pub mod rate;
#[cfg(test)]
mod tests;

use crate::bucket::{Access, AccessKey, Action, BucketInfo, Caller, access};
use crate::object::Metadata;
use acl::{ACL, Acl};
use facts::Facts;
use policy::{Needs, Policy, PolicyDecision, PolicyQuery};

/// The owner that is recorded in the metadata of an object or upload; `None` if it belongs to the bucket owner.
pub fn owner_of(metadata: &Metadata) -> Option<AccessKey> {
    metadata.beside.get(ACL).and_then(|text| Acl::parse(text))?.owner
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

/// The public-access block.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct PublicAccessBlock {
    /// `BlockPublicAcls`: public ACLs cannot be set.
    pub(crate) block_acls: bool,
    /// `IgnorePublicAcls`: public grants in ACLs have no effect.
    pub(crate) ignore_acls: bool,
    /// `BlockPublicPolicy`: a public policy cannot be set.
    pub(crate) block_policy: bool,
    /// `RestrictPublicBuckets`: a public policy applies only to keys that have a grant in the bucket.
    pub(crate) restrict_buckets: bool,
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
pub(crate) struct AccessRequest<'q> {
    pub(crate) bucket: &'q BucketInfo,
    pub(crate) rules: &'q Rules,
    pub(crate) query: PolicyQuery<'q>,
    /// The permission that a key's grant must include.
    pub(crate) grant: Action,
    pub(crate) subject: Subject<'q>,
}

/// The result of an access decision.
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
    /// No rule allows the request.
    #[error("no grant, policy or ACL allows the request")]
    NoRule,
}

/// Decides whether a request is allowed.
pub(crate) fn decide(request: &AccessRequest<'_>, facts: &dyn Facts) -> Verdict {
    let AccessRequest {
        bucket, rules, query, ..
    } = request;
    let denied = |reason| Verdict::Denied(DenialReason::Explicit(reason));
    let granted_access = access(query.caller, bucket);
    let is_owner = matches!(query.caller, Caller::Key(key) if *key == bucket.owner);
    if is_owner && is_policy_action(query.action) {
        return Verdict::Allowed;
    }
    let decision = match &rules.policy {
        PolicyRule::None => PolicyDecision::NotApplicable,
        PolicyRule::Unreadable if is_owner => PolicyDecision::NotApplicable,
        PolicyRule::Unreadable => {
            return denied("the policy was set by a newer version of Trellis and cannot be read".to_owned());
        }
        PolicyRule::Parsed { policy, .. } => {
            if request.subject == Subject::Unknown && policy.needs(Some(query.action), |needs| needs.existing_tags) {
                return Verdict::NeedsObject;
            }
            policy.evaluate(query, facts)
        }
    };
    match decision {
        PolicyDecision::Denied(statement) => return denied(format!("{statement} of the policy denies the request")),
        PolicyDecision::LimitExceeded => {
            return denied("the request exceeds the limits of policy evaluation".to_owned());
        }
        PolicyDecision::Allowed(_) | PolicyDecision::NotApplicable => {}
    }
    if granted_access.allows(request.grant) {
        return Verdict::Allowed;
    }
    let is_restricted = rules.block.restrict_buckets;
    let reads_current = query.action == "GetObject" || (query.action == "GetObjectVersion" && !rules.is_versioned);
    if bucket.is_public() && reads_current && !is_restricted {
        return Verdict::Allowed;
    }
    if matches!(decision, PolicyDecision::Allowed(_))
        && (granted_access != Access::None || !is_restricted || !rules.has_public_policy())
    {
        return Verdict::Allowed;
    }
    request.decide_by_acls()
}

impl AccessRequest<'_> {
    fn decide_by_acls(&self) -> Verdict {
        let not_allowed = || Verdict::Denied(DenialReason::NoRule);
        if !self.rules.acls_enabled() {
            return not_allowed();
        }
        let ignores_public = self.rules.block.ignore_acls;
        let allows = |acl: &Acl, on_object| acl.allows(self.query.caller, self.query.action, on_object, ignores_public);
        if self.rules.acl.as_ref().is_some_and(|acl| allows(acl, false)) {
            return Verdict::Allowed;
        }
        match self.subject {
            Subject::Unknown if acl::required_permission(self.query.action, true).is_some() => Verdict::NeedsObject,
            Subject::Object(Some(text)) if Acl::parse(text).is_some_and(|acl| allows(&acl, true)) => Verdict::Allowed,
            Subject::Unknown | Subject::None | Subject::Object(_) => not_allowed(),
        }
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

    /// Whether the policy allows some anonymous request to read some object. The website of such a bucket serves only
    /// what anonymous users may read through the S3 API.
    pub(crate) fn policy_grants_anonymous_reads(&self) -> bool {
        self.parsed_policy().is_some_and(Policy::grants_anonymous_reads)
    }

    fn has_public_policy(&self) -> bool {
        matches!(self.policy, PolicyRule::Parsed { is_public: true, .. })
    }
}

impl PublicAccessBlock {
    pub(crate) const ALL: PublicAccessBlock = PublicAccessBlock {
        block_acls: true,
        ignore_acls: true,
        block_policy: true,
        restrict_buckets: true,
    };

    /// The four settings, with their names in S3 documents.
    pub(crate) fn parts(self) -> [(&'static str, bool); 4] {
        [
            ("BlockPublicAcls", self.block_acls),
            ("IgnorePublicAcls", self.ignore_acls),
            ("BlockPublicPolicy", self.block_policy),
            ("RestrictPublicBuckets", self.restrict_buckets),
        ]
    }

    /// The stored form: the names of the enabled settings.
    pub(crate) fn to_text(self) -> String {
        let enabled = self
            .parts()
            .into_iter()
            .filter(|(_, enabled)| *enabled)
            .map(|(name, _)| name);
        enabled.collect::<Vec<_>>().join(",")
    }

    pub(crate) fn parse(text: &str) -> Option<PublicAccessBlock> {
        let mut block = PublicAccessBlock::default();
        for name in text.split(',').filter(|name| !name.is_empty()) {
            match name {
                "BlockPublicAcls" => block.block_acls = true,
                "IgnorePublicAcls" => block.ignore_acls = true,
                "BlockPublicPolicy" => block.block_policy = true,
                "RestrictPublicBuckets" => block.restrict_buckets = true,
                _ => return None,
            }
        }
        Some(block)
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
        let all = [
            Ownership::BucketOwnerEnforced,
            Ownership::BucketOwnerPreferred,
            Ownership::ObjectWriter,
        ];
        all.into_iter().find(|ownership| ownership.name() == name)
    }
}
