//! `trellis backup init --nightly`, and `trellis backup stop`, which reverses it.
//!
//! The checks precede the changes as far as possible, and each change is skipped if an earlier run has made it. The schedule
//! comes last, so it never starts with an incomplete setup.

mod cron;
mod directory;
mod profiles;
mod stop;
mod timer;
mod unit;

use std::fmt;
use std::path::{Path, PathBuf};

use serde::Serialize;
use trellis_admin::{BackupReport, routes};
use trellis_env::{Env, secret_file};
use trellis_mirror::Options;
use trellis_mirror::backup::{Address, Destination, InitReport, Key, Repository};

use super::destinations::{Records, has_stem};
use super::init::summary;
use super::keys::unused_name;
use super::local::{self, FILES};
use super::private_file::{self, PrivateFile};
use super::record::destination_of;
use crate::CliResult;
use crate::joining::service::{User, resolve};
use crate::mirror::Failure;
use crate::terminal::admin::AdminArgs;
use crate::terminal::confirm::require_confirmation;
use crate::terminal::output::{counted, quoted};
use profiles::Profiles;
pub(super) use stop::Stop;
use timer::Timer;
use unit::Unit;

/// The profile of the cluster, the name of the first record, and the options of a prune, as in `deploy/trellis-snapshot.service`.
const SOURCE: &str = "cluster";
const RECORD: &str = "snapshots";
const PRUNE_OPTIONS: &str = "--keep-daily 30 --keep-monthly 12";

/// The result of the setup. It contains no secret.
#[derive(Serialize)]
pub(super) struct Report {
    #[serde(flatten)]
    init: InitReport,
    key_file: PathBuf,
    /// The ID of the access key in the profile of the cluster.
    access_key: String,
    /// The line for a crontab; `None` if the timer is enabled.
    pub(super) cron: Option<String>,
    /// A description of each step.
    steps: Vec<String>,
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for step in &self.steps {
            writeln!(f, "{step}")?;
        }
        if let Some(line) = &self.cron {
            writeln!(f, "\n{line}\n")?;
        }
        for note in &self.init.notes {
            writeln!(f, "Note: {note}")?;
        }
        write!(
            f,
            "Keep a copy of {} away from this machine: nothing can be restored without it.",
            quoted(&self.key_file)
        )
    }
}

/// Sets up the backup. `given_key` is the value of `--key-file`, and `is_confirmed` that of `--yes`.
pub(super) async fn set_up(address: &Address, given_key: Option<&Path>, is_confirmed: bool) -> Result<Report, Failure> {
    let endpoints = local::connect().await?.send(routes::GetEndpoints).await?;
    let data_dir = AdminArgs::default().data_dir()?;
    let user = User::owner_of(&data_dir.metadata()?);
    let address = &match address {
        Address::Directory(path) => Address::Directory(directory::check(path, user)?),
        Address::Bucket { .. } => address.clone(),
    };
    if address.to_string().contains(char::is_control) {
        return Err("a schedule cannot name a repository with a control character; choose another name".into());
    }
    let records = Records::read(&mut local::connect().await?).await?;
    let place = destination_of(address);
    let record = select_record(&records, &place);
    let timer = Timer::find(address, user, &record)?;
    let profiles = Profiles::read(address).await?;
    profiles.check_files(user, timer.is_some())?;
    // A crontab cannot be inspected, and the node's files do not show which repository it prunes.
    let is_scheduled = timer.as_ref().is_some_and(|timer| timer.is_scheduled);
    // An existing timer may exclude the repository's bucket.
    if !is_scheduled {
        profiles.check_provider(&endpoints)?;
    }
    let key_file = FILES.key_file();
    let installed_key = PrivateFile::open(&key_file)?;
    if installed_key.is_none() {
        check_key_is_unneeded(&records, given_key.map(|_| place.as_str()))?;
    }
    let source_key = select_key(given_key, &key_file, installed_key.is_some())?;

    let destination = Destination::new(&Env::real(), address, profiles.provider.as_ref(), Options::default())?;
    let mut init = Repository::init(destination.clone(), source_key).await?;
    let repository = Repository::open(destination, Key::read(source_key)?).await?;
    let has_snapshots = check_snapshots(&repository, is_scheduled || is_confirmed).await?;

    // An existing schedule keeps its record, even if that has no destination yet.
    let earlier_record = match &timer {
        Some(timer) => timer.earlier_record(),
        None => {
            let recording = repository.recording().await.ok().flatten();
            let own = recording.filter(|recording| profiles.has_source_key(&recording.access_key));
            own.map(|recording| recording.name).filter(|name| name == RECORD)
        }
    };
    let record = earlier_record.map_or(record, |stem| records.name_for(&stem, &place));

    let mut steps = vec![summary(address, &init, &key_file)];
    if let Address::Directory(path) = address {
        directory::give_to(path, user)?;
        init.notes.extend(directory::same_disk_note(path, &data_dir));
    }
    match PrivateFile::open(&key_file)? {
        Some(file) => file.give_to(user)?,
        None => private_file::create(&key_file, &(secret_file::read_provided(source_key)? + "\n"), user)?,
    }
    let access_key = profiles.write(&endpoints, user, &mut steps, &mut init.notes).await?;
    register(&records, &record, &place).await?;
    for other in nightly_records(&records).filter(|other| !other.writes_to(&place)) {
        let destination = other.destination.as_deref().unwrap_or_default();
        init.notes.push(format!("This node also backs up to {destination}."));
    }
    let cron = match &timer {
        Some(timer) => {
            // Without snapshots, the first run has nothing to prune.
            timer.enable(!has_snapshots, &mut steps)?;
            None
        }
        None => Some(cron::line(address, &record, user, &mut steps)?),
    };
    Ok(Report { init, key_file, access_key, cron, steps })
}

