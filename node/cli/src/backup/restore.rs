//! `trellis backup restore`.

use std::cell::Cell;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

use clap::Args;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;
use trellis_admin::routes;
use trellis_mirror::backup::{self, Address, Backup, Place, RunStep, Scope, Selector, Stage, Unfinished, run_steps};
use trellis_mirror::{Finding, Loss, Options, Profile};

use super::repository::RepositoryArgs;
use super::temporary_key::TemporaryKey;
use super::{Outcome, configuration, credentials_file, local, this_node};
use crate::CliResult;
use crate::apply::restore::ConfigurationTarget;
use crate::mirror::{
    Failure, TransferArgs, block_on, format_finding, format_report, ledger_directory, require_complete,
};
use crate::terminal::admin::seconds;
use crate::terminal::output::{note, print, print_line, quoted, utc_time};

/// Where a restore into a directory writes the configuration. No bucket can have this name.
const CONFIGURATION_DIRECTORY: &str = "_configuration";

/// Restore a snapshot into this node's cluster, another store or a directory.
///
/// The command adds what the target is missing, so you can interrupt it and run it again. Objects that the snapshot does not
/// have stay, and without --overwrite so do all others. If the repository is damaged, the command restores everything else, and names each missing object on
/// standard error. If a rerun would use another snapshot than the unfinished run, it stops until you choose one with --at ID.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  trellis backup restore /mnt/usb/trellis --only photos/2026/cat.jpg
  trellis backup restore /mnt/usb/trellis --key-file backup.key --settings      on a new node
  trellis backup restore offsite/backups owner --key-file backup.key --only photos/2026/ --at 3d --overwrite
  trellis backup restore offsite/backups ./files --key-file backup.key --only photos

Exit codes:
  0  the restore is complete, apart from accepted losses
  1  something failed, or the run was interrupted
  2  invalid command line
  3  nothing failed, but there is a conflict or another loss that was not accepted")]
pub(crate) struct Restore {
    #[command(flatten)]
    repository: RepositoryArgs,
    /// The profile of a store, or a directory that starts with `/` or `./` and receives the current objects as files.
    ///
    /// The default is the node on this machine, which the command writes to with a temporary key.
    #[arg(value_name = "TARGET", value_parser = parse_target)]
    target: Option<Target>,
    /// Restore the last snapshot up to this time, instead of the newest one.
    ///
    /// Give a duration ago such as `3d`, a day in UTC such as `2026-01-31`, a timestamp such as `2026-01-31T09:00:00+01:00`,
    /// or the ID of a snapshot.
    #[arg(long, value_name = "TIME", value_parser = parse_selector)]
    at: Option<Selector>,
    /// Restore only this bucket, or only its object KEY and the objects below `KEY/`.
    #[arg(long, value_name = "BUCKET[/KEY]")]
    only: Option<String>,
    /// Replace the objects, their tags and ACLs, and the K2V items that have changed since the snapshot.
    #[arg(long)]
    overwrite: bool,
    /// Also restore the settings of existing buckets and, without --only, the access keys, policies and permissions.
    ///
    /// Restoring keys requires a node of the target on this machine. With --overwrite, it undoes later changes to those keys,
    /// and creates deleted roles again. Deleted keys stay deleted, and newer keys stay.
    #[arg(long)]
    settings: bool,
    /// Name the objects that would be restored, and change nothing.
    #[arg(long)]
    dry_run: bool,
    /// Without a target, do not ask for confirmation if the cluster has objects or buckets of the snapshot, or would not get
    /// the access keys.
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    transfer: TransferArgs,
}

#[derive(Debug, Clone)]
enum Target {
    Profile(String),
    Directory(PathBuf),
}

impl Restore {
    pub(super) fn run(self) -> CliResult {
        let outcome = block_on(self.restore())?;
        // A directory gets neither noncurrent versions, nor attributes, nor K2V items.
        let subject = match self.target {
            Some(Target::Directory(_)) => "restore of the current objects",
            Some(Target::Profile(_)) | None => "restore",
        };
        print(self.transfer.json, &outcome, || format_report(&outcome.report, subject))?;
        require_complete(outcome.report).map(drop)
    }

