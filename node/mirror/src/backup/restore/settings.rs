//! Executes the [plan](super::plan) for the settings of a bucket.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;

use trellis_s3api::access::PublicAccessBlock;

use super::Restore;
use super::expiry;
use super::plan::{Stage, Step};
use super::policy::Obstacle;
use super::store::Target;
use crate::bucket::{Bucket, Subresource, VERSIONING, Versioning};
use crate::error::{Error, Result};
use crate::job::Job;
use crate::journal::{Journal, Mark};
use crate::loss::Loss;
use crate::settings::{LIFECYCLE, POLICY, PUBLIC_ACCESS_BLOCK, WEBSITE, block};
use crate::xml::Element;

/// The settings of a public access block that deny public access. The others only reject changes.
const DENYING_BLOCK_SETTINGS: [&str; 2] = ["IgnorePublicAcls", "RestrictPublicBuckets"];

impl Restore {
    /// Takes the steps of a stage.
    pub(super) async fn apply(&self, target: &mut Target, stage: Stage, journal: &Journal) -> Result<()> {
        // Only the objects and the bucket's ACL can leave gaps, and only the final stage depends on them.
        target.plan.has_gaps = target.job.gaps.load(Ordering::Relaxed) > 0;
        for index in 0..target.plan.steps(stage).len() {
            let (step, is_due) = target.plan.steps(stage)[index];
            if is_due && !Box::pin(self.execute(target, step, journal)).await? {
                target.plan.record_obstacle(step);
            }
        }
        Ok(())
    }

    /// Returns `false` if the step has met an obstacle on which later steps can depend.
    async fn execute(&self, target: &mut Target, step: Step, journal: &Journal) -> Result<bool> {
        let job = &target.job;
        let name = &job.destination.name;
        let policy = || target.policy.as_ref().expect("the plan has a policy only if the snapshot does");
        match step {
            Step::ReportVersioning => job.conflict(None, VERSIONING.query),
            Step::RecordSuspension => journal.insert(Mark::Suspension(name)),
            Step::TryRemoveWebsite => return Ok(remove(job, WEBSITE).await?.is_none()),
            Step::TryPolicy => return Ok(policy().apply(job, Stage::BeforeObjects).await?.is_none()),
            Step::Remove(setting) if job.options().overwrite => {
                if let Some(error) = remove(job, setting).await? {
                    job.lose_setting(setting, &error);
                }
            }
            Step::Remove(setting) => {
                if job.destination.read(setting, None).await?.document().is_some() {
                    let detail = format!("{}: the snapshot does not have this setting", setting.query);
                    job.lose(Loss::Conflicts, None, detail);
                }
            }
            Step::Prepare => prepare(target).await?,
            Step::Policy(stage) => {
                let is_required = stage == Stage::BeforeObjects && target.plan.has_denials;
                match policy().apply(job, stage).await? {
                    None => return Ok(true),
                    Some(Obstacle::Conflict) => job.conflict(None, POLICY.query),
                    Some(Obstacle::Rejection(cause)) if is_required && !job.options().accepts(Loss::BucketSettings) => {
                        return Err(Error::Other(format!(
                            "not restored, because the policy that restricts the objects cannot be set: {cause}; to restore \
                             them without it, pass --accept-loss {}",
                            Loss::BucketSettings
                        )));
                    }
                    Some(Obstacle::Rejection(cause)) => job.lose_setting(POLICY, &cause),
                }
                return Ok(false);
            }
            Step::CheckRestrictions => {
                target.job.lacks_restrictions = self.lacks_restrictions(target).await?;
                // Accepting the loss of the block must not publish objects. Otherwise, all grants wait for a rerun.
                if !target.job.lacks_restrictions {
                    target.job.find_missing_restriction().await?;
                }
            }
            Step::CheckCurrentRules => self.check_current_rules(target).await?,
            Step::ResumeVersioning => job.resume_versioning().await?,
            Step::Acl => job.mirror_bucket_acl().await?,
            Step::PostponeWebsite => job.postpone_website().await?,
            Step::Copy(setting) if job.waits_for_objects(setting) => {}
            Step::Copy(setting) if setting.query == LIFECYCLE.query => self.write_rules(target).await?,
            Step::Copy(setting) => return job.mirror_setting(setting).await,
            Step::PostponePolicy => job.session.note(&if policy().is_in_place(job).await? {
                format!(
                    "The policy of {name} may deny the restoring key. With --settings --overwrite, and without --dry-run, the \
                     restore exempts that key while it runs."
                )
            } else {
                format!("The policy of {name} exempts the restoring key until all objects are restored.")
            }),
            Step::Block => {
                let put = |block: &String| job.destination.put(PUBLIC_ACCESS_BLOCK, None, block.clone().into());
                if let Some(call) = target.block.as_ref().map(put)
                    && let Some(error) = job.try_write(call).await?
                {
                    job.lose_setting(PUBLIC_ACCESS_BLOCK, &error);
                }
            }
            Step::RecordFinish => journal.finish(name),
        }
        Ok(true)
    }

