//! Applies the configuration in a snapshot, for `trellis backup restore --settings`.

use std::collections::BTreeMap;
use std::path::Path;

use trellis_admin::{Client, NewRight, routes};
use trellis_identity::RoleChange;
use trellis_mirror::Profile;
use trellis_mirror::backup::{Backup, Journal, Mark, Restore, Stage};
use trellis_s3api::bucket::EVERYONE;
use trellis_s3api::settings::exposure::PublicThrough;
use trellis_s3api::settings::quota::Quota;
use trellis_store::RightChange;

use super::deleted_keys::Omission;
use super::edit::Edit;
use super::federation::FederationEdit;
use super::inputs::Inputs;
use super::new_cluster::Preparation;
use super::plan::{CurrentState, PlanError, plan};
use super::{Executor, deleted_keys, keys, read_current_state, read_file};
use crate::backup::is_temporary_key;
use crate::backup::keys::{create_owner, is_first_key};
use crate::declared::DeclaredState;
use crate::mirror::Failure;
use crate::terminal::output::note;

/// The file for the new secrets of keys that were exported without one.
const SECRETS_FILE: &str = "restored.credentials";

/// The cluster that receives a configuration.
pub(crate) struct ConfigurationTarget<'a> {
    pub(crate) backup: &'a Backup,
    pub(crate) profile: &'a Profile,
    pub(crate) journal: &'a Journal,
    pub(crate) overwrites: bool,
    pub(crate) dry_run: bool,
}

/// An export with the secrets that it refers to.
pub(crate) struct Declaration {
    stage: Stage,
    /// The time of the snapshot.
    snapshot_ms: u64,
    /// The export as it is.
    complete: DeclaredState,
    /// The part that applies at this stage.
    declared: DeclaredState,
    inputs: Inputs,
    omission: Omission,
}

impl Declaration {
    /// `role_ids` has the IDs for the roles that are created, by their names.
    pub(crate) async fn read(
        target: &ConfigurationTarget<'_>,
        file: &Path,
        restore: &Restore,
        role_ids: &BTreeMap<String, String>,
        stage: Stage,
        node: &mut Client,
    ) -> Result<Declaration, Failure> {
        let mut complete = read_file(file)?;
        for (name, id) in role_ids {
            complete.set_role_id(name, id);
        }
        let omission = deleted_keys::omit(&mut complete, node, &target.profile.access_key).await?;
        let declared = part_for(stage, complete.clone(), |bucket, setting| restore.covers_setting(bucket, setting));
        let mut inputs = Inputs::read(&declared, file.parent().unwrap_or(Path::new("")))?;
        inputs.federation.is_restore = true;
        Ok(Declaration { stage, snapshot_ms: restore.summary.time_ms, complete, declared, inputs, omission })
    }

    /// Plans the edits. The absence of an erasure code must not prevent a restore, so the buckets then keep full copies.
    fn plan(&self, current: &CurrentState) -> Result<Vec<Edit>, PlanError> {
        let mut declared = self.declared.clone();
        if current.layout.coding.erasure_code.is_none() {
            declared.bucket.iter_mut().for_each(|bucket| bucket.redundancy = None);
        }
        let mut steps = plan(&declared, &self.inputs, current)?;
        // A bucket can still list the permission of an omitted key. It has no effect, so it is not a difference.
        let is_omitted = |permission: NewRight| self.omission.ids.contains(&permission.key);
        steps.retain(|step| !step.body::<routes::SetBucketRights<'_>>().is_some_and(is_omitted));
        Ok(steps)
    }

    /// Whether the steps could undo later changes, because the cluster already has some of the keys or buckets.
    fn needs_overwrite(&self, steps: &[Edit], current: &CurrentState, journal: &Journal) -> bool {
        let exists = |name: &String| current.buckets.iter().any(|bucket| bucket.name == *name);
        let overlaps = current.keys.iter().any(|key| self.declared.find_key(&key.id).is_some())
            || self.declared.bucket.iter().any(|bucket| exists(&bucket.name));
        // The grants of a bucket that an interrupted run has created are only postponed.
        let is_postponed = |step, name| journal.contains(Mark::Created(name)) && self.is_premature(step, current);
        let is_addition =
            |step| Edit::bucket(step).is_some_and(|name| !exists(name) || is_postponed(step, name.as_str()));
        let is_harmless = |step| is_addition(step) || self.replaces_first_secret(step, current);
        overlaps && !journal.contains(Mark::Configuration) && !steps.iter().all(is_harmless)
    }

    /// Whether a step replaces or deletes the secret with which a new node was started. Without `--overwrite`, that secret stays.
    fn replaces_first_secret(&self, step: &Edit, current: &CurrentState) -> bool {
        let (Edit::ImportSecret(id, _) | Edit::DeleteSecret(id)) = step else { return false };
        (current.keys.iter()).any(|key| key.id == *id && is_first_key(key) && key.created_ms > self.snapshot_ms)
    }

    /// Whether a step gives access to existing objects, which a policy that is not in place yet may restrict.
    fn is_premature(&self, step: &Edit, current: &CurrentState) -> bool {
        let Some((name, NewRight { change, .. })) = step.bucket_and_body::<routes::SetBucketRights<'_>>() else {
            return false;
        };
        let has_policy = (self.complete.bucket.iter()).any(|bucket| bucket.name == *name && bucket.policy.is_some());
        let exists = current.buckets.iter().any(|bucket| bucket.name == *name);
        has_policy && exists && matches!(change, RightChange::AllowRead | RightChange::AllowWrite)
    }

