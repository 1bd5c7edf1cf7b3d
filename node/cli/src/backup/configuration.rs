//! The keys, policies and other configuration in a snapshot. Only a node's local socket exports secrets.

use std::collections::BTreeMap;
use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Component, Path};

use trellis_admin::{BucketSummary, Client, routes};
use trellis_env::{Env, secret_file};
use trellis_mirror::backup::{Backup, Configuration, ExportedKey, Restore, Source, Stage};
use trellis_s3api::object::hex;

use super::keys::{list_buckets, list_keys};
use crate::CliResult;
use crate::apply::deleted_keys::is_deleted;
use crate::apply::restore::{ConfigurationTarget, Declaration};
use crate::mirror::Failure;
use crate::terminal::admin::AdminArgs;
use crate::transfer::{EXPORT_FILE, export_files};

const DIRECTORY_MODE: u32 = 0o700;

/// Connects to the node on this machine, if its cluster has this access key. Otherwise returns the reason.
pub(super) async fn connect(access_key: &str) -> Result<Result<Client, String>, Failure> {
    let node = match AdminArgs::default().data_dir() {
        Ok(directory) => Client::connect(&directory).await.ok(),
        Err(_) => None,
    };
    let Some(mut node) = node else {
        return Ok(Err("no node on this machine is accessible; run the command on a node with sudo, and set TRELLIS_CONFIG if necessary".to_owned()));
    };
    let keys = list_keys(&mut node).await?;
    Ok(if keys.iter().any(|key| key.id == access_key) {
        Ok(node)
    } else {
        Err(format!(
            "the node on this machine does not have the key of the profile, {access_key}; select the right node with \
             TRELLIS_CONFIG"
        ))
    })
}

/// The names of a cluster's roles, by their IDs.
async fn roles(node: &mut Client) -> Result<BTreeMap<String, String>, Failure> {
    let roles = node.send(routes::ListRoles).await?;
    Ok(roles.into_iter().map(|role| (role.id, role.name)).collect())
}

/// Adds the configuration to the source of a backup, or notes why that is impossible.
pub(super) async fn export(backup: &Backup, source: &mut Source) -> CliResult {
    match connect(&source.profile.access_key).await? {
        Ok(mut node) => {
            for BucketSummary { name, .. } in list_buckets(&mut node).await? {
                let documents = node.send(routes::GetDocuments { bucket: &name }).await?;
                source.paused_buckets.extend(documents.lifecycle_paused.then(|| name.clone()));
                source.known_buckets.push(name);
            }
            let (files, omissions) = export_files(&mut node).await?;
            source.configuration = files;
            source.roles = roles(&mut node).await?;
            for omission in omissions {
                backup.note(&format!("In the configuration, {omission}."));
            }
        }
        Err(reason) => {
            backup.note(&format!("Access keys, policies and permissions are not included, because {reason}."))
        }
    }
    Ok(())
}

/// The tables of one kind in the configuration.
///
/// They are not parsed as a [`DeclaredState`](crate::declared::DeclaredState), which rejects unknown fields. A restore of objects
/// needs the keys and policies even if a later release has written the snapshot.
fn tables(files: &Configuration, kind: &str) -> Vec<toml::Value> {
    let export = files.get(EXPORT_FILE).and_then(|text| text.parse::<toml::Table>().ok());
    let tables = export.as_ref().and_then(|export| export.get(kind)?.as_array());
    tables.cloned().unwrap_or_default()
}

/// The access keys in the configuration.
pub(super) fn keys(files: &Configuration) -> Vec<ExportedKey> {
    let keys = tables(files, "key").into_iter();
    keys.filter_map(|key| key.try_into().ok()).collect()
}

/// The secrets of the access keys in the configuration, by their IDs.
pub(super) fn secrets(files: &Configuration) -> BTreeMap<String, String> {
    let secret = |key: &toml::Value| {
        let text = |name: &'static str| key.get(name)?.as_str();
        Some((text("id")?.to_owned(), files.get(text("secret_file")?)?.trim().to_owned()))
    };
    tables(files, "key").iter().filter_map(secret).collect()
}