    /// Reports and returns whether the bucket lacks a setting that restricted access to the snapshot's objects.
    async fn lacks_restrictions(&self, target: &Target) -> Result<bool> {
        let Target { job, plan, .. } = target;
        let name = &job.destination.name;
        if !plan.gets_settings && self.scope.prefix.is_empty() {
            job.session
                .note("Buckets that already existed keep their settings. --settings restores those of the snapshot.");
        }
        let unapplied = target.policy.as_ref().filter(|_| !plan.has_policy);
        if let Some(policy) = unapplied
            && policy.has_exemption_in_place(job).await?
        {
            job.session.note(&format!(
                "Each Deny in the policy of {name} exempts the restoring key. If an interrupted restore has left that, run it \
                 again with its original options."
            ));
        }
        // A dry run has not written the settings.
        if (plan.gets_settings && job.options().dry_run) || job.options().accepts(Loss::BucketSettings) {
            return Ok(false);
        }
        let lacks_any = match unapplied {
            Some(policy) if plan.has_denials && !policy.has_denials_in_place(job).await? => true,
            Some(_) | None => !(blocked_access(&job.source).await?).is_subset(&blocked_access(&job.destination).await?),
        };
        if lacks_any {
            job.session.note(&format!(
                "The bucket {name} lacks a Deny statement or the public access block of the snapshot. Its current policy and \
                 permissions also apply to the restored objects, so review them."
            ));
        }
        Ok(lacks_any)
    }

    /// Keeps the bucket's current lifecycle rules from deleting restored objects if they are overwritten anyway, and
    /// warns of them otherwise.
    async fn check_current_rules(&self, target: &Target) -> Result<()> {
        let job = &target.job;
        let destination = &job.destination;
        let reading = destination.read(LIFECYCLE, None).await?;
        let Some(rules) = reading.document() else { return Ok(()) };
        let due = self.due_rules(job, &self.scope.prefix, rules, job.keeps_times).await?;
        if due.is_empty() {
            return Ok(());
        }
        let may_remove = target.plan.gets_settings && job.options().overwrite;
        if may_remove && job.try_write(destination.remove(LIFECYCLE)).await?.is_none() {
            return Ok(());
        }
        for name in expiry::names(rules, &due) {
            job.session.note(&format!(
                "The lifecycle rule {name} of {} will expire restored objects within hours. Disable it, and run the restore \
                 again.",
                destination.name
            ));
        }
        Ok(())
    }

    /// Restores the lifecycle rules, and disables those that are already due.
    async fn write_rules(&self, target: &Target) -> Result<()> {
        let job = &target.job;
        let bucket = job.destination.name.as_str();
        let stored = job.source.read(LIFECYCLE, None).await?;
        let Some(rules) = stored.document() else { return Ok(()) };
        // The objects that a bucket already had have their original times.
        let keeps_times = job.keeps_times || !target.is_created;
        let due = self.due_rules(job, "", rules, keeps_times).await?;
        let wanted = expiry::disable(rules, &due);
        let reading = job.destination.read(LIFECYCLE, None).await?;
        let existing = reading.document();
        let is_present = existing.is_some_and(|existing| expiry::disable(existing, &due) == wanted);
        if !due.is_empty()
            && let Some(document) = target.view.bucket.lock().settings.get_mut(LIFECYCLE.query)
        {
            document.body = wanted.to_document();
        }
        let is_disabled = if is_present { existing == Some(&wanted) } else { job.mirror_setting(LIFECYCLE).await? };
        for name in expiry::names(rules, &due).into_iter().filter(|_| is_disabled) {
            job.session.note(&format!(
                "The lifecycle rule {name} of {bucket} is disabled, because it would expire restored objects at once. Copy \
                 what you need, and then enable it in the console, or with `aws s3api put-bucket-lifecycle-configuration`."
            ));
        }
        Ok(())
    }
}