    async fn restore(&self) -> Result<Outcome, Failure> {
        let mut options = Options {
            dry_run: self.dry_run,
            overwrite: self.overwrite,
            ledger_directory: ledger_directory(),
            ..self.transfer.options()?
        };
        // An object that replaces a newer one cannot get its old time back.
        options.accepted.insert(Loss::ModificationTimes);
        let only = self.only.as_deref().map(|only| only.split_once('/').unwrap_or((only, "")));
        let scope = Scope {
            bucket: only.map(|(bucket, _)| bucket.to_owned()),
            prefix: only.unwrap_or_default().1.to_owned(),
            with_settings: self.settings,
        };
        let backup = self.repository.start(options).await?;
        let log = |finding: &Finding| note(format_finding(finding).trim_start());
        let selector = self.at.as_ref().unwrap_or(&Selector::Newest);
        let mut restore = backup.select(selector, scope, log).await?;
        let unfinished = self.check_unfinished(&backup, &restore, selector).await?;
        note(format!("Using snapshot {} of {}.", restore.summary.id, utc_time(restore.summary.time_ms)));
        if !self.transfer.json {
            restore.set_preview(|change| print_line(format_finding(change).trim_start()));
        }
        match (&self.only, self.settings, restore.configuration().is_empty()) {
            (None, true, true) => backup.note("The snapshot has no access keys, policies or permissions."),
            (None, false, false) => backup.note("--settings also restores the access keys, policies and permissions."),
            _ => {}
        }
        if self.target.is_none() {
            // With --only, --settings restores neither the owner of a bucket nor its public access.
            let without_settings =
                if self.settings && self.only.is_none() { Vec::new() } else { restore.recorded_buckets() };
            let omits_keys = self.only.is_none() && !self.settings && !restore.configuration().is_empty();
            this_node::confirm(self.yes || self.dry_run, self.overwrite, omits_keys, &without_settings).await?;
        }
        unfinished.start();
        let is_interrupted = Cell::new(false);
        let work = async {
            match &self.target {
                None => self.write_node(&backup, &mut restore, &is_interrupted).await,
                Some(Target::Profile(name)) => {
                    self.write_store(&backup, &mut restore, &local::load_profile(name)?).await
                }
                Some(Target::Directory(root)) => self.write_directory(&backup, &restore, root).await,
            }
        };
        let interrupt = || {
            is_interrupted.set(true);
            backup.interrupt();
        };
        let result = self.transfer.supervise(Box::pin(work), &|| backup.progress(), &interrupt).await?;
        unfinished.end(&backup, result.is_err());
        result?;
        Ok(Outcome { snapshot: Some(restore.summary), check: None, report: backup.report() })
    }

    async fn check_unfinished(
        &self,
        backup: &Backup,
        restore: &backup::Restore,
        selector: &Selector,
    ) -> Result<Unfinished, Failure> {
        let profile;
        let place = match &self.target {
            Some(Target::Directory(root)) => Place::Directory(root),
            Some(Target::Profile(name)) => {
                profile = local::load_profile(name)?;
                Place::Store(&profile)
            }
            None => {
                // Only the endpoint identifies the store, and the temporary key does not exist yet.
                let endpoints = local::connect().await?.send(routes::GetEndpoints).await?;
                profile = local::profile("node", &endpoints, "unused", "unused")?;
                Place::Store(&profile)
            }
        };
        Ok(backup.check_unfinished(restore, selector, place).await?)
    }

    fn includes_configuration(&self, restore: &backup::Restore) -> bool {
        self.settings && self.only.is_none() && !restore.configuration().is_empty()
    }

    async fn write_node(
        &self,
        backup: &Backup,
        restore: &mut backup::Restore,
        is_interrupted: &Cell<bool>,
    ) -> CliResult {
        let mut node = local::connect().await?;
        let endpoints = node.send(routes::GetEndpoints).await?;
        // Restores of other objects have other keys, so they can run concurrently. A later snapshot keeps the key.
        let only = self.only.as_deref().unwrap_or_default().trim_end_matches('/');
        let scope = format!("{} {} {only}", self.dry_run, restore.summary.source);
        let buckets = backup.report().buckets;
        let key = TemporaryKey::acquire(&mut node, &scope, &buckets).await?;
        let work = async {
            let profile = local::profile("node", &endpoints, &key.id, &key.secret)?;
            self.write_store(backup, restore, &profile).await
        };
        let result = tokio::select! {
            result = Box::pin(work) => result,
            never = key.renew() => match never {},
        };
        let report = backup.report();
        if endpoints.k2v.is_none() && report.losses.iter().any(|loss| loss.name == Loss::K2v) {
            backup.note("This node has no K2V port. Set `listen` in its section [k2v], restart it, and restore again.");
        }
        // A run that has failed at once, as with a mistyped prefix, is unlikely to be repeated.
        let has_started = key.is_resumed || is_interrupted.get() || report.counts.versions > 0;
        let has_failed = result.is_err() || report.failure_count > 0;
        key.release(&buckets, has_started && has_failed && !self.dry_run).await;
        result
    }

