//! `trellis export` and `trellis import`: describe the configuration of this cluster, or of another store, as a file for
//! `trellis apply`. Neither command changes a cluster.

mod bucket;
mod cluster;
mod description;
mod garage;
pub(crate) mod identity;
mod minio;
mod minio_policy;
mod principals;

use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use trellis_admin::{Client, ClientError};
use trellis_mirror::backup::Configuration;

use super::CliResult;
use super::terminal::admin::AdminArgs;
use super::terminal::output::{Exit, note, print_line, print_verbatim, quoted};
use description::Description;
use garage::Conversion;

/// The exit code of an import that omitted something, as for a loss in `trellis mirror`.
const INCOMPLETE: u8 = 3;
/// The name of the export in a snapshot.
pub(super) const EXPORT_FILE: &str = "cluster.toml";

/// Write the keys, buckets, permissions, policies and roles of the cluster as a file for `trellis apply`.
///
/// Settings that the file cannot express are listed in its first lines and on standard error. It never includes objects, which
/// `trellis mirror` copies, configuration files, the cluster secret or the material of encryption keys.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  trellis export                           print the configuration
  trellis export cluster.toml --secrets    also write the secrets to the directory cluster.secrets

docs/deploy/move-configuration.md lists what the file contains.")]
pub(super) struct Export {
    /// The file to write, which only its owner can read. It can replace an earlier export. The default is standard output.
    file: Option<PathBuf>,
    /// Write the secrets of access keys and identity providers to a directory named like FILE, with the extension `.secrets`.
    ///
    /// Without them, a key that `trellis apply` creates keeps its ID and gets a new secret. The audit trail records this
    /// option.
    #[arg(long, requires = "file")]
    secrets: bool,
    /// Include the layout. The file then applies only to a cluster with the same nodes.
    #[arg(long)]
    layout: bool,
    #[command(flatten)]
    admin: AdminArgs,
}

impl Export {
    pub(super) fn run(self) -> CliResult {
        if self.admin.is_json() && self.file.is_none() {
            return Err("the export is TOML; specify a file for it, and --json prints a summary".into());
        }
        self.admin.with_node(async |mut node| {
            let description = cluster::describe(&mut node, self.secrets, self.layout).await?;
            let Some(file) = &self.file else {
                print_verbatim(description.render("").trim_end());
                print_omissions(&description);
                return Ok(());
            };
            let summary = description.write(file)?;
            print_omissions(&description);
            self.admin.print(&summary, ToString::to_string)
        })
    }
}

/// Convert the credentials and permissions of MinIO or Garage to a file for `trellis apply`.
///
/// The secrets are written to a directory named like the file, with the extension `.secrets`. The file gives no key more access
/// than it had. The exit code is 3 if something could not be converted; the file then contains the rest.
#[derive(Debug, Subcommand)]
pub(super) enum Import {
    /// Convert the users, service accounts, groups and policies from `mc admin cluster iam export`.
    #[command(after_help = "\
Example:
  mc admin cluster iam export old
  trellis import minio old-iam-info.zip minio.toml --root-user minioadmin
  trellis apply minio.toml --diff
  trellis apply minio.toml")]
    Minio {
        /// The zip file of the export.
        archive: PathBuf,
        /// The file to write. It can replace an earlier import.
        file: PathBuf,
        /// The value of MINIO_ROOT_USER. The service accounts of this user get access to all buckets, as in MinIO.
        #[arg(long, value_name = "NAME")]
        root_user: Option<String>,
    },
    /// Convert the keys, permissions, buckets, aliases and quotas from Garage's admin API, version 1 or 2.
    ///
    /// A second file, with the extension `.final.toml`, also transfers the buckets to their owners and publishes the websites.
    /// Apply it after the last mirror.
    #[command(after_help = "\
Example:
  trellis import garage http://garage.example.org:3903 garage.toml --token-file admin.token --owner migration --source-key GK31c2…
  trellis apply garage.toml --for-restore

docs/deploy/migrate.md has all steps.")]
    Garage {
        /// The URL of the admin API.
        url: String,
        /// The file to write. It can replace an earlier import, whose names for buckets and keys it keeps.
        file: PathBuf,
        /// A file that contains the admin token.
        #[arg(long, value_name = "FILE")]
        token_file: PathBuf,
        /// The access key in Trellis that owns the buckets during the move, by name or ID. Use the same key for `trellis mirror`.
        #[arg(long, value_name = "KEY")]
        owner: String,
        /// The ID of the Garage key that `trellis mirror` will use. Prints the commands that grant it every bucket.
        ///
        /// The file omits this key, unless it is also the owner.
        #[arg(long, value_name = "ID")]
        source_key: Option<String>,
        /// The certificate authorities of the admin API, in PEM format. The default is those of the system.
        #[arg(long, value_name = "FILE")]
        ca_file: Option<PathBuf>,
    },
}

impl Import {
    pub(super) fn run(self) -> CliResult {
        let (Import::Minio { file, .. } | Import::Garage { file, .. }) = &self;
        if file == Path::new("-") {
            return Err(
                "an import cannot go to standard output, because its secrets need a directory; specify a file".into()
            );
        }
        match self {
            Import::Minio { archive, file, root_user } => {
                let description = minio::describe(&archive, root_user.as_deref())?;
                let summary = description.write(&file)?;
                print_omissions(&description);
                print_line(format!("{summary}\n{}", apply_advice(&file, "")));
                require_complete(&description)
            }
            Import::Garage { url, file, token_file, owner, source_key, ca_file } => {
                let earlier = description::read_earlier(&file)?;
                let final_file = file.with_extension("final.toml");
                // The two files must not come from different imports.
                description::check_replaceable(&final_file)?;
                let inventory = garage::read(&url, &token_file, ca_file.as_deref())?;
                let Conversion { initial, handover, advice } =
                    inventory.describe(&owner, source_key.as_deref(), &earlier)?;
                let summary = initial.write(&file)?;
                handover.description.write_beside(&final_file, &file)?;
                print_omissions(&initial);
                handover.warning.iter().for_each(|warning| note(format!("warning: {warning}")));
                print_line(format!("{summary}\n{}\n\n{advice}\n", apply_advice(&file, " --for-restore")));
                let final_file = quoted(&final_file);
                print_line(format!(
                    "Also wrote {final_file}. {}\nAfter the last mirror, repeat the import, review that file, and apply it:\n  \
                     trellis apply {final_file}",
                    handover.effects
                ));
                require_complete(&initial)
            }
        }
    }
}

/// The files that `trellis export cluster.toml --secrets` would write, and their omissions apart from S3 settings.
pub(super) async fn export_files(node: &mut Client) -> Result<(Configuration, Vec<String>), ClientError> {
    let description = cluster::describe(node, true, false).await?;
    let mut files: Configuration = description.secret_files("cluster.secrets").collect();
    files.insert(EXPORT_FILE.to_owned(), description.render("cluster.secrets"));
    let mut omissions = description.omissions().to_vec();
    omissions.retain(|omission| !omission.contains("`trellis mirror` copies"));
    Ok((files, omissions))
}

fn apply_advice(file: &Path, options: &str) -> String {
    let command = format!("trellis apply {}{options}", quoted(file));
    format!(
        "No cluster has been changed yet. Preview the changes, and then make them:\n  {command} --diff\n  {command}"
    )
}

fn require_complete(description: &Description) -> CliResult {
    if description.omissions().is_empty() { Ok(()) } else { Err(Exit(INCOMPLETE).into()) }
}

fn print_omissions(description: &Description) {
    for omission in description.omissions() {
        note(format!("warning: {omission}"));
    }
}