    /// Revokes the public access that buckets have gained since the export, because their later policies will not stay.
    fn revocations(&self, current: &CurrentState) -> Vec<Edit> {
        let was_private =
            |name: &str| (self.complete.bucket.iter()).any(|bucket| bucket.name == name && bucket.public.is_none());
        let published = (current.buckets.iter())
            .filter(|bucket| bucket.public_through.contains(&PublicThrough::Permission) && was_private(&bucket.name));
        published.map(|bucket| Edit::change_permission(&bucket.name, EVERYONE, RightChange::DenyAll)).collect()
    }

    /// Prints the changes on standard error and, unless this is a dry run, makes them. A change that could undo a later
    /// restriction is a conflict, unless the restore overwrites.
    pub(crate) async fn apply(&self, target: &ConfigurationTarget<'_>, node: &mut Client) -> Result<(), Failure> {
        let ConfigurationTarget { backup, journal, .. } = target;
        let overwrites = target.overwrites;
        for key in &self.omission.keys {
            let name = Some(key.name_in_cluster()).filter(|name| !name.is_empty()).unwrap_or(&key.name);
            backup.note(&format!(
                "The key {name:?} and its grants are not restored, because it or the key that it depended on was deleted."
            ));
        }
        let mut current = read_current_state(node, &self.declared, &self.inputs).await?;
        self.omission.adapt_current(&mut current);
        if self.stage == Stage::BeforeObjects || target.dry_run {
            keys::skipped_secrets(&current).for_each(|message| backup.note(&format!("In the snapshot, {message}.")));
        }
        let preparation = if self.stage == Stage::BeforeObjects || target.dry_run {
            Preparation::plan(node, &self.declared, self.snapshot_ms, &mut current).await?
        } else {
            Preparation::default()
        };
        let mut steps = self.plan(&current)?;
        steps.retain(|step| !weakens_block(step, &current, journal));
        let needs_overwrite =
            !overwrites && !preparation.is_new_cluster && self.needs_overwrite(&steps, &current, journal);
        let mut conflicts = Vec::new();
        if self.stage == Stage::BeforeObjects {
            if needs_overwrite {
                let advice = "review the changes with --dry-run, and add --overwrite";
                return Err(format!("the cluster has some of them in another state; {advice}").into());
            }
            steps.retain(|step| !self.is_premature(step, &current));
            // The last stage reports a secret that stays as a conflict.
            steps.retain(|step| overwrites || !matches!(step, Edit::ImportSecret(..) | Edit::DeleteSecret(_)));
            journal.insert(Mark::Configuration);
        } else if target.dry_run && needs_overwrite {
            note("note: some of these changes may undo later ones, and are made only with --overwrite");
        } else if !target.dry_run && !overwrites {
            conflicts.extend(steps.extract_if(.., |step| !only_adds(step, &current, journal)));
        }
        if overwrites {
            steps.splice(..0, self.revocations(&current));
        }
        preparation.execute(node, target.dry_run).await?;
        let mut executor = Executor { node, secrets: Path::new(SECRETS_FILE), new_keys: Vec::new() };
        let has_coded_buckets = self.declared.bucket.iter().any(|bucket| bucket.redundancy.is_some());
        if has_coded_buckets && current.layout.coding.erasure_code.is_none() {
            note("warning: this cluster has no erasure code, so coded buckets are restored with full copies");
        }
        for mut step in steps {
            if let Some(mut bucket) = step.body::<routes::CreateBucket>()
                && is_temporary_key(&bucket.owner)
            {
                // The recorded owner was deleted, and the restoring key is about to be.
                bucket.owner = if target.dry_run {
                    "a new key".to_owned()
                } else {
                    create_owner(executor.node, &bucket.name, backup).await?
                };
                step = Edit::create_bucket(&bucket);
            }
            if !target.dry_run {
                if let Some(bucket) = step.body::<routes::CreateBucket>() {
                    journal.insert(Mark::Created(&bucket.name));
                }
                // The first call covers an interruption, and the second a session that has started in between.
                end_sessions(&step, executor.node).await?;
                executor.execute(&step).await.map_err(|error| format!("{step}: {error}"))?;
                end_sessions(&step, executor.node).await?;
            }
            note(step);
        }
        journal.remove(Mark::Configuration);
        if !executor.new_keys.is_empty() {
            note(format!(
                "warning: the snapshot has no secret for {}; the new secrets are in {SECRETS_FILE}",
                executor.new_keys.join(", ")
            ));
        }
        for step in conflicts {
            backup.conflict(step.bucket().map_or("", String::as_str), format!("not applied: {step}"));
        }
        Ok(())
    }
}

