//! Compares the versions of a key with the copies that the destination already has.

use futures_util::future::try_join;
use futures_util::{StreamExt, TryStreamExt, stream};

use super::KeyJob;
use crate::error::{Error, Result};
use crate::ledger::Subject;
use crate::listing::Entry;
use crate::loss::Loss;
use crate::object::{Comparison, Signature, fixed_differences};
use crate::plan::Plan;

/// The number of versions of one key that are compared concurrently.
const COMPARISONS: usize = 4;

/// The result of comparing a version with one of equal content in the destination.
pub(super) enum Verdict {
    /// That is its copy.
    Copy,
    /// The version must be written again.
    Rewrite,
    /// Nothing more is to be done, and the outcome has been counted or reported.
    Finished,
}

impl KeyJob<'_> {
    /// Compares the versions that the destination has. Returns whether the current one must be written again.
    pub(super) async fn compare_pairs(&self, plan: &Plan, source: &[Entry], destination: &[Entry]) -> Result<bool> {
        let compare = |index: usize| async move {
            let (from, to) = plan.pairs[index];
            let is_last = from + 1 == source.len();
            let copy = plan.restored.filter(|_| is_last).unwrap_or(to);
            let is_current = is_last && copy + 1 == destination.len();
            if self.is_finished(&source[from]) {
                return Ok(false);
            }
            if !source[from].is_marker() && !self.job.is_quick() {
                // Later versions may be about to be written above this copy.
                let is_interim = !is_last && copy + 1 == destination.len();
                match self.compare(&source[from], &destination[copy], is_current, is_interim).await? {
                    Verdict::Copy => {}
                    Verdict::Rewrite => return Ok(true),
                    Verdict::Finished => {
                        self.finish(&source[from]);
                        return Ok(false);
                    }
                }
            } else {
                self.job.session.count(|counts| counts.unchanged += 1);
            }
            if !source[from].is_marker() {
                self.verify(&source[from], &destination[copy]).await?;
                if source[from].modified_ms != destination[to].modified_ms {
                    self.job.lose_time(self.key);
                }
            }
            self.finish(&source[from]);
            Ok::<bool, Error>(false)
        };
        let results = stream::iter(0..plan.pairs.len()).map(compare).buffer_unordered(COMPARISONS);
        results.try_fold(false, |any, needs_rewrite| async move { Ok(any || needs_rewrite) }).await
    }

    /// Compares the attributes of a version with those of its copy. `is_current` means that both are current, and
    /// `is_interim` that only the copy is.
    async fn compare(&self, original: &Entry, copy: &Entry, is_current: bool, is_interim: bool) -> Result<Verdict> {
        let job = self.job;
        let options = self.job.options();
        let source = self.version(original);
        let destination = self.version(copy);
        if job.is_known_match([source, destination]).await? {
            if !job.destination.is_versioned() {
                job.record_copy(Subject::Object(self.key), Some(&Signature::stored(copy)));
            }
            job.session.count(|counts| counts.unchanged += 1);
            return Ok(Verdict::Copy);
        }
        let heads = try_join(job.source.head(source), job.destination.head(destination)).await?;
        let (Some(attributes), Some(copy_attributes)) = heads else {
            self.lose(Loss::CustomerKeys, "not compared: no SSE-C key matches".to_owned());
            return Ok(Verdict::Copy);
        };
        if job.reads_copies && !job.destination.is_readable(destination).await? {
            return Box::pin(self.replace_lost([source, destination], [attributes, copy_attributes], is_current)).await;
        }
        let mut description = job.describe(source, attributes).await?;
        let may_write_acl = job.has_pending_acl([source, destination]) || (job.is_restore() && options.overwrite);
        if let Some(grants) = (description.acl).take_if(|grants| is_interim && may_write_acl && !grants.is_empty()) {
            self.delay_grants(original, copy, grants);
        }
        let comparison =
            Comparison { source, original: &description, destination, copy: &copy_attributes, is_new: false };
        let differences = fixed_differences(comparison);
        // Either the source was written again with the same content, or the destination could not store the attribute.
        // Without versions, another attempt is harmless.
        let is_repairable =
            |(loss, _): &(Loss, String)| matches!(loss, Loss::Headers | Loss::Metadata) && !options.accepts(*loss);
        let may_repair =
            options.overwrites() && !job.destination.is_versioned() && differences.iter().any(is_repairable);
        // A restore also undoes a later write of the same content with other attributes.
        let is_restorable = |difference: &(Loss, String)| {
            is_repairable(difference)
                || (matches!(difference.0, Loss::Encryption | Loss::StorageClasses) && !options.accepts(difference.0))
        };
        let may_repair = may_repair || (options.overwrite && job.is_restore() && differences.iter().any(is_restorable));
        let is_rewritten = !job.policy().is_plausible(original.modified_ms, copy.modified_ms, 0);
        let needs_rewrite = is_current && !differences.is_empty() && (is_rewritten || may_repair);
        if needs_rewrite && job.keeps_existing() {
            job.conflict(Some(self.key), "object");
            return Ok(Verdict::Finished);
        }
        if !job.destination.is_versioned() {
            let is_copy = differences.is_empty() || job.may_replace_content(destination, Some(&copy_attributes));
            let is_conflict = if needs_rewrite {
                !job.may_replace_object(source, destination, true).await?
            } else {
                !is_copy && differences.iter().any(is_repairable)
            };
            if is_conflict {
                job.conflict(Some(self.key), "object");
                return Ok(Verdict::Finished);
            } else if is_copy {
                job.record_copy(Subject::Object(self.key), Some(&Signature::stored(copy)));
            }
        }
        if needs_rewrite {
            return Ok(Verdict::Rewrite);
        }
        let (is_updated, differs) = job.update(comparison).await?;
        if is_updated {
            job.session.preview(&job.source.name, self.key, None);
        } else if !differs && differences.is_empty() {
            let has_acl = description.attributes.may_have_acl || copy_attributes.may_have_acl;
            job.record_match([source, destination], has_acl).await?;
        }
        for (loss, detail) in differences {
            self.lose(loss, detail);
        }
        job.session.count(|counts| *(if is_updated { &mut counts.updated } else { &mut counts.unchanged }) += 1);
        if is_updated && options.dry_run && options.verify {
            job.fail(Some(self.key), "the tags, ACL, lock or annotations of the copy differ".to_owned());
        }
        Ok(Verdict::Copy)
    }

    /// Compares the content of a version with that of its copy, if the run verifies.
    pub(super) async fn verify(&self, original: &Entry, copy: &Entry) -> Result<()> {
        let job = self.job;
        if !job.options().verify {
            return Ok(());
        }
        let _permit = job.session.stream_permit(original.size).await;
        let source = self.version(original);
        let destination = self.version(copy);
        let (Some(expected), Some(actual)) =
            try_join(job.source.hash(source), job.destination.hash(destination)).await?
        else {
            // Otherwise, the comparison of the attributes has reported this.
            if job.is_quick() {
                self.lose(Loss::CustomerKeys, "not verified: no SSE-C key matches".to_owned());
            }
            return Ok(());
        };
        if expected == actual {
            job.session.count(|counts| counts.verified += 1);
        } else {
            let detail = format!(
                "the content of version {} differs from that of its copy, version {}; check which is intact, and delete the \
                 other",
                original.version, copy.version
            );
            job.fail(Some(self.key), detail);
        }
        Ok(())
    }
}
