//! The public access block. Trellis stores a default one with each new bucket, which no client has chosen.

use trellis_s3api::access::PublicAccessBlock;

use super::{OWNERSHIP, PUBLIC_ACCESS_BLOCK, Value};
use crate::bucket::{BUCKET_ACL, Bucket, Reading};
use crate::error::Result;
use crate::job::Job;
use crate::ledger::Subject;
use crate::object::acl;
use crate::xml::Element;

/// The settings that a document enables.
pub(crate) fn parse(document: &Element) -> PublicAccessBlock {
    PublicAccessBlock::from_fn(|name| document.get(name) == Some("true"))
}

fn is_default(reading: &Reading) -> bool {
    reading.document().map(parse) == Some(PublicAccessBlock::NEW_BUCKET)
}

/// Whether the block of a bucket is the default, and protects no object yet.
pub(crate) async fn is_untouched(bucket: &Bucket, block: &Reading) -> Result<bool> {
    Ok(is_default(block) && bucket.has_no_versions("").await?)
}

impl Job {
    /// Copies the source's block. Its absence is copied only over an untouched default. Returns `false` if the destination
    /// is known not to get it.
    pub(super) async fn mirror_block(&self) -> Result<bool> {
        let original = self.source_setting(PUBLIC_ACCESS_BLOCK).await?;
        let existing = self.destination.read(PUBLIC_ACCESS_BLOCK, None).await?;
        if is_default(&original) {
            let settings = existing.document().map(parse);
            // The default has done its job if ACLs publish nothing, so another such block is neither a conflict nor
            // replaced. A bucket is missing only in a dry run.
            let ignores_acls = settings.is_some_and(|block| block.ignore_acls);
            if (ignores_acls && !is_default(&existing)) || !self.destination.exists {
                return Ok(true);
            }
            // This is a loss only if the source has a public ACL.
            if existing.obstacle().is_some() {
                return Ok(false);
            }
        } else if is_untouched(&self.destination, &existing).await? {
            if let Some(wanted) = Value::of(&original) {
                return self.replace_default_block(wanted, &existing).await.map(|()| true);
            } else if matches!(original, Reading::Absent) && self.source_honors_acls().await? {
                return self.remove_default_block().await.map(|()| true);
            }
        }
        self.mirror_setting(PUBLIC_ACCESS_BLOCK).await
    }

    async fn replace_default_block(&self, wanted: Value, existing: &Reading) -> Result<()> {
        let document = wanted.to_bytes();
        self.record_attempt(Subject::Setting(PUBLIC_ACCESS_BLOCK.query), Some(&document));
        let call = self.destination.put(PUBLIC_ACCESS_BLOCK, None, document);
        match self.try_write(call).await? {
            Some(error) => self.lose_setting(PUBLIC_ACCESS_BLOCK, &error),
            None if self.options().dry_run => self.session.count(|counts| counts.settings += 1),
            None => self.check_setting(PUBLIC_ACCESS_BLOCK, Some(wanted), Value::of(existing)).await?,
        }
        Ok(())
    }

    /// A failure is not a loss by itself, because each ACL that the block then rejects is reported.
    async fn remove_default_block(&self) -> Result<()> {
        match self.try_write(self.destination.remove(PUBLIC_ACCESS_BLOCK)).await? {
            Some(error) => self
                .session
                .note(&format!("{} keeps the public access block of a new bucket: {error}.", self.destination.name)),
            None => self.record_absence(Subject::Setting(PUBLIC_ACCESS_BLOCK.query)),
        }
        Ok(())
    }

    /// Whether a public ACL is known to publish an object in the source, or in the origin of a backup or a snapshot.
    async fn source_honors_acls(&self) -> Result<bool> {
        // The placeholder ACLs of MinIO and Garage have no owner, which also identifies them in a backup or a snapshot.
        let bucket_acl = self.source_setting(BUCKET_ACL).await?;
        if self.source_dialect().is_some() || acl::owner(&bucket_acl).is_none() {
            return Ok(false);
        }
        let ownership = self.source_setting(OWNERSHIP).await?;
        let rule = ownership.document().and_then(|controls| controls.child("Rule"));
        let is_enforced = rule.and_then(|rule| rule.get("ObjectOwnership")) == Some("BucketOwnerEnforced");
        Ok(!is_enforced && !matches!(ownership, Reading::Denied(_)))
    }
}
