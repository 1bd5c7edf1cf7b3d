//! Schedules the backup with `deploy/trellis-snapshot.timer`.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use trellis_env::secret_file::{self, io_error};
use trellis_mirror::backup::Address;

use crate::CliResult;
use crate::backup::local::FILES;
use crate::joining::drop_in;
use crate::joining::service::{self, User, create_parents, resolve, run};
use crate::terminal::admin::SYSTEM_CONFIG;
use crate::terminal::output::{note, quoted};

const SERVICE: &str = "trellis-snapshot.service";
const TIMER: &str = "trellis-snapshot.timer";
const DROP_INS: &str = "/etc/systemd/system/trellis-snapshot.service.d";
const DROP_IN: &str = "repository.conf";
/// The service's `EnvironmentFile=`, which takes precedence over all drop-ins.
const ENVIRONMENT_FILE: &str = "/etc/default/trellis";

/// The timer of a machine on which it can back up to the repository.
pub(super) struct Timer {
    /// The text of the drop-in to write; `None` if the service already has the repository.
    drop_in: Option<String>,
    /// Whether the timer already prunes the repository.
    pub(super) is_scheduled: bool,
}

impl Timer {
    /// Returns `None` if the service could not back up this node. Fails if it backs up to another repository.
    pub(super) fn find(address: &Address, user: User) -> Result<Option<Timer>, String> {
        if FILES.config.as_deref() != Some(Path::new(SYSTEM_CONFIG)) || !service::is_installed() {
            return Ok(None);
        } else if !service::is_available() {
            return Err(format!("only root can enable {TIMER}; run the command with sudo"));
        } else if run("systemctl", &["cat", TIMER]).is_err() {
            note(format!("warning: {TIMER} is not installed; see docs/deploy/install.md"));
            return Ok(None);
        } else if User::of_unit(SERVICE)?.id != user.id {
            note(format!(
                "warning: {SERVICE} is not used, because the node runs as another user"
            ));
            return Ok(None);
        }
        let state = timer_state();
        let drop_in = match configured_repository(state == "enabled")? {
            None => Some(drop_in_text(address)?),
            Some((repository, _)) if is_same(&repository, address) => None,
            Some((repository, origin)) => {
                return Err(format!(
                    "{SERVICE} already has the repository {repository}, from {origin}; to change that, run `sudo systemctl \
                     disable {TIMER}`, remove any drop-in or variable that sets REPOSITORY, and repeat this command"
                ));
            }
        };
        let path = Path::new(DROP_INS).join(DROP_IN);
        if drop_in.is_some() && path.symlink_metadata().is_ok() {
            return Err(format!(
                "{} names no repository, and is not replaced; rename it",
                quoted(&path)
            ));
        }
        Ok(Some(Timer {
            is_scheduled: drop_in.is_none() && state != "disabled",
            drop_in,
        }))
    }

    /// Enables the timer and, if `starts_now`, starts the first run in the background.
    pub(super) fn enable(&self, starts_now: bool, steps: &mut Vec<String>) -> CliResult {
        if let Some(text) = &self.drop_in {
            let path = Path::new(DROP_INS).join(DROP_IN);
            create_parents(&path).map_err(io_error(&path))?;
            secret_file::write_public(&path, text)?;
        }
        run("systemctl", &["daemon-reload"])?;
        run("systemctl", &["enable", "--now", TIMER])?;
        steps.push(format!(
            "Enabled {TIMER}, which adds a snapshot every night, and prunes old ones."
        ));
        if starts_now {
            steps.push(match run("systemctl", &["start", "--no-block", SERVICE]) {
                Ok(_) => "Started the first run. `sudo trellis backup list` shows when it is complete.".to_owned(),
                Err(error) => format!("The first run is left to the timer, because {error}"),
            });
        } else {
            steps.push("No snapshot was taken now; the timer takes the next one.".to_owned());
        }
        Ok(())
    }
}

/// The state, such as `enabled` or `disabled`. `systemctl` prints it whatever its exit code is.
fn timer_state() -> String {
    let mut command = Command::new("systemctl");
    let output = command.args(["is-enabled", TIMER]).stdin(Stdio::null()).output();
    String::from_utf8_lossy(&output.map(|output| output.stdout).unwrap_or_default())
        .trim()
        .to_owned()
}

fn drop_in_text(address: &Address) -> Result<String, String> {
    let sections = match address {
        Address::Directory(path) => {
            let unusable = |reason| format!("{SERVICE} cannot use {}: {reason}", quoted(path));
            drop_in::check_path(path).map_err(unusable)?;
            let [mounted, fstab] = drop_in::mount_tables();
            // The service also starts without the disk, so that it records the failure.
            drop_in::sections(
                path,
                &drop_in::mounted_disk(path, &mounted, &fstab).map_err(unusable)?,
                path,
            )
        }
        Address::Bucket { .. } => "[Service]\n".to_owned(),
    };
    let repository = drop_in::escape(&address.to_string());
    Ok(format!(
        "# Written by `trellis backup init --nightly`.\n{sections}Environment=\"REPOSITORY={repository}\"\n"
    ))
}

