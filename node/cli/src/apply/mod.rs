//! `trellis apply`: makes a cluster match a declarative file.
//!
//! The command reads the current state, plans and validates all edits, and only then executes them.

mod block;
mod consistency;
pub(crate) mod deleted_keys;
mod documents;
mod edit;
mod federation;
mod inputs;
mod key_state;
mod keys;
mod labels;
mod new_cluster;
mod open_roles;
mod plan;
mod policies;
pub(super) mod restore;
mod shares;
#[cfg(test)]
mod tests;
mod undeclared;
mod users;
mod versioning;
mod warnings;

use std::collections::BTreeMap;
use std::fs::{OpenOptions, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

use clap::Args;
use rustix::fs::{Access, access};
use serde_json::{Value, json};
use trellis_admin::layout::{self, Change, ChangeRequest, Preview, StagedReport};
use trellis_admin::{BucketRedundancy, BucketVersioning, Client, ClientError, ImportCheck, ImportedSecret, routes};

use super::CliResult;
use super::declared::DeclaredState;
use super::terminal::admin::AdminArgs;
use super::terminal::output::{Exit, note, print_line, quoted};
use edit::Edit;
use federation::CurrentFederation;
use inputs::Inputs;
use key_state::CurrentKeys;
use plan::{CurrentState, plan};
use policies::CurrentPolicies;
use undeclared::Undeclared;

const SECRET_MODE: u32 = 0o600;

/// Apply a file that describes access keys, policies, roles, buckets, permissions, bucket settings and the layout.
///
/// Anything that the file omits stays unchanged. The command names the omitted keys, buckets and aliases, but never deletes
/// one, or a node. A second run changes nothing. Generated secrets are written to a file that only its owner can read, in the
/// format of `~/.aws/credentials`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  trellis apply cluster.toml --diff     exit code 0: no changes, 2: changes, 1: error
  trellis apply cluster.toml
  AWS_SHARED_CREDENTIALS_FILE=cluster.credentials aws --profile backups s3 ls

docs/operate/declarative-configuration.md has an example file.")]
pub(super) struct Apply {
    /// The TOML file.
    file: PathBuf,
    /// Validate the file and show the changes without making them.
    #[arg(long)]
    diff: bool,
    /// Leave out lifecycle rules, default retentions, quotas and bucket policies, which would expire, lock or reject
    /// restored objects.
    ///
    /// Apply the file again without this option after the restore.
    #[arg(long)]
    for_restore: bool,
    /// The file for the secrets of new keys. Defaults to the TOML file with the extension `.credentials`.
    #[arg(long, value_name = "FILE")]
    secrets: Option<PathBuf>,
    #[command(flatten)]
    admin: AdminArgs,
}

impl Apply {
    pub(super) fn run(self) -> CliResult {
        let Apply { file, diff, for_restore, secrets, admin } = self;
        let mut declared = read_file(&file)?;
        if for_restore {
            declared.postpone_rules();
        }
        let mut inputs = Inputs::read(&declared, file.parent().unwrap_or(Path::new("")))?;
        inputs.federation.is_restore = for_restore;
        let secrets = secrets.unwrap_or_else(|| file.with_extension("credentials"));
        admin.with_node(async |mut node| {
            let current = read_current_state(&mut node, &declared, &inputs).await?;
            let steps = plan(&declared, &inputs, &current)?;
            check(&admin, &mut node, &steps, &current, &secrets).await?;
            warnings::print(&mut node, &declared, &inputs, &current).await?;
            warnings::print_disabled_keys(&admin, &mut node, &declared).await?;
            keys::skipped_secrets(&current).for_each(|message| note(format!("warning: {message}")));
            inputs.policies.print_warnings();
            if for_restore {
                note(
                    "Lifecycle rules, default retentions, quotas and bucket policies are left out; apply the file \
                     again after the restore.",
                );
            }
            let undeclared = Undeclared::find(&declared, &inputs, &current);
            if diff {
                print_result(&admin, &steps, &undeclared, json!({}))?;
                return if steps.is_empty() { Ok(()) } else { Err(Exit(2).into()) };
            }
            let changes_layout = steps.iter().any(|step| step.layout_change().is_some());
            let mut executor = Executor { node: &mut node, secrets: &secrets, new_keys: Vec::new() };
            executor.execute_all(steps.iter().filter(|step| !shares::needs_layout(step))).await?;
            let node = &mut *executor.node;
            warnings::print_after(&admin, node, &steps).await?;
            let layout = if changes_layout {
                let mut preview = apply_layout(node).await?;
                // Lowering the factor to the number of nodes is temporary until it is repeated, but a declaration is not.
                let factor = declared.layout.replication_factor;
                if factor.is_some_and(|factor| factor < preview.desired_replication_factor) {
                    let change = Change::Config { replication_factor: factor, zone_redundancy: None, offline: None };
                    node.call(routes::StageLayout, &ChangeRequest::Replicas(change)).await?;
                    preview = apply_layout(node).await?;
                }
                Some(preview.version)
            } else {
                None
            };
            executor.execute_all(steps.iter().filter(|step| shares::needs_layout(step))).await?;
            let new_keys = executor.new_keys;
            let secrets = (!new_keys.is_empty()).then(|| secrets.to_string_lossy().into_owned());
            let results = json!({ "new_keys": new_keys, "secrets": secrets, "layout": layout });
            print_result(&admin, &steps, &undeclared, results)
        })
    }
}

fn read_file(path: &Path) -> Result<DeclaredState, String> {
    let bytes = std::fs::read(path).map_err(|error| format!("cannot read {}: {error}", path.display()))?;
    DeclaredState::parse(&bytes).map_err(|problem| format!("{}: {problem}", path.display()))
}

/// Reads the parts of the cluster's state that the plan depends on.
async fn read_current_state(
    node: &mut Client,
    declared: &DeclaredState,
    inputs: &Inputs,
) -> Result<CurrentState, ClientError> {
    let buckets = node.send(routes::ListBuckets).await?;
    let coded = buckets.iter().filter(|bucket| bucket.redundancy == BucketRedundancy::Coded);
    let keys = node.send(routes::ListKeys).await?;
    let mut current = CurrentState {
        role_ids: keys.iter().filter(|report| report.role).map(|report| report.key.id.clone()).collect(),
        keys: keys.into_iter().map(|report| report.key).collect(),
        coded_buckets: coded.map(|bucket| bucket.summary.name.clone()).collect(),
        buckets: buckets.into_iter().map(|bucket| bucket.summary).collect(),
        layout: node.send(routes::GetLayout).await?,
        exposure: BTreeMap::new(),
        blocks: BTreeMap::new(),
        versioning: BTreeMap::new(),
        documents: BTreeMap::new(),
        imports: BTreeMap::new(),
        federation: CurrentFederation::read(node, &inputs.federation).await?,
        key_state: CurrentKeys::read(node, declared).await?,
        labels: labels::read(node, declared).await?,
        policies: CurrentPolicies::read(node, declared, &inputs.policies).await?,
    };
    for key in inputs.credentials.values() {
        let id = key.id.0.clone();
        let secret = key.secret.0.clone();
        let state = node.call(routes::CheckKeyImport, &ImportCheck { id, secret }).await?;
        current.imports.insert(key.id.0.clone(), state);
    }
    let exists = |name: &String| current.buckets.iter().any(|existing| existing.name == *name);
    for bucket in declared.bucket.iter().filter(|bucket| exists(&bucket.name)) {
        if bucket.versioning.or(bucket.object_lock).is_some() || bucket.default_retention.is_some() {
            let stored = node.send(routes::GetConfiguration { bucket: &bucket.name }).await?;
            let state = BucketVersioning { versioning: stored.versioning, object_lock: stored.object_lock };
            current.versioning.insert(bucket.name.clone(), state);
        }
        if inputs.documents.contains_key(&bucket.name) {
            let documents = node.send(routes::GetDocuments { bucket: &bucket.name }).await?;
            current.documents.insert(bucket.name.clone(), documents);
        }
        if bucket.block_public_access.is_some() {
            let settings = block::read(node, &bucket.name).await?;
            current.blocks.insert(bucket.name.clone(), settings);
        }
        if bucket.public == Some(false) {
            let exposure = node.send(routes::GetExposure { bucket: &bucket.name }).await?;
            current.exposure.insert(bucket.name.clone(), exposure);
        }
    }
    Ok(current)
}

/// The checks that need the node or the file system. They run before the first change, and also for `--diff`.
async fn check(
    admin: &AdminArgs,
    node: &mut Client,
    steps: &[Edit],
    current: &CurrentState,
    secrets: &Path,
) -> CliResult {
    if steps.iter().any(|step| matches!(step, Edit::CreateKey(_) | Edit::SaveSecret(..))) {
        check_writable(secrets).map_err(secrets_error(secrets))?;
    }
    shares::preview(node, steps, current).await?;
    let changes: Vec<ChangeRequest> = steps.iter().filter_map(Edit::layout_change).cloned().collect();
    if changes.is_empty() {
        return Ok(());
    }
    if current.layout.staged != StagedReport::default() {
        let message = "this node already has staged layout changes; review them with `trellis layout preview`, then apply or \
                       revert them";
        return Err(message.into());
    }
    let preview = node.call(routes::CheckLayout, &changes).await?;
    super::layout::print_effects(admin, &preview);
    Ok(())
}

/// Fails if `path` cannot be appended to or created. Creates nothing.
fn check_writable(path: &Path) -> io::Result<()> {
    match OpenOptions::new().append(true).open(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            let directory = path.parent().filter(|parent| !parent.as_os_str().is_empty());
            Ok(access(directory.unwrap_or(Path::new(".")), Access::WRITE_OK)?)
        }
        opened => opened.map(drop),
    }
}

