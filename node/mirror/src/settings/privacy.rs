//! Omits the public grants that the source overrides, so that its private objects stay private in the destination.

use serde::Serialize;
use serde_json::Value as Json;
use trellis_s3api::access::PublicAccessBlock;

use super::policy::{self, denials, normalise};
use super::{POLICY, PUBLIC_ACCESS_BLOCK, Value, block};
use crate::bucket::Reading;
use crate::error::Result;
use crate::job::Job;
use crate::ledger::Subject;
use crate::loss::Loss;
use crate::object::acl::{Grant, Grants};

/// A restriction of public grants that the source may have, and that the destination lacks.
#[derive(Clone, Copy, Serialize)]
pub(crate) enum Restriction {
    /// `IgnorePublicAcls`.
    Block,
    /// The `Deny` statements of the policy, which is copied after the objects.
    Denials,
}

impl Job {
    /// The public access blocks of the source and the destination. An unknown one is the strictest in the source, and absent
    /// in the destination.
    async fn blocks(&self) -> Result<[PublicAccessBlock; 2]> {
        let lacks_record = self.source_marks.may_be_backup() && self.source_record().is_none();
        let source = match self.source_setting(PUBLIC_ACCESS_BLOCK).await? {
            Reading::Present(_, document) if self.previews_block => return Ok([block::parse(&document); 2]),
            Reading::Present(_, document) => block::parse(&document),
            Reading::Denied(_) => PublicAccessBlock::ALL,
            Reading::Unsupported if lacks_record => PublicAccessBlock::ALL,
            Reading::Absent | Reading::Unsupported => PublicAccessBlock::NONE,
        };
        let stored = self.destination.read(PUBLIC_ACCESS_BLOCK, None).await?;
        Ok([source, stored.document().map(block::parse).unwrap_or_default()])
    }

    /// Determines whether public grants may be copied. This follows every change of the destination's block.
    pub(crate) async fn find_missing_restriction(&mut self) -> Result<()> {
        let [source, destination] = self.blocks().await?;
        self.missing_restriction = if destination.ignore_acls {
            None
        } else if source.ignore_acls {
            Some(Restriction::Block)
        } else if self.is_restore() {
            // A restore writes the denials before the objects, unless the backup could not read them.
            let is_unknown = matches!(self.source_setting(POLICY).await?, Reading::Denied(_));
            is_unknown.then_some(Restriction::Denials)
        } else {
            self.lacks_denials().await?.then_some(Restriction::Denials)
        };
        Ok(())
    }

    /// Whether the source's policy may have a `Deny` statement that the destination's lacks.
    async fn lacks_denials(&self) -> Result<bool> {
        let parse = |text: &str| denials(&normalise(serde_json::from_str(text).unwrap_or_default()));
        let original = self.source_setting(POLICY).await?;
        let wanted = match Value::of(&original) {
            Some(Value::Json(text)) => parse(&self.rename_in_policy(&text)),
            Some(Value::Xml(_)) | None => Vec::new(),
        };
        if wanted.is_empty() {
            return Ok(matches!(original, Reading::Denied(_)));
        }
        Ok(match Value::of(&self.destination.read(POLICY, None).await?) {
            Some(Value::Json(text)) => {
                let existing = parse(&text);
                !wanted.iter().all(|denial| existing.contains(denial))
            }
            Some(Value::Xml(_)) | None => true,
        })
    }

    /// The grants that the copy of an object, or else of the bucket, may get; `None` if its ACL must stay as it is.
    pub(crate) fn safe_grants(&self, mut grants: Grants, key: Option<&str>) -> Option<Grants> {
        match self.missing_restriction.filter(|_| grants.iter().any(Grant::is_group)) {
            None => Some(grants),
            Some(Restriction::Block) => {
                let detail = "the public grants are omitted, because the source's public access block overrides them or \
                              cannot be read, and the destination does not have IgnorePublicAcls";
                self.lose(Loss::Acls, key, detail.to_owned());
                grants.retain(|grant| !grant.is_group());
                Some(grants)
            }
            // Revoking the grants of earlier copies would close a public bucket until the next run.
            Some(Restriction::Denials) => {
                let detail = "a public ACL is copied only if the source's policy is known, and the destination has its \
                              Deny statements; run the command again after the policy has been copied";
                self.lose(Loss::Acls, key, detail.to_owned());
                None
            }
        }
    }

    /// Whether the source's block may override this policy of the destination, whose own block does not.
    pub(crate) async fn would_publish(&self, policy: &Json) -> Result<bool> {
        if !policy::is_public(policy, &self.destination.name) {
            return Ok(false);
        }
        let [source, destination] = self.blocks().await?;
        Ok(source.restrict_buckets && !destination.restrict_buckets)
    }

    /// The destination's policy, if it is public and an earlier run has copied it.
    pub(super) fn copied_public_policy(&self, existing: Option<&Value>) -> Option<Json> {
        let bytes = existing?.to_bytes();
        let policy = serde_json::from_slice(&bytes).ok()?;
        let is_copy = self.is_recorded(Subject::Setting(POLICY.query), Some(&bytes));
        (is_copy && policy::is_public(&policy, &self.destination.name)).then_some(policy)
    }

    /// Reports that a policy which [would publish](Job::would_publish) the copy keeps only its `Deny` statements. The block
    /// also overrides the statements that name a key, so those are omitted too.
    pub(crate) fn lose_public_policy(&self) {
        self.lose_setting(
            POLICY,
            "the Allow statements are omitted, because the source's public access block overrides them or cannot be read, \
             and the destination does not have RestrictPublicBuckets",
        );
    }
}
