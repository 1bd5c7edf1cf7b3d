//! The additional rules of a restore: live objects stay as they are, and lost ones are written again.

use super::KeyJob;
use super::compare::Verdict;
use crate::bucket::{Reading, Version};
use crate::error::Result;
use crate::listing::Entry;
use crate::loss::Loss;
use crate::object::acl::{self, OBJECT_ACL};
use crate::object::annotations::ANNOTATIONS;
use crate::object::tags::{self, TAGGING};
use crate::object::{Attributes, Description};
use crate::plan::Plan;
use crate::transfer::Outcome;

/// Whether a plan adds versions above a current object that no restore has written.
///
/// A copy gets a new version ID. If the current version has the ID of one in the snapshot, it is the original, and a client
/// has made it current by deleting the later ones.
pub(super) fn changes_live_object(plan: &Plan, source: &[Entry], destination: &[Entry]) -> bool {
    let Some(current) = destination.last().filter(|current| !current.is_marker()) else {
        return false;
    };
    let is_paired = plan.pairs.last().is_some_and(|(_, copy)| copy + 1 == destination.len());
    let is_original =
        source.iter().any(|entry| (&entry.version, entry.modified_ms) == (&current.version, current.modified_ms));
    plan.first_copy < source.len() && (is_original || !is_paired)
}

impl KeyJob<'_> {
    /// Handles a version whose copy has the same content, but cannot be read.
    pub(super) async fn replace_lost(
        &self,
        [source, lost]: [Version<'_>; 2],
        [source_attributes, lost_attributes]: [Attributes; 2],
        is_current: bool,
    ) -> Result<Verdict> {
        let job = self.job;
        if !is_current {
            let detail = format!(
                "the noncurrent version {} is unreadable, and S3 cannot replace it; upload its content again \
                 under any key, and delete that version only if it stays unreadable",
                lost.entry.version
            );
            self.lose(Loss::OlderVersions, detail);
            return Ok(Verdict::Finished);
        } else if !job.keeps_existing() {
            return Ok(Verdict::Rewrite);
        }
        let original = job.describe(source, source_attributes).await?;
        let Some(description) = self.describe_replacement(original, lost, lost_attributes).await? else {
            let detail = "the object is unreadable, and replacing it would discard later changes to its attributes";
            self.lose(Loss::Conflicts, detail.to_owned());
            return Ok(Verdict::Finished);
        };
        job.resume_versioning().await?;
        let time_ms = Some(lost.entry.modified_ms);
        if let Outcome::Copied(_) = job.copy(source, Some(description), time_ms, Some(lost.entry)).await? {
            job.session.preview(&job.source.name, self.key, Some(source.entry));
            job.session.count(|counts| {
                counts.versions += 1;
                counts.bytes += source.entry.size;
            });
        }
        Ok(Verdict::Finished)
    }

    /// The snapshot's content with the attributes of the lost object; `None` if those cannot all be kept.
    async fn describe_replacement(
        &self,
        original: Description,
        lost: Version<'_>,
        attributes: Attributes,
    ) -> Result<Option<Description>> {
        let destination = &self.job.destination;
        let tags = destination.read(TAGGING, Some(lost)).await?;
        let acl = destination.read(OBJECT_ACL, Some(lost)).await?;
        let first_page = destination.read(ANNOTATIONS, Some(lost)).await?;
        let annotations = destination.annotations(lost, &first_page).await?;
        // The texts of annotations are read from the snapshot.
        let stored = original.annotations.unwrap_or_default();
        let is_known = annotations.iter().all(|(name, etag)| stored.get(name) == Some(etag));
        let is_denied = [&tags, &acl, &first_page].iter().any(|reading| matches!(reading, Reading::Denied(_)));
        let has_same_key = attributes.encryption.customer_key() == original.attributes.encryption.customer_key();
        if !is_known || is_denied || !has_same_key {
            return Ok(None);
        }
        Ok(Some(Description {
            attributes: Attributes {
                etag: original.attributes.etag,
                md5: original.attributes.md5,
                checksum: original.attributes.checksum,
                ..attributes
            },
            tags: Some(tags::parse(&tags)),
            acl: Some(self.job.restorable_grants(acl::parse(&acl), self.key).await?),
            annotations: Some(annotations),
        }))
    }
}