/// The record that a destination has, or else a name that no other backup or unit uses.
fn select_record(records: &Records, destination: &str) -> String {
    let is_taken = |name: &str| records.get(name).is_some() || Unit::Instance(name.to_owned()).drop_in().exists();
    match records.find(RECORD, destination) {
        Some(record) => record.name.clone(),
        None => unused_name(RECORD, is_taken),
    }
}

/// Reserves the record. The status then shows the destination, and warns even if the schedule never starts.
async fn register(records: &Records, name: &str, destination: &str) -> CliResult {
    if records.own().all(|record| record.name != name) {
        let run = records.new_run(destination, records.get(name).map(|record| record.max_age_s));
        local::connect().await?.call(routes::StartBackup { backup: name }, &run).await?;
    }
    Ok(())
}

/// The records of this node's nightly backups.
fn nightly_records(records: &Records) -> impl Iterator<Item = &BackupReport> {
    records.own().filter(|record| has_stem(&record.name, RECORD))
}

/// Fails if a schedule of this node needs the missing key file, which another key must not replace. `unlocked` is the
/// destination whose key the caller has given.
fn check_key_is_unneeded(records: &Records, unlocked: Option<&str>) -> Result<(), String> {
    // All schedules share one key, so the key of any of their repositories is the missing one.
    if unlocked.is_some_and(|destination| nightly_records(records).any(|record| record.writes_to(destination))) {
        return Ok(());
    }
    match nightly_records(records).find_map(|record| record.destination.as_ref()) {
        Some(destination) => Err(format!(
            "{} is missing, but this node's backup to {destination} needs it; restore that file, or first end the backup with \
             `trellis backup stop`",
            quoted(&FILES.key_file())
        )),
        None => Ok(()),
    }
}

/// The file that has or gets the repository's key. The schedule uses `installed`, which is never replaced.
fn select_key<'p>(given: Option<&'p Path>, installed: &'p Path, is_installed: bool) -> Result<&'p Path, Failure> {
    let Some(given) = given else { return Ok(installed) };
    if resolve(&std::path::absolute(given)?) == resolve(installed) {
        return Ok(installed);
    }
    if is_installed && Key::read(given)? != Key::read(installed)? {
        return Err(format!(
            "{} has another key than {}, and is not replaced, because all of this node's destinations share it; set up a \
             new repository without --key-file, or use a node that has no backup",
            quoted(installed),
            quoted(given)
        )
        .into());
    }
    Ok(given)
}

/// Fails unless the schedule can add to the existing snapshots, and may prune them. Returns whether there are any.
async fn check_snapshots(repository: &Repository, may_prune: bool) -> Result<bool, Failure> {
    let list = repository.snapshots().await?;
    if let Some(newest) = list.snapshots.last().filter(|newest| newest.source != SOURCE) {
        return Err(format!(
            "the repository holds snapshots of {}, but a nightly backup has the source {SOURCE}; choose another repository",
            newest.source
        )
        .into());
    }
    let count = (list.snapshots.len() + list.unreadable.len()) as u64;
    if count > 0 && !may_prune {
        confirm_prunes(count)?;
    }
    Ok(count > 0)
}

fn confirm_prunes(count: u64) -> CliResult {
    let snapshots = counted(count, "snapshot", "snapshots");
    let question = format!(
        "The repository has {snapshots}. The nightly backup prunes it, by default with {PRUNE_OPTIONS}, so first restore \
         what you need. Schedule the backup?"
    );
    let refusal = format!("no backup was scheduled, because it would prune the repository, which has {snapshots}");
    require_confirmation(&question, &refusal)
}