fn is_same(configured: &str, address: &Address) -> bool {
    match Address::parse(configured) {
        Ok(Address::Directory(path)) => Address::Directory(resolve(&Path::new("/").join(path))) == *address,
        parsed => parsed.as_ref() == Ok(address),
    }
}

/// The repository that the operator has given the service, and where. The unit's default counts only if it `is_in_use`.
fn configured_repository(is_in_use: bool) -> Result<Option<(String, String)>, String> {
    let mut texts = Vec::new();
    if is_in_use {
        texts.push((run("systemctl", &["cat", SERVICE])?, "its unit file".to_owned()));
    }
    let entries = fs::read_dir(DROP_INS).into_iter().flatten().flatten();
    let mut paths: Vec<PathBuf> = entries.map(|entry| entry.path()).collect();
    paths.retain(|path| path.extension().is_some_and(|extension| extension == "conf"));
    paths.sort();
    paths.push(ENVIRONMENT_FILE.into());
    for path in paths {
        let text = fs::read(&path).unwrap_or_default();
        texts.push((String::from_utf8_lossy(&text).into_owned(), quoted(&path)));
    }
    let repository = |(text, origin): (String, String)| Some((last_repository(&text)?, origin));
    Ok(texts.into_iter().rev().find_map(repository))
}

/// The last value of `REPOSITORY` in a unit file or in a file of variables.
fn last_repository(text: &str) -> Option<String> {
    let assignments = |line: &str| match line.split_once('=') {
        Some((key, value)) if key.trim() == "Environment" => words(&value.replace("%%", "%")),
        Some((key, value)) if key.trim() == "REPOSITORY" => vec![format!("REPOSITORY={}", words(value).join(" "))],
        Some(_) | None => Vec::new(),
    };
    let text = text.replace("\\\n", " ");
    let mut assignments = text.lines().flat_map(assignments).rev();
    assignments.find_map(|assignment| assignment.strip_prefix("REPOSITORY=").map(str::to_owned))
}

/// Splits a value at white space, and removes its quotes and backslashes.
fn words(value: &str) -> Vec<String> {
    let mut words = vec![String::new()];
    let mut quote = None;
    let mut characters = value.chars();
    while let Some(character) = characters.next() {
        let last = words.len() - 1;
        match (character, quote) {
            ('\\', _) => words[last].extend(characters.next()),
            ('"' | '\'', None) => quote = Some(character),
            _ if quote == Some(character) => quote = None,
            (' ' | '\t', None) => words.push(String::new()),
            _ => words[last].push(character),
        }
    }
    words.retain(|word| !word.is_empty());
    words
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backup::nightly::{PRUNE_OPTIONS, SOURCE};

    #[test]
    fn drop_in_keeps_special_characters_in_one_value() {
        let repository = r#"offsite/backups/a "5%" $HOME 'x' \ ExecStart=b"#;
        let text = drop_in_text(&Address::parse(repository).unwrap()).unwrap();
        assert!(
            text.ends_with("Environment=\"REPOSITORY=offsite/backups/a \\\"5%%\\\" $HOME 'x' \\\\ ExecStart=b\"\n")
        );
        assert_eq!(last_repository(&text).as_deref(), Some(repository));
    }

    #[test]
    fn repository_is_found_as_operators_write_it() {
        for (text, expected) in [
            (
                "[Service]\nEnvironment=REPOSITORY=/mnt/a\nReadWritePaths=/mnt/a\n",
                Some("/mnt/a"),
            ),
            (
                "Environment=REPOSITORY=/mnt/a\nEnvironment = A=b \\\n 'REPOSITORY=/mnt/b c'",
                Some("/mnt/b c"),
            ),
            ("RUST_LOG=info\nREPOSITORY=\"/mnt/a\"\n", Some("/mnt/a")),
            (
                "#Environment=REPOSITORY=/mnt/a\nEnvironment=OTHER_REPOSITORY=/mnt/b",
                None,
            ),
        ] {
            assert_eq!(last_repository(text).as_deref(), expected, "{text}");
        }
    }

    #[test]
    fn unit_has_the_source_and_the_retention_that_the_setup_assumes() {
        let unit = include_str!("../../../../../deploy/trellis-snapshot.service");
        assert!(unit.contains(&format!("backup create {SOURCE} ")) && unit.contains(PRUNE_OPTIONS));
        assert_eq!(last_repository(unit).as_deref(), Some("offsite/trellis-backup"));
    }
}