/// Executes the steps of a plan.
struct Executor<'w> {
    node: &'w mut Client,
    secrets: &'w Path,
    new_keys: Vec<String>,
}

impl Executor<'_> {
    fn save_secret(&mut self, name: String, id: &str, secret: &str) -> Result<(), String> {
        // AWS's tools reject a file that repeats a profile. The earlier one stays, because another cluster may accept it.
        let saved = std::fs::read_to_string(self.secrets).unwrap_or_default();
        let mut profile = name.clone();
        let mut number = 1;
        while saved.contains(&format!("[{profile}]")) {
            number += 1;
            profile = format!("{name}-{number}");
        }
        if number > 1 {
            note(format!("warning: the profile {name} belongs to an earlier key, so that of the new key is {profile}"));
        }
        let text = format!("[{profile}]\naws_access_key_id = {id}\naws_secret_access_key = {secret}\n\n");
        append(self.secrets, &text).map_err(secrets_error(self.secrets))?;
        self.new_keys.push(name);
        Ok(())
    }

    async fn execute_all(&mut self, steps: impl Iterator<Item = &Edit>) -> CliResult {
        for step in steps {
            self.execute(step).await.map_err(|error| format!("{step}: {error}"))?;
        }
        Ok(())
    }

    async fn execute(&mut self, step: &Edit) -> CliResult {
        let node = &mut *self.node;
        match step {
            Edit::Call(call) => {
                node.execute(&call.request).await?;
            }
            Edit::CreateKey(request) => {
                // Check the file first, because a key whose secret cannot be saved is unusable.
                append(self.secrets, "").map_err(secrets_error(self.secrets))?;
                let key = node.call(routes::CreateKey, request).await?;
                self.save_secret(key.name, &key.id, &key.secret)?;
            }
            Edit::SaveSecret(id, secret) => self.save_secret(id.clone(), id, &secret.0)?,
            Edit::BlockPublicAccess(bucket, settings) => block::write(node, bucket, *settings).await?,
            Edit::ImportSecret(key, secret) => {
                node.call(routes::ImportKeySecret { key }, &ImportedSecret { secret: secret.0.clone() }).await?;
            }
            Edit::DeleteSecret(key) => {
                node.send(routes::DeleteKeySecret { key }).await?;
            }
            Edit::Federation(edit) => edit.execute(node).await?,
            Edit::Stage(change) => {
                if let Err(error) = node.call(routes::StageLayout, change).await {
                    return Err(revert(node, error).await.into());
                }
            }
        }
        Ok(())
    }
}

