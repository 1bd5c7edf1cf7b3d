//! The checks that start from the grant of a key: those of K2V, and whether a bucket is shared for writing.

use super::Authorizer;
use crate::access::{Basis, Decision, DenialReason, Subject, Verdict};
use crate::bucket::{Action, access};
use crate::http::error::S3Error;
use crate::object::ObjectKey;
use crate::s3::facts::Entry;

impl Authorizer<'_> {
    /// Whether the caller has some way to write objects into the bucket, or is allowed to create it.
    pub(crate) fn is_shared_for_writing(&self) -> bool {
        let caller = &self.request.caller;
        let rules = self.rules();
        let is_allowed = |action, key: Option<&ObjectKey>| {
            self.evaluate(self.permission(action, Action::Write, key), Subject::None, None) == Verdict::Allowed
        };
        let may_write = match self.identity() {
            Some(identity) => {
                let prefixes = identity.prefixes(&self.bucket, &self.facts("PutObject", Entry::default(), None));
                let mut samples = prefixes.iter().filter_map(|prefix| ObjectKey::parse(format!("{prefix}a")).ok());
                samples.any(|key| is_allowed("PutObject", Some(&key)))
            }
            None => {
                self.has_grant(Action::Write)
                    || rules.acl_allows_write(caller)
                    || (rules.parsed_policy()).is_some_and(|policy| policy.may_allow(caller, "PutObject"))
            }
        };
        may_write || is_allowed("CreateBucket", None)
    }

    /// Rejects the request unless its key owns the bucket, was granted `grant`, or has an identity policy that allows
    /// `action`. Denials and session policies apply as to any request.
    pub(crate) fn require_grant(
        &self,
        action: &'static str,
        grant: Action,
        key: Option<&ObjectKey>,
    ) -> Result<(), S3Error> {
        let verdict = match self.decide(self.identity(), self.permission(action, grant, key), Subject::None, None) {
            Decision::Allowed(Basis::BucketPolicy(_) | Basis::Rule(_)) if !self.has_grant(grant) => no_grant(),
            decision @ (Decision::Allowed(_) | Decision::Denied(_) | Decision::NeedsObject) => decision.verdict(),
        };
        self.enforce(&verdict, action, key)
    }

    /// Rejects a batch before its body is read, if the caller can perform none of `actions` on any key.
    pub(crate) fn require_batch_grant(&self, actions: &[&str], grant: Action) -> Result<(), S3Error> {
        let operation = self.request.body.raw_body.details.operation_name();
        let has_grant = self.has_grant(grant);
        let verdict = match self.identity() {
            Some(identity) if actions.iter().any(|action| identity.may_allow(action, has_grant)) => Verdict::Allowed,
            // No statement can name a batch operation as its action, so only an unreadable bucket policy denies it.
            None if has_grant => self.evaluate_action(self.permission(operation, grant, None), Subject::None, None),
            Some(_) | None => no_grant(),
        };
        self.enforce(&verdict, operation, None)
    }

    /// Whether the caller owns the bucket, or has a grant that includes `grant`.
    pub(crate) fn has_grant(&self, grant: Action) -> bool {
        access(&self.request.caller, &self.bucket).allows(grant)
    }

    fn enforce(&self, verdict: &Verdict, action: &'static str, key: Option<&ObjectKey>) -> Result<(), S3Error> {
        match verdict {
            Verdict::Allowed => Ok(()),
            Verdict::Denied(_) | Verdict::NeedsObject => Err(self.deny(action, key, verdict)),
        }
    }
}

fn no_grant() -> Verdict {
    let reason = "no grant or identity policy allows the request";
    Verdict::Denied(DenialReason::Explicit(reason.to_owned()))
}
