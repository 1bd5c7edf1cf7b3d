//! The order in which a bucket gets its settings: restrictions before the objects, and rules that act on them afterwards.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;

use super::expiry::{self, Calendar};
use super::policy::{Obstacle, Policy, Stage};
use super::store::Target;
use super::{Journal, Mark, Restore};
use crate::backup::entry::StoredBucket;
use crate::bucket::{Bucket, Subresource, VERSIONING, Versioning};
use crate::error::{Error, Result};
use crate::job::Job;
use crate::loss::Loss;
use crate::settings::{COPIED, CORS, LIFECYCLE, POLICY, PUBLIC_ACCESS_BLOCK, WEBSITE};
use crate::xml::Element;

/// The settings of a public access block that deny public access. The others only reject changes.
const DENYING_BLOCK_SETTINGS: [&str; 2] = ["IgnorePublicAcls", "RestrictPublicBuckets"];

/// The settings that are applied after the objects.
pub(super) struct Pending {
    /// The policy, if the bucket has it in its interim or its final form.
    pub(super) policy: Option<Policy>,
    /// The public access block, if a [relaxed](relax_block) one applies until the end.
    pub(super) block: Option<String>,
}

/// Creates the bucket if necessary, and applies the settings that restrict access. Returns whether the policy is in place.
pub(super) async fn restrict(job: &mut Job, stored: &StoredBucket, policy: Option<&Policy>) -> Result<bool> {
    // A later policy can deny the other requests, and a later website must not outlast it.
    if job.destination.exists && job.options().overwrite {
        let is_private = stored.settings.contains_key(WEBSITE.query) || remove(job, WEBSITE).await?.is_none();
        if let Some(policy) = policy.filter(|_| is_private) {
            policy.apply(job, Stage::Restrictions).await?;
        }
    }
    for setting in [WEBSITE, CORS, LIFECYCLE] {
        if stored.settings.contains_key(setting.query) {
            continue;
        } else if job.options().overwrite {
            if let Some(error) = remove(job, setting).await? {
                job.lose_setting(setting, &error);
            }
        } else if job.destination.read(setting, None).await?.document().is_some() {
            let detail = format!("{}: the snapshot does not have this setting", setting.query);
            job.lose(Loss::Conflicts, None, detail);
        }
    }
    job.prepare_destination().await?;
    let Some(policy) = policy else { return Ok(false) };
    match policy.apply(job, Stage::Restrictions).await? {
        None => return Ok(true),
        Some(Obstacle::Conflict) => job.conflict(None, POLICY.query),
        Some(Obstacle::Rejection(cause)) if policy.has_denials() && !job.options().accepts(Loss::BucketSettings) => {
            return Err(Error::Other(format!(
                "not restored, because the policy that restricts the objects cannot be set: {cause}; to restore them \
                 without it, pass --accept-loss {}",
                Loss::BucketSettings
            )));
        }
        Some(Obstacle::Rejection(cause)) => job.lose_setting(POLICY, &cause),
    }
    Ok(false)
}

