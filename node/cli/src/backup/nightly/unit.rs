//! The systemd units of a node's nightly backups, and the repositories that they are configured with.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use trellis_mirror::backup::Address;

use crate::backup::keys::unused_name;
use crate::backup::local::FILES;
use crate::joining::service::{self, resolve, run};
use crate::terminal::admin::SYSTEM_CONFIG;
use crate::terminal::output::{note, quoted};

const UNITS: &str = "/etc/systemd/system";
const STEM: &str = "trellis-snapshot";
/// The services' `EnvironmentFile=`, which takes precedence over all drop-ins.
const ENVIRONMENT_FILE: &str = "/etc/default/trellis";
/// The first line of the drop-in that the setup writes.
pub(super) const DROP_IN_HEADER: &str = "# Written by `trellis backup init --nightly`.\n";

/// A service and its timer. systemd runs a service only once at a time, so each destination has its own lock.
#[derive(Clone, PartialEq, Eq)]
pub(super) enum Unit {
    /// `deploy/trellis-snapshot.service`, for the node's first destination.
    First,
    /// An instance of `deploy/trellis-snapshot@.service`, which has the name of its record.
    Instance(String),
}

/// Whether systemd runs the node. Fails if it does, but this process cannot change its units.
pub(super) fn is_managed() -> Result<bool, String> {
    let is_managed = FILES.config.as_deref() == Some(Path::new(SYSTEM_CONFIG)) && service::is_installed();
    if is_managed && !service::is_available() {
        return Err(format!("only root can change {STEM}.timer; run the command with sudo"));
    }
    Ok(is_managed)
}

impl Unit {
    /// The unit that backs up to a repository, whose path must have no symbolic links.
    pub(super) fn find(address: &Address) -> Result<Option<Unit>, String> {
        let instance = |entry: fs::DirEntry| {
            let name = entry.file_name().into_string().ok()?;
            let name = name.strip_prefix(STEM)?.strip_prefix('@')?.strip_suffix(".service.d")?;
            (!name.is_empty()).then(|| Unit::Instance(name.to_owned()))
        };
        let instances = fs::read_dir(UNITS).into_iter().flatten().flatten().filter_map(instance);
        for unit in [Unit::First].into_iter().chain(instances) {
            if unit.repository()?.is_some_and(|repository| is_same(&repository, address)) {
                return Ok(Some(unit));
            }
        }
        Ok(None)
    }

    fn name(&self, kind: &str) -> String {
        match self {
            Unit::First => format!("{STEM}.{kind}"),
            Unit::Instance(name) => format!("{STEM}@{name}.{kind}"),
        }
    }

    pub(super) fn service(&self) -> String {
        self.name("service")
    }

    pub(super) fn timer(&self) -> String {
        self.name("timer")
    }

    /// The variable with the repository. An instance has its own, because [`ENVIRONMENT_FILE`] can set that of the first unit.
    pub(super) fn variable(&self) -> &'static str {
        match self {
            Unit::First => "REPOSITORY",
            Unit::Instance(_) => "DESTINATION",
        }
    }

    fn drop_ins(&self) -> PathBuf {
        Path::new(UNITS).join(self.name("service.d"))
    }

    /// The path of the drop-in that the setup writes.
    pub(super) fn drop_in(&self) -> PathBuf {
        self.drop_ins().join("repository.conf")
    }

    /// Fails unless the file of the timer is installed.
    pub(super) fn check_installed(&self) -> Result<(), String> {
        let file = match self {
            Unit::First => self.timer(),
            Unit::Instance(_) => format!("{STEM}@.timer"),
        };
        let missing = |_| format!("{file} is not installed; see docs/deploy/install.md");
        run("systemctl", &["cat", &file]).map(drop).map_err(missing)
    }

    /// The state of the timer, such as `enabled` or `disabled`. `systemctl` prints it whatever its exit code is.
    pub(super) fn state(&self) -> String {
        let mut command = Command::new("systemctl");
        let output = command.args(["is-enabled", &self.timer()]).stdin(Stdio::null()).output();
        String::from_utf8_lossy(&output.map(|output| output.stdout).unwrap_or_default()).trim().to_owned()
    }

    /// The repository that the operator has given the service. The unit's default counts only if the timer is enabled.
    pub(super) fn repository(&self) -> Result<Option<String>, String> {
        let mut texts = Vec::new();
        if self.state() == "enabled" {
            texts.push(run("systemctl", &["cat", &self.service()])?);
        }
        let mut paths = self.drop_in_files();
        paths.push(ENVIRONMENT_FILE.into());
        for path in paths {
            texts.push(String::from_utf8_lossy(&fs::read(&path).unwrap_or_default()).into_owned());
        }
        Ok(texts.iter().rev().find_map(|text| last_value(text, self.variable())))
    }

    /// The drop-ins, in the order in which systemd reads them.
    fn drop_in_files(&self) -> Vec<PathBuf> {
        let entries = fs::read_dir(self.drop_ins()).into_iter().flatten().flatten();
        let mut paths: Vec<PathBuf> = entries.map(|entry| entry.path()).collect();
        paths.retain(|path| path.extension().is_some_and(|extension| extension == "conf"));
        paths.sort();
        paths
    }

    /// Disables the timer, and interrupts any run. The next destination can get this unit, and must not inherit its options,
    /// so the setup's drop-in is removed, and the operator's are renamed.
    pub(super) fn stop(&self) -> Result<(), String> {
        run("systemctl", &["disable", "--now", &self.timer()])?;
        run("systemctl", &["stop", &self.service()])?;
        for path in self.drop_in_files() {
            let failure = |error| format!("cannot remove {}: {error}", quoted(&path));
            if fs::read_to_string(&path).is_ok_and(|text| text.starts_with(DROP_IN_HEADER)) {
                fs::remove_file(&path).map_err(failure)?;
                continue;
            }
            let is_taken = |extension: &str| path.with_extension(extension).symlink_metadata().is_ok();
            let renamed = path.with_extension(unused_name("stopped", is_taken));
            fs::rename(&path, &renamed).map_err(failure)?;
            note(format!("The options of this backup are kept in {}, which systemd ignores.", quoted(&renamed)));
        }
        run("systemctl", &["daemon-reload"]).map(drop)
    }
}