/// The part of an export that applies at a stage. It omits the documents that the restore of a bucket `covers`, because
/// the plan orders those around the objects.
fn part_for(stage: Stage, mut declared: DeclaredState, covers: impl Fn(&str, &str) -> bool) -> DeclaredState {
    if stage == Stage::BeforeObjects {
        declared.postpone_rules();
    }
    for bucket in &mut declared.bucket {
        if stage == Stage::BeforeObjects {
            // The restore sets the block itself, before the objects and in a form that accepts their ACLs.
            let block = bucket.block_public_access.take();
            if block.is_some_and(|block| block.restrict_buckets) {
                bucket.website = None;
            }
            // Each old version is current for a moment, and must not be public then.
            bucket.public.take_if(|is_public| *is_public);
            // The restore enables a suspended versioning while it writes the versions.
            bucket.versioning.take_if(|is_enabled| !*is_enabled);
        }
        bucket.policy.take_if(|_| covers(&bucket.name, "policy"));
        bucket.website.take_if(|_| covers(&bucket.name, "website"));
        bucket.cors.take_if(|_| covers(&bucket.name, "cors"));
        bucket.lifecycle.take_if(|_| covers(&bucket.name, "lifecycle"));
    }
    declared
}

/// Ends the sessions of a role whose trust policy the step replaces, because they must not get the restored permissions.
async fn end_sessions(step: &Edit, node: &mut Client) -> Result<(), Failure> {
    if let Edit::Federation(edit) = step
        && let FederationEdit::ChangeRole(name, RoleChange { trust_policy: Some(_), .. }, _) = &**edit
    {
        node.send(routes::RevokeRole { role: name }).await?;
    }
    Ok(())
}

/// Whether a step disables a setting in the public access block of a bucket that the restore has not created. That could
/// publish objects that the snapshot does not have.
fn weakens_block(step: &Edit, current: &CurrentState, journal: &Journal) -> bool {
    let Edit::BlockPublicAccess(name, block) = step else {
        return false;
    };
    let is_weaker = current.blocks.get(name).is_some_and(|existing| !block.includes(*existing));
    is_weaker && !journal.contains(Mark::Created(name))
}

/// Whether a step completes a bucket that the restore has created, or adds a missing setting to another one.
fn only_adds(step: &Edit, current: &CurrentState, journal: &Journal) -> bool {
    if let Some((name, _)) = step.bucket_and_body::<routes::SetQuota<'_>>() {
        let is_unlimited = |quota: Quota| quota == Quota::default();
        if (current.buckets.iter()).any(|bucket| bucket.name == *name && is_unlimited(bucket.quota)) {
            return true;
        }
    }
    if let Some((name, change)) = step.bucket_and_body::<routes::SetDocuments<'_>>() {
        let existing = current.documents.get(name).map(|stored| stored.documents.present());
        let is_set = |kind| existing.iter().flatten().any(|(other, _)| *other == kind);
        if !change.present().into_iter().any(|(kind, _)| is_set(kind)) {
            return true;
        }
    }
    matches!(step, Edit::BlockPublicAccess(..))
        || step.bucket().is_some_and(|name| journal.contains(Mark::Created(name)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_that_could_publish_or_harm_objects_wait_for_the_final_stage() {
        let parse = |settings: &str| {
            let text = format!("[[bucket]]\nname = 'a'\nowner = 'b'\n{}", settings.replace(", ", "\n"));
            DeclaredState::parse(text.as_bytes()).unwrap()
        };
        // The exported settings, and those that apply before the objects.
        for (exported, early) in [
            ("public = true", ""),
            ("public = false, versioning = true", "public = false, versioning = true"),
            ("versioning = false, quota = {}, lifecycle = 'l'", ""),
            ("website = 'w', cors = 'c'", "website = 'w', cors = 'c'"),
            ("website = 'w', policy = 'p'", ""),
            ("website = 'w', block_public_access = true", ""),
            ("website = 'w', block_public_access = false", "website = 'w'"),
        ] {
            let part = |stage| part_for(stage, parse(exported), |_, _| false);
            assert_eq!(part(Stage::BeforeObjects), parse(early), "{exported}");
            assert_eq!(part(Stage::Final), parse(exported));
        }
        let documents = parse("policy = 'p', website = 'w', cors = 'c', lifecycle = 'l'");
        assert_eq!(part_for(Stage::Final, documents, |_, _| true), parse(""));
    }
}