/// Applies the staged changes, and returns the preview of the new layout.
async fn apply_layout(node: &mut Client) -> Result<Preview, ClientError> {
    let preview = match node.send(routes::PreviewLayout).await {
        Ok(preview) => preview,
        Err(error) => return Err(revert(node, error).await),
    };
    let preconditions = layout::Apply { version: Some(preview.version), hash: Some(preview.hash.clone()) };
    match node.call(routes::ApplyLayout, &preconditions).await {
        Ok(_) => Ok(preview),
        Err(error) => Err(revert(node, error).await),
    }
}

/// Discards the staged (not yet applied) layout changes, which would block the next run, and returns `error`. No other
/// changes are lost, because nothing was staged before this run.
async fn revert(node: &mut Client, error: ClientError) -> ClientError {
    drop(node.send(routes::RevertLayout).await);
    error
}

fn append(path: &Path, text: &str) -> io::Result<()> {
    let mut file = OpenOptions::new().create(true).append(true).mode(SECRET_MODE).open(path)?;
    file.set_permissions(Permissions::from_mode(SECRET_MODE))?;
    file.write_all(text.as_bytes())?;
    file.sync_all()
}

fn secrets_error(path: &Path) -> impl FnOnce(io::Error) -> String {
    move |error| format!("cannot write secrets to {}: {error}; choose another file with --secrets", path.display())
}

fn print_result(admin: &AdminArgs, steps: &[Edit], undeclared: &Undeclared<'_>, extra_fields: Value) -> CliResult {
    let changes: Vec<String> = steps.iter().map(ToString::to_string).collect();
    if admin.is_json() {
        let mut output = extra_fields;
        output["changes"] = json!(changes);
        output["omitted"] = json!(undeclared);
        return admin.print(&output, |_| String::new());
    }
    if let Some(text) = undeclared.describe(&admin.options()) {
        note(format!("{text}\n"));
    }
    if changes.is_empty() {
        print_line("No changes.");
        return Ok(());
    }
    print_line(changes.join("\n"));
    if let Some(path) = extra_fields["secrets"].as_str() {
        print_line(format!("\nThe secrets of new keys are in {}.", quoted(Path::new(path))));
    }
    if let Some(version) = extra_fields["layout"].as_u64() {
        let command = format!("trellis layout show{}", admin.options());
        print_line(format!("\nLayout {version} is applied. Follow the data migration with `{command}`."));
    }
    Ok(())
}
