//! Applies the configuration in a snapshot, for `trellis backup restore --settings`.

use std::path::Path;

use trellis_admin::Client;

use super::file::DeclaredState;
use super::inputs::Inputs;
use super::plan::{CurrentState, Edit, PlanError, plan};
use super::{Executor, read_current_state, read_file};
use crate::cli::CliResult;
use crate::cli::terminal::output::note;

/// The file for the new secrets of keys that were exported without one.
const SECRETS_FILE: &str = "restored.credentials";

/// An export with the secrets that it refers to.
pub(in crate::cli) struct Declaration {
    declared: DeclaredState,
    inputs: Inputs,
}

impl Declaration {
    /// Reads an export. Unless `with_rules`, this omits the settings that would expire, lock or reject restored objects.
    pub(in crate::cli) fn read(file: &Path, with_rules: bool) -> Result<Declaration, String> {
        let mut declared = read_file(file)?;
        if !with_rules {
            declared.postpone_rules();
            // The restore sets the block itself, before the objects and in a form that accepts their ACLs.
            for bucket in &mut declared.bucket {
                if bucket.block_public_access.take() == Some(true) {
                    (bucket.public, bucket.website) = (None, None);
                }
            }
        }
        let inputs = Inputs::read(&declared, file.parent().unwrap_or(Path::new("")))?;
        Ok(Declaration { declared, inputs })
    }

    /// Plans the edits. The absence of an erasure code must not prevent a restore, so the buckets then keep full copies.
    fn plan(&self, current: &CurrentState) -> Result<Vec<Edit>, PlanError> {
        let mut declared = self.declared.clone();
        if current.layout.coding.erasure_code.is_none() {
            declared.bucket.iter_mut().for_each(|bucket| bucket.redundancy = None);
        }
        plan(&declared, &self.inputs, current)
    }

    /// Fails if the cluster already has some of these keys or buckets, and differs from the export. A change could then
    /// undo a later restriction.
    pub(in crate::cli) async fn check_conflicts(&self, node: &mut Client) -> CliResult {
        let current = read_current_state(node, &self.declared, &self.inputs).await?;
        let is_declared = |name: &str| self.declared.bucket.iter().any(|bucket| bucket.name == name);
        let overlaps = current.keys.iter().any(|key| self.declared.find_key(&key.id).is_some())
            || current.buckets.iter().any(|bucket| is_declared(&bucket.name));
        if overlaps && !self.plan(&current)?.is_empty() {
            return Err(
                "the cluster has some of them in another state; review the changes with --dry-run, and add --overwrite"
                    .into(),
            );
        }
        Ok(())
    }

    /// Prints the changes on standard error and, unless this is a dry run, makes them.
    pub(in crate::cli) async fn apply(&self, node: &mut Client, is_dry_run: bool) -> CliResult {
        let current = read_current_state(node, &self.declared, &self.inputs).await?;
        let mut executor = Executor {
            node,
            secrets: Path::new(SECRETS_FILE),
            new_keys: Vec::new(),
        };
        let has_coded_buckets = self.declared.bucket.iter().any(|bucket| bucket.redundancy.is_some());
        if has_coded_buckets && current.layout.coding.erasure_code.is_none() {
            note("warning: this cluster has no erasure code, so coded buckets are restored with full copies");
        }
        for step in self.plan(&current)? {
            if !is_dry_run {
                executor
                    .execute(&step)
                    .await
                    .map_err(|error| format!("{step}: {error}"))?;
            }
            note(step);
        }
        if !executor.new_keys.is_empty() {
            note(format!(
                "warning: the snapshot has no secret for {}; the new secrets are in {SECRETS_FILE}",
                executor.new_keys.join(", ")
            ));
        }
        Ok(())
    }
}