fn is_same(configured: &str, address: &Address) -> bool {
    match Address::parse(configured) {
        Ok(Address::Directory(path)) => Address::Directory(resolve(&Path::new("/").join(path))) == *address,
        parsed => parsed.as_ref() == Ok(address),
    }
}

/// The last value of a variable in a unit file or in a file of variables.
pub(super) fn last_value(text: &str, variable: &str) -> Option<String> {
    let prefix = format!("{variable}=");
    let assignments = |line: &str| match line.split_once('=') {
        Some((key, value)) if key.trim() == "Environment" => words(&value.replace("%%", "%")),
        Some((key, value)) if key.trim() == variable => vec![format!("{prefix}{}", words(value).join(" "))],
        Some(_) | None => Vec::new(),
    };
    let text = text.replace("\\\n", " ");
    let mut assignments = text.lines().flat_map(assignments).rev();
    assignments.find_map(|assignment| assignment.strip_prefix(&prefix).map(str::to_owned))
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
    use crate::backup::nightly::{PRUNE_OPTIONS, RECORD, SOURCE};

    const FIRST: &str = include_str!("../../../../../deploy/trellis-snapshot.service");

    #[test]
    fn repository_is_found_as_operators_write_it() {
        for (text, expected) in [
            ("[Service]\nEnvironment=REPOSITORY=/mnt/a\nReadWritePaths=/mnt/a\n", Some("/mnt/a")),
            ("Environment=REPOSITORY=/mnt/a\nEnvironment = A=b \\\n 'REPOSITORY=/mnt/b c'", Some("/mnt/b c")),
            ("RUST_LOG=info\nREPOSITORY=\"/mnt/a\"\n", Some("/mnt/a")),
            ("#Environment=REPOSITORY=/mnt/a\nEnvironment=OTHER_REPOSITORY=/mnt/b", None),
        ] {
            assert_eq!(last_value(text, "REPOSITORY").as_deref(), expected, "{text}");
        }
    }

    #[test]
    fn unit_has_the_source_the_record_and_the_retention_that_the_setup_assumes() {
        assert!(FIRST.contains(&format!("backup create {SOURCE} ")) && FIRST.contains(PRUNE_OPTIONS));
        assert!(FIRST.contains(&format!("--record {RECORD} ")));
        assert_eq!(last_value(FIRST, "REPOSITORY").as_deref(), Some("offsite/trellis-backup"));
    }

    #[test]
    fn template_differs_from_the_first_unit_only_in_its_repository_and_record() {
        let settings = |unit: &str| {
            let lines = unit.lines().filter(|line| !line.starts_with('#') && !line.starts_with("Description="));
            lines.collect::<Vec<_>>().join("\n")
        };
        let expected = settings(FIRST)
            .replace("REPOSITORY=offsite/trellis-backup ", "")
            .replace("REPOSITORY", Unit::Instance(String::new()).variable())
            .replace("--record snapshots", "--record %i");
        assert_eq!(settings(include_str!("../../../../../deploy/trellis-snapshot@.service")), expected);
    }
}