/// Whether the bucket lacks a setting that restricted access to the snapshot's objects.
pub(super) async fn lacks_restrictions(job: &Job, policy: Option<&Policy>) -> Result<bool> {
    if job.options().accepts(Loss::BucketSettings) {
        return Ok(false);
    }
    if let Some(policy) = policy.filter(|policy| policy.has_denials())
        && !policy.has_denials_in_place(job).await?
    {
        return Ok(true);
    }
    Ok(!blocked_access(&job.source)
        .await?
        .is_subset(&blocked_access(&job.destination).await?))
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
    if !job.options().dry_run
        && let Some(error) = destination.try_write(destination.remove(setting)).await?
    {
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
    let existing = reading.document();
    let overwrites = destination.client.session.options.overwrite && existing != Some(&original);
    let is_applicable = reading.obstacle().is_none() && (overwrites || existing.is_none_or(|found| *found == relaxed));
    // Objects keep their later ACLs until they are overwritten.
    for name in DENYING_BLOCK_SETTINGS {
        if existing.is_some_and(|existing| existing.get(name) == Some("true")) {
            relaxed.set(name, "true");
        }
    }
    Ok(is_applicable.then(|| std::mem::replace(document, relaxed.to_document())))
}

/// Records whether the versioning must end up suspended. Versions can be written only while it is enabled.
pub(super) fn plan_versioning(job: &Job, gets_settings: bool, journal: &Journal) {
    let mark = Mark::Suspension(&job.destination.name);
    let wanted = job.source.versioning;
    let may_change = gets_settings && job.options().overwrite;
    let (needs_suspension, differs) = match job.destination.versioning {
        Versioning::Suspended if wanted == Versioning::Enabled => (!may_change, true),
        Versioning::Suspended => (true, false),
        Versioning::Off => (gets_settings && wanted == Versioning::Suspended, false),
        Versioning::Enabled if wanted == Versioning::Suspended => (may_change, !journal.contains(mark)),
        Versioning::Enabled | Versioning::Unknown => (false, false),
    };
    if differs && gets_settings && !may_change {
        job.conflict(None, VERSIONING.query);
    }
    if needs_suspension && job.destination.has_lock != Some(true) {
        journal.insert(mark);
    }
}

/// Suspends the versioning if that was planned, even by an interrupted run.
pub(super) async fn suspend_versioning(job: &Job, journal: &Journal) -> Result<()> {
    let destination = &job.destination;
    let mark = Mark::Suspension(&destination.name);
    let is_enabled = destination.versioning == Versioning::Enabled || job.resumption.initialized();
    if journal.contains(mark)
        && is_enabled
        && !job.options().dry_run
        && let Some(error) = destination.try_write(destination.put_versioning("Suspended")).await?
    {
        job.lose_setting(VERSIONING, &error);
    }
    journal.remove(mark);
    Ok(())
}

impl Restore {
    /// Keeps the bucket's current lifecycle rules from deleting restored objects if they are overwritten anyway, and
    /// warns of them otherwise.
    pub(super) async fn check_current_rules(&self, target: &Target) -> Result<()> {
        let job = &target.job;
        let destination = &job.destination;
        let reading = destination.read(LIFECYCLE, None).await?;
        let Some(rules) = reading.document() else { return Ok(()) };
        let scope = (destination.name.as_str(), self.scope.prefix.as_str());
        let due = self.due_rules(scope, rules, calendar(job, job.keeps_times)).await?;
        if due.is_empty() {
            return Ok(());
        }
        let may_remove = target.pending.is_some() && job.options().overwrite;
        if may_remove
            && (job.options().dry_run || destination.try_write(destination.remove(LIFECYCLE)).await?.is_none())
        {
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

    /// Applies the remaining settings.
    pub(super) async fn write_settings(&self, target: &Target, pending: &Pending, journal: &Journal) -> Result<()> {
        let job = &target.job;
        if job.source.versioning == Versioning::Enabled && job.options().overwrite {
            job.resume_versioning().await?;
        }
        let mut policy = pending.policy.as_ref();
        if !apply(job, policy, Stage::Interim).await? {
            policy = None;
        }
        // Both can publish objects that the policy withholds.
        match policy {
            Some(_) => job.mirror_bucket_acl().await?,
            None => job.postpone_website().await?,
        }
        for setting in COPIED {
            let is_skipped = setting.query == POLICY.query || (setting.query == WEBSITE.query && policy.is_none());
            if is_skipped || job.waits_for_objects(setting) {
                continue;
            } else if setting.query == LIFECYCLE.query {
                self.write_rules(target).await?;
            } else {
                job.mirror_setting(setting).await?;
            }
        }
        finish(job, policy, pending.block.as_deref(), journal).await
    }

    /// Restores the lifecycle rules, and disables those that are already due.
    async fn write_rules(&self, target: &Target) -> Result<()> {
        let job = &target.job;
        let bucket = job.destination.name.as_str();
        let stored = job.source.read(LIFECYCLE, None).await?;
        let Some(rules) = stored.document() else { return Ok(()) };
        // The objects that a bucket already had have their original times.
        let calendar = calendar(job, job.keeps_times || !target.is_created);
        let due = self.due_rules((bucket, ""), rules, calendar).await?;
        let wanted = expiry::disable(rules, &due);
        let reading = job.destination.read(LIFECYCLE, None).await?;
        let existing = reading.document();
        let is_present = existing.is_some_and(|existing| expiry::disable(existing, &due) == wanted);
        if !due.is_empty() {
            target.view.replace_setting(LIFECYCLE, wanted.to_document());
        }
        let is_disabled = match is_present {
            true => existing == Some(&wanted),
            false => job.mirror_setting(LIFECYCLE).await?,
        };
        for name in expiry::names(rules, &due).into_iter().filter(|_| is_disabled) {
            job.session.note(&format!(
                "The lifecycle rule {name} of {bucket} is disabled, because it would expire restored objects at once. Copy \
                 what you need, and then enable it in the console, or with `aws s3api put-bucket-lifecycle-configuration`."
            ));
        }
        Ok(())
    }
}

/// Applies the final policy and the public access block, after which the restoring key may have no access.
pub(super) async fn finish(job: &Job, policy: Option<&Policy>, block: Option<&str>, journal: &Journal) -> Result<()> {
    let name = &job.destination.name;
    let has_denials = policy.is_some_and(Policy::has_denials);
    if let Some(policy) = policy.filter(|_| has_denials && job.gaps.load(Ordering::Relaxed) > 0) {
        let note = match policy.is_in_place(job).await? {
            true => format!(
                "The policy of {name} may deny the restoring key. With --settings --overwrite, and without --dry-run, the \
                 restore exempts that key while it runs."
            ),
            false => format!("The policy of {name} exempts the restoring key until all objects are restored."),
        };
        job.session.note(&note);
        return Ok(());
    }
    // The block can reject a public policy, and the policy can deny setting the block.
    let is_block_last = policy.is_some_and(Policy::may_be_public);
    if !is_block_last {
        write_block(job, block).await?;
    }
    if has_denials {
        journal.finish(name);
    }
    apply(job, policy, Stage::Final).await?;
    if is_block_last {
        write_block(job, block).await?;
    }
    Ok(())
}

/// Applies a stage of the policy, and returns whether that has succeeded. Reports the obstacle otherwise.
async fn apply(job: &Job, policy: Option<&Policy>, stage: Stage) -> Result<bool> {
    let Some(policy) = policy else { return Ok(false) };
    match policy.apply(job, stage).await? {
        None => return Ok(true),
        Some(Obstacle::Conflict) => job.conflict(None, POLICY.query),
        Some(Obstacle::Rejection(cause)) => job.lose_setting(POLICY, &cause),
    }
    Ok(false)
}

async fn write_block(job: &Job, block: Option<&str>) -> Result<()> {
    let destination = &job.destination;
    if let Some(block) = block.filter(|_| !job.options().dry_run)
        && let Some(error) = destination
            .try_write(destination.put(PUBLIC_ACCESS_BLOCK, None, block.into()))
            .await?
    {
        job.lose_setting(PUBLIC_ACCESS_BLOCK, &error);
    }
    Ok(())
}

fn calendar(job: &Job, keeps_times: bool) -> Calendar {
    Calendar {
        now_ms: job.session.now_ms(),
        day_ms: job.destination.day_ms,
        keeps_times,
    }
}
