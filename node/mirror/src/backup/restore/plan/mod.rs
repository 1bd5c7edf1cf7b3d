//! The order in which a restore applies settings, which decides who can read the objects at each moment.
//!
//! The plan does no I/O. `trellis backup restore` drives the steps of the run, and `settings` those of each bucket.

#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use crate::bucket::{Subresource, Versioning};
use crate::settings::{COPIED, CORS, LIFECYCLE, POLICY, WEBSITE};

/// The point of a restore at which a setting is applied.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stage {
    /// Restrictions. Grants wait if possible, because each old version is current for a moment.
    BeforeObjects,
    /// Settings that could expire, lock or publish objects. The policy still exempts the restoring key.
    AfterObjects,
    /// The settings as the snapshot has them, which may deny the restoring key.
    Final,
}

/// A step of a restore into a store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RunStep {
    /// Applies the keys and the buckets in the snapshot's configuration, as far as the stage allows.
    Configure(Stage),
    UpdateCredentials,
    CreateBuckets,
    RestoreBuckets,
    /// Applies the final configuration, unless an object is missing or there is a conflict.
    Publish,
}

/// The steps of a run. `is_local` means that the target is the node on this machine.
pub fn run_steps(has_configuration: bool, is_local: bool, dry_run: bool) -> impl Iterator<Item = RunStep> {
    let configures = has_configuration && !dry_run;
    let steps = [
        (RunStep::Configure(Stage::Final), has_configuration && dry_run),
        (RunStep::Configure(Stage::BeforeObjects), configures),
        (RunStep::UpdateCredentials, configures),
        (RunStep::CreateBuckets, is_local && !dry_run),
        (RunStep::RestoreBuckets, true),
        (RunStep::Publish, configures),
    ];
    steps.into_iter().filter_map(|(step, is_due)| is_due.then_some(step))
}

/// A step of the restore of a bucket. The failure of a `Try` step is not reported, because a later step repeats it.
#[derive(Debug, Clone, Copy)]
pub(super) enum Step {
    ReportVersioning,
    /// Records in the journal that the versioning must be suspended after the objects.
    RecordSuspension,
    TryRemoveWebsite,
    TryPolicy,
    /// Removes a setting that the snapshot does not have, or reports it unless the run overwrites.
    Remove(Subresource),
    /// Creates the bucket if necessary, with its versioning, its lock and a relaxed public access block.
    Prepare,
    Policy(Stage),
    CheckRestrictions,
    CheckCurrentRules,
    ResumeVersioning,
    Acl,
    PostponeWebsite,
    /// Copies a setting. Lifecycle rules and default retention also wait until the bucket has all objects.
    Copy(Subresource),
    PostponePolicy,
    /// Sets the snapshot's public access block instead of the relaxed one.
    Block,
    /// Records in the journal that only the final policy remains, because a rerun may then have no access.
    RecordFinish,
}

/// The facts on which the steps of a bucket depend.
pub(super) struct Plan {
    /// Whether the restore has created the bucket, or was asked for its settings.
    pub(super) gets_settings: bool,
    pub(super) overwrites: bool,
    pub(super) exists: bool,
    /// The query parameters of the snapshot's settings.
    pub(super) stored: BTreeSet<String>,
    /// The versioning in the bucket before the restore, and in the snapshot.
    pub(super) versioning: (Versioning, Versioning),
    pub(super) has_lock: bool,
    pub(super) is_suspension_recorded: bool,
    /// Whether the snapshot's policy, or its absence, is being restored and has met no obstacle.
    pub(super) has_policy: bool,
    pub(super) has_denials: bool,
    pub(super) may_be_public: bool,
    /// Whether the store has rejected the removal of a later website.
    pub(super) keeps_website: bool,
    /// Whether objects are missing that a rerun could add.
    pub(super) has_gaps: bool,
}

impl Plan {
    /// The steps of a stage, each with its condition. The driver evaluates a condition just before its step, so the
    /// positions must not depend on earlier outcomes.
    pub(super) fn steps(&self, stage: Stage) -> Vec<(Step, bool)> {
        let has_policy = self.has_policy;
        let may_change = self.gets_settings && self.overwrites;
        match stage {
            Stage::BeforeObjects => {
                let lacks = |setting: Subresource| self.gets_settings && !self.stored.contains(setting.query);
                let replaces = may_change && self.exists;
                // Versions can be written only while the versioning is enabled, so it is suspended after the objects.
                let (suspends, differs) = match self.versioning {
                    (Versioning::Suspended, Versioning::Enabled) => (!may_change, true),
                    (Versioning::Suspended, _) => (true, false),
                    (Versioning::Off, Versioning::Suspended) => (self.gets_settings, false),
                    (Versioning::Enabled, Versioning::Suspended) => (may_change, !self.is_suspension_recorded),
                    _ => (false, false),
                };
                vec![
                    (Step::ReportVersioning, differs && self.gets_settings && !may_change),
                    (Step::RecordSuspension, suspends && !self.has_lock),
                    // A later policy can deny the other requests, and a later website must not outlast it.
                    (Step::TryRemoveWebsite, replaces && lacks(WEBSITE)),
                    (Step::TryPolicy, replaces && has_policy && !self.keeps_website),
                    (Step::Remove(WEBSITE), lacks(WEBSITE)),
                    (Step::Remove(CORS), lacks(CORS)),
                    (Step::Remove(LIFECYCLE), lacks(LIFECYCLE)),
                    (Step::Prepare, self.gets_settings),
                    (Step::Policy(stage), has_policy),
                    (Step::CheckRestrictions, true),
                    (Step::CheckCurrentRules, true),
                ]
            }
            Stage::AfterObjects if !self.gets_settings => Vec::new(),
            Stage::AfterObjects => {
                let is_versioned = self.versioning.1 == Versioning::Enabled;
                let mut steps = vec![
                    (Step::ResumeVersioning, may_change && is_versioned),
                    (Step::Policy(stage), has_policy),
                    // The ACL, and a website on Garage or 0.5.0, can publish objects that the policy withholds.
                    (Step::Acl, has_policy),
                    (Step::PostponeWebsite, !has_policy),
                ];
                let settings = COPIED.into_iter().filter(|setting| setting.query != POLICY.query);
                steps.extend(
                    settings.map(|setting| (Step::Copy(setting), has_policy || setting.query != WEBSITE.query)),
                );
                steps
            }
            Stage::Final => {
                let denies = has_policy && self.has_denials;
                let waits = denies && self.has_gaps;
                // The block can reject a public policy, and the policy can deny setting the block.
                let is_block_last = has_policy && self.may_be_public;
                vec![
                    (Step::PostponePolicy, waits),
                    (Step::Block, !waits && !is_block_last),
                    (Step::RecordFinish, !waits && denies),
                    (Step::Policy(stage), !waits && has_policy),
                    (Step::Block, !waits && is_block_last),
                ]
            }
        }
    }

    /// Records that a step has met an obstacle. The block follows even a final policy that was rejected.
    pub(super) fn record_obstacle(&mut self, step: Step) {
        self.keeps_website |= matches!(step, Step::TryRemoveWebsite);
        self.has_policy &= !matches!(step, Step::Policy(Stage::BeforeObjects | Stage::AfterObjects));
    }
}
