//! The buckets and key prefixes to which a caller's policies give access. They are for display, not authorisation.

use std::collections::BTreeSet;

use super::facts::{Context, ContextFacts, IdentityFacts};
use super::{Identity, Kind};
use crate::access::actions::LIST_BUCKETS;
use crate::access::budget::Meter;
use crate::access::facts::Facts;
use crate::access::policy::identity::{IdentityPolicy, Query};
use crate::access::policy::{PolicyDecision, PolicyQuery};
use crate::access::{AccessRequest, Decision, Request, Rules, Subject, decide};
use crate::bucket::{Access, AccessKey, Action, BucketInfo, Caller, access};

const LIST_QUERY: Query<'static> = Query::S3 { action: LIST_BUCKETS, resource: "" };
/// The actions that reveal the existence of a bucket.
const REVEALING_ACTIONS: [&str; 3] = ["GetBucketLocation", "GetObject", "ListBucket"];

/// The permissions of a caller under a key prefix. The bucket's policy and ACLs are not included.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Folder {
    /// The start of the keys; empty for the whole bucket.
    pub prefix: String,
    /// Whether the caller may read objects.
    pub reads: bool,
    /// Whether the caller may write objects.
    pub writes: bool,
}

impl Identity {
    /// The prefixes that the caller's grant or policies open in a bucket, in order.
    pub fn folders(&self, bucket: &BucketInfo, context: &Context) -> Vec<Folder> {
        let caller = self.caller();
        let rules = Rules::default();
        let facts = ContextFacts::new(context);
        let is_allowed = |action, grant, prefix: &str| {
            let key = format!("{prefix}a");
            let request = Request::InBucket(AccessRequest {
                bucket,
                rules: &rules,
                query: PolicyQuery { caller: &caller, action, bucket: &bucket.name, key: Some(&key) },
                grant,
                subject: Subject::None,
            });
            matches!(decide(Some(self), &request, &facts), Decision::Allowed(_))
        };
        let folders = self.prefixes(bucket, &facts).into_iter().map(|prefix| Folder {
            reads: is_allowed("GetObject", Action::Read, &prefix),
            writes: is_allowed("PutObject", Action::Write, &prefix),
            prefix,
        });
        folders.filter(|folder| folder.reads || folder.writes).collect()
    }

    /// Whether the bucket appears in the caller's list of buckets.
    pub fn sees(&self, bucket: &BucketInfo, context: &Context) -> bool {
        let request_facts = ContextFacts::new(context);
        if self.evaluate(LIST_QUERY, &request_facts).is_err() {
            return false;
        }
        let mut is_shown = access(&self.caller(), bucket) != Access::None;
        let mut counts_allows = true;
        for identity in self.lineage() {
            let facts = IdentityFacts::new(identity, &request_facts);
            for (_, policy, kind) in identity.attached() {
                let Some(policy) = policy else { return false };
                match kind {
                    Kind::Own | Kind::Mapped => is_shown = is_shown || (counts_allows && shows(policy, bucket, &facts)),
                    Kind::Limit | Kind::SessionLimit if !shows(policy, bucket, &facts) => return false,
                    Kind::Limit | Kind::SessionLimit => {}
                }
            }
            counts_allows &= identity.inherits;
        }
        is_shown
    }

    /// The empty prefix, and those under which some policy allows reading or writing in the bucket.
    pub(crate) fn prefixes(&self, bucket: &BucketInfo, facts: &dyn Facts) -> BTreeSet<String> {
        let mut prefixes = BTreeSet::from([String::new()]);
        for identity in self.lineage() {
            let facts = IdentityFacts::new(identity, facts);
            for policy in identity.attached().filter_map(|(_, policy, _)| policy) {
                prefixes.extend(policy.prefixes(bucket.name.as_str(), &["GetObject", "PutObject"], &facts));
            }
        }
        prefixes
    }

    /// This key or role as the principal of a request.
    pub(crate) fn caller(&self) -> Caller {
        Caller::Key(AccessKey(self.id.clone()))
    }
}

/// Whether a policy allows listing all buckets, or reading something in this one.
fn shows(policy: &IdentityPolicy, bucket: &BucketInfo, facts: &dyn Facts) -> bool {
    matches!(policy.evaluate(LIST_QUERY, &Meter::new(facts)), PolicyDecision::Allowed(_))
        || !(policy.prefixes(bucket.name.as_str(), &REVEALING_ACTIONS, facts)).is_empty()
}