/// The policy of each bucket in the configuration.
pub(super) fn bucket_policies(files: &Configuration) -> BTreeMap<String, Option<String>> {
    let policy = |bucket: &toml::Value| {
        let text = |name: &str| bucket.get(name)?.as_str().map(str::to_owned);
        Some((text("name")?, text("policy")))
    };
    tables(files, "bucket").iter().filter_map(policy).collect()
}

impl ConfigurationTarget<'_> {
    /// Applies one stage of the configuration. Returns the new IDs of the snapshot's roles, by their old ones.
    pub(super) async fn apply(&self, restore: &Restore, stage: Stage) -> Result<BTreeMap<String, String>, String> {
        let steps = async {
            let mut node = connect(&self.profile.access_key).await??;
            if restore.roles().is_empty() && !tables(restore.configuration(), "role").is_empty() {
                self.backup.note(
                    "The snapshot does not record the IDs of its roles, so a role that is created again gets a new one. Correct \
                     any policy or ACL that has an old ID; `trellis bucket show` lists each Deny that can no longer match.",
                );
            }
            let role_ids = plan_role_ids(restore, &mut node).await?;
            let mut files = restore.configuration().clone();
            if let Some(export) = files.get_mut(EXPORT_FILE) {
                for (old_id, name) in restore.roles() {
                    for (old_id, new_id) in spellings(old_id, &role_ids[name]) {
                        *export = export.replace(&old_id, &new_id);
                    }
                }
            }
            let directory = tempfile::tempdir()?;
            write(&files, directory.path())?;
            let file = directory.path().join(EXPORT_FILE);
            let declaration = Declaration::read(self, &file, restore, &role_ids, stage, &mut node).await?;
            directory.close()?;
            declaration.apply(self, &mut node).await?;
            let current_roles = roles(&mut node).await?;
            let new_id = |(old_id, name): (&String, &String)| {
                let (id, _) = current_roles.iter().find(|(_, current)| *current == name)?;
                (id != old_id).then(|| spellings(old_id, id))
            };
            Ok::<_, Failure>(restore.roles().iter().filter_map(new_id).flatten().collect())
        };
        steps.await.map_err(|error| format!("cannot restore the access keys, policies and permissions: {error}"))
    }
}

/// The old and the new ID of a role, also as a condition that ignores case can have them.
fn spellings(old_id: &str, new_id: &str) -> [(String, String); 2] {
    [str::to_owned, str::to_lowercase].map(|spell| (spell(old_id), spell(new_id)))
}

/// The IDs that the snapshot's roles have or will have, by their names. A role keeps its ID, unless this cluster has deleted it.
async fn plan_role_ids(restore: &Restore, node: &mut Client) -> Result<BTreeMap<String, String>, Failure> {
    let current_roles = roles(node).await?;
    let mut ids = BTreeMap::new();
    for (old_id, name) in restore.roles() {
        let id = match current_roles.iter().find(|(_, current)| *current == name) {
            Some((id, _)) => id.clone(),
            None if is_deleted(old_id, node).await? => {
                let mut random = [0; 9];
                Env::real().random.fill(&mut random);
                format!("TR{}", hex(&random).to_uppercase())
            }
            None => old_id.clone(),
        };
        ids.insert(name.clone(), id);
    }
    Ok(ids)
}

/// Writes the files so that only their owner can read them.
pub(super) fn write(files: &Configuration, directory: &Path) -> CliResult {
    for (name, text) in files {
        if !Path::new(name).components().all(|component| matches!(component, Component::Normal(_))) {
            return Err(format!("the configuration in the snapshot has the invalid file name {name:?}").into());
        }
        let path = directory.join(name);
        DirBuilder::new().recursive(true).mode(DIRECTORY_MODE).create(path.parent().unwrap_or(directory))?;
        secret_file::write(&path, text.as_bytes())?;
    }
    Ok(())
}