    async fn write_store(&self, backup: &Backup, restore: &mut backup::Restore, profile: &Profile) -> CliResult {
        let journal = restore.journal(profile);
        restore.exported_policies = configuration::bucket_policies(restore.configuration());
        restore.exported_keys = configuration::keys(restore.configuration());
        let target = ConfigurationTarget {
            backup,
            profile,
            journal: &journal,
            overwrites: self.overwrite,
            dry_run: self.dry_run,
        };
        let mut is_finished = false;
        let has_configuration = self.includes_configuration(restore);
        for step in run_steps(has_configuration, self.target.is_none(), self.dry_run) {
            match step {
                RunStep::Configure(stage) => restore.new_ids = target.apply(restore, stage).await?,
                RunStep::UpdateCredentials => credentials_file::update(backup, restore.configuration()).await,
                RunStep::CreateBuckets => this_node::create_buckets(backup, restore, &journal).await?,
                RunStep::RestoreBuckets => is_finished = restore.write_store(profile, &journal).await,
                RunStep::Publish => {
                    is_finished &= backup.report().losses.iter().all(|loss| loss.name != Loss::Conflicts);
                    if !is_finished {
                        backup.note(
                            "Quotas and public access are applied only once everything is restored without conflicts.",
                        );
                    } else if let Err(error) = target.apply(restore, Stage::Final).await {
                        backup.fail(error);
                        is_finished = false;
                    }
                }
            }
        }
        if is_finished {
            journal.close();
        }
        Ok(())
    }

    async fn write_directory(&self, backup: &Backup, restore: &backup::Restore, root: &Path) -> CliResult {
        if self.dry_run {
            restore.write_directory(root).await;
            return Ok(());
        }
        let error =
            |cause: io::Error| format!("cannot write to {}: {cause}; check the path and its disk", quoted(root));
        if !root.is_dir() {
            std::fs::create_dir(root).map_err(error)?;
        }
        let directory = File::open(root).map_err(error)?;
        if self.includes_configuration(restore) {
            let path = root.join(CONFIGURATION_DIRECTORY);
            configuration::write(restore.configuration(), &path)?;
            backup.note(&format!("The directory {} contains unencrypted secrets.", quoted(&path)));
        }
        restore.write_directory(root).await;
        if let Err(cause) = rustix::fs::syncfs(directory) {
            backup.fail(error(cause.into()));
        }
        Ok(())
    }
}

fn parse_target(text: &str) -> Result<Target, String> {
    match Address::parse(text) {
        Ok(Address::Directory(path)) => Ok(Target::Directory(path)),
        _ if text.is_empty() || text.contains('/') => {
            Err("expected a profile, or a directory that starts with / or ./; select a bucket with --only".to_owned())
        }
        _ => Ok(Target::Profile(text.to_owned())),
    }
}

pub(super) fn parse_selector(text: &str) -> Result<Selector, String> {
    let unix_s = |time: OffsetDateTime| u64::try_from(time.unix_timestamp()).unwrap_or(0);
    let is_hex = |part: &str| part.len() >= 8 && part.bytes().all(|byte| byte.is_ascii_hexdigit());
    if text.split_once('-').is_some_and(|(number, suffix)| is_hex(number) && is_hex(suffix)) {
        return Ok(Selector::Id(text.to_ascii_lowercase()));
    } else if let Ok(ago_s) = seconds(text) {
        return Ok(Selector::Time(unix_s(OffsetDateTime::now_utc()).saturating_sub(ago_s)));
    }
    let time = OffsetDateTime::parse(text, &Rfc3339)
        .or_else(|_| OffsetDateTime::parse(&format!("{text}T23:59:59Z"), &Rfc3339));
    let expected = "expected a duration such as 3d, a day such as 2026-01-31, a timestamp such as 2026-01-31T09:00:00Z, or \
                    an ID from `trellis backup snapshots`";
    Ok(Selector::Time(unix_s(time.map_err(|_| expected)?)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn day_selects_its_end_and_time_requires_an_offset() {
        assert!(matches!(parse_selector("1970-01-01"), Ok(Selector::Time(86_399))));
        assert!(matches!(parse_selector(&utc_time(5999)), Ok(Selector::Time(5))));
        assert!(matches!(parse_selector("00000012-9f3a6b1d"), Ok(Selector::Id(_))));
        assert!(parse_selector("2026-01-31T09:00:00").is_err() && parse_selector("3").is_err());
    }
}
