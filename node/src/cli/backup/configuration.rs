//! The keys, policies and other configuration in a snapshot. Only a node's local socket exports secrets.

use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Component, Path};

use trellis_admin::{BucketDocuments, BucketSummary, Client};
use trellis_env::secret_file;
use trellis_mirror::Profile;
use trellis_mirror::backup::{Backup, Configuration, Source};
use trellis_store::KeySummary;

use crate::cli::CliResult;
use crate::cli::apply::restore::Declaration;
use crate::cli::mirror::Failure;
use crate::cli::terminal::admin::AdminArgs;
use crate::cli::transfer::{EXPORT_FILE, export_files};

const DIRECTORY_MODE: u32 = 0o700;

/// The point of a restore at which the configuration is applied.
#[derive(Clone, Copy)]
pub(super) enum Stage {
    BeforeObjects { overwrites: bool },
    AfterObjects,
    DryRun,
}

/// Connects to the node on this machine, if it belongs to the cluster of the profile. Otherwise returns the reason.
async fn connect(profile: &Profile) -> Result<Result<Client, String>, Failure> {
    let node = match AdminArgs::default().data_dir() {
        Ok(directory) => Client::connect(&directory).await.ok(),
        Err(_) => None,
    };
    let Some(mut node) = node else {
        return Ok(Err("no node on this machine is accessible; run the command on a node with sudo, and set TRELLIS_CONFIG if necessary".to_owned()));
    };
    let keys: Vec<KeySummary> = node.get("/v1/keys").await?;
    Ok(match keys.iter().any(|key| key.id == profile.access_key) {
        true => Ok(node),
        false => Err(format!(
            "the node on this machine does not have the key of the profile {}; select the right node with TRELLIS_CONFIG",
            profile.name
        )),
    })
}

/// Adds the configuration to the source of a backup, or notes why that is impossible.
pub(super) async fn export(backup: &Backup, source: &mut Source) -> CliResult {
    match connect(&source.profile).await? {
        Ok(mut node) => {
            let buckets: Vec<BucketSummary> = node.get("/v1/buckets").await?;
            for BucketSummary { name, .. } in buckets {
                let documents: BucketDocuments = node.get(&format!("/v1/buckets/{name}/documents")).await?;
                source
                    .paused_buckets
                    .extend(documents.lifecycle_paused.then(|| name.clone()));
                source.known_buckets.push(name);
            }
            let (files, omissions) = export_files(&mut node).await?;
            source.configuration = files;
            for omission in omissions {
                backup.note(&format!("In the configuration, {omission}."));
            }
        }
        Err(reason) => backup.note(&format!(
            "Access keys, policies and permissions are not included, because {reason}."
        )),
    }
    Ok(())
}

/// Applies the configuration to the cluster of a profile.
pub(super) async fn apply(files: &Configuration, profile: &Profile, stage: Stage) -> Result<(), String> {
    let steps = async {
        let mut node = connect(profile).await??;
        let directory = tempfile::tempdir()?;
        write(files, directory.path())?;
        let with_rules = !matches!(stage, Stage::BeforeObjects { .. });
        let declaration = Declaration::read(&directory.path().join(EXPORT_FILE), with_rules)?;
        directory.close()?;
        if matches!(stage, Stage::BeforeObjects { overwrites: false }) {
            declaration.check_conflicts(&mut node).await?;
        }
        declaration.apply(&mut node, matches!(stage, Stage::DryRun)).await
    };
    steps
        .await
        .map_err(|error| format!("cannot restore the access keys, policies and permissions: {error}"))
}

/// Writes the files so that only their owner can read them.
pub(super) fn write(files: &Configuration, directory: &Path) -> CliResult {
    for (name, text) in files {
        if !Path::new(name)
            .components()
            .all(|component| matches!(component, Component::Normal(_)))
        {
            return Err(format!("the configuration in the snapshot has the invalid file name {name:?}").into());
        }
        let path = directory.join(name);
        DirBuilder::new()
            .recursive(true)
            .mode(DIRECTORY_MODE)
            .create(path.parent().unwrap_or(directory))?;
        secret_file::write(&path, text.as_bytes())?;
    }
    Ok(())
}