/// Creates the bucket if necessary, and applies the settings that its objects depend on.
async fn prepare(target: &mut Target) -> Result<()> {
    if !target.job.destination.exists {
        target.job.create_bucket().await?;
        // Only an existing bucket shows whether its store supports a block. If it does not, there is none to relax.
        let reading = target.job.destination.read(PUBLIC_ACCESS_BLOCK, None).await?;
        if reading.obstacle().is_some()
            && let Some(original) = target.block.take()
            && let Some(document) = target.view.bucket.lock().settings.get_mut(PUBLIC_ACCESS_BLOCK.query)
        {
            document.body = original;
        }
    }
    target.job.prepare_destination().await
}

/// The settings of a bucket's public access block that deny public access.
async fn blocked_access(bucket: &Bucket) -> Result<BTreeSet<&'static str>> {
    let reading = bucket.read(PUBLIC_ACCESS_BLOCK, None).await?;
    let is_set = |name: &&str| reading.document().and_then(|block| block.get(name)) == Some("true");
    Ok(DENYING_BLOCK_SETTINGS.into_iter().filter(is_set).collect())
}

/// Removes a setting that the snapshot does not have. Returns the error if the store rejects that.
async fn remove(job: &Job, setting: Subresource) -> Result<Option<String>> {
    let destination = &job.destination;
    if destination.read(setting, None).await?.document().is_none() {
        return Ok(None);
    }
    if let Some(error) = job.try_write(destination.remove(setting)).await? {
        return Ok(Some(error));
    }
    job.session.note(&format!(
        "The {} setting of {} is removed, because the snapshot has none.",
        setting.query, destination.name
    ));
    Ok(None)
}

/// Lets a public access block accept the public ACLs and the policy that preceded it, and returns the original. The two
/// settings that deny public access stay. Does nothing if the destination has another block that is not overwritten.
pub(super) async fn relax_block(document: &mut String, destination: &Bucket) -> Result<Option<String>> {
    let original = Element::parse(document.as_bytes()).unwrap_or_default();
    let mut relaxed = original.clone();
    for name in ["BlockPublicAcls", "BlockPublicPolicy"] {
        if relaxed.get(name).is_some() {
            relaxed.set(name, "false");
        }
    }
    let reading = destination.read(PUBLIC_ACCESS_BLOCK, None).await?;
    let is_untouched = block::is_untouched(destination, &reading).await?;
    let existing = reading.document().filter(|_| !is_untouched);
    // The default of a new bucket is nobody's choice, so it must not undo a later block that covers ACLs too.
    let keeps_existing = block::parse(&original) == PublicAccessBlock::NEW_BUCKET
        && existing.is_some_and(|existing| block::parse(existing).ignore_acls);
    let overwrites = destination.client.session.options.overwrite && existing != Some(&original) && !keeps_existing;
    let is_applicable = reading.obstacle().is_none() && (overwrites || existing.is_none_or(|found| *found == relaxed));
    // Objects keep their later ACLs until they are overwritten.
    for name in DENYING_BLOCK_SETTINGS {
        if existing.is_some_and(|existing| existing.get(name) == Some("true")) {
            relaxed.set(name, "true");
        }
    }
    Ok(is_applicable.then(|| std::mem::replace(document, relaxed.to_document())))
}

/// Suspends the versioning if that was planned, even by an interrupted run.
pub(super) async fn suspend_versioning(job: &Job, journal: &Journal) -> Result<()> {
    let destination = &job.destination;
    let mark = Mark::Suspension(&destination.name);
    let is_enabled = destination.versioning == Versioning::Enabled || job.resumption.initialized();
    if journal.contains(mark)
        && is_enabled
        && let Some(error) = job.try_write(destination.put_versioning("Suspended")).await?
    {
        job.lose_setting(VERSIONING, &error);
    }
    journal.remove(mark);
    Ok(())
}
