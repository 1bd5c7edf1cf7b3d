//! The line for a crontab that does what `deploy/trellis-snapshot.service` does.

use std::path::Path;

use trellis_mirror::backup::Address;

use super::{PRUNE_OPTIONS, SOURCE};
use crate::backup::local::FILES;
use crate::backup::private_file;
use crate::joining::service::User;
use crate::mirror::Failure;
use crate::terminal::admin::{CONFIG_VARIABLE, DATA_VARIABLE};

/// The entry point of the container image, which is next to its binary. The image has no cron.
const ENTRY_POINT: &str = "start-trellis";

/// Creates the lock file of the backup `record`, adds an instruction to `steps`, and returns the line.
pub(super) fn line(address: &Address, record: &str, user: User, steps: &mut Vec<String>) -> Result<String, Failure> {
    // The user may be unable to create files in this directory.
    let lock = FILES.directory.join(format!("backup-{record}.lock"));
    if lock.symlink_metadata().is_err() {
        private_file::create(&lock, "", user)?;
    }
    let lock = quoted(&lock);
    let binary = std::env::current_exe()?;
    let profiles = quoted(&FILES.profiles());
    let (instruction, setup, prefix) = if binary.with_file_name(ENTRY_POINT).exists() {
        let instruction = "the host's crontab, with the name of this container after each `docker exec`";
        (instruction, String::new(), "docker exec trellis ")
    } else {
        let node = match &FILES.config {
            Some(config) => format!("{CONFIG_VARIABLE}={}", quoted(config)),
            None => format!("{DATA_VARIABLE}={}", quoted(&FILES.directory)),
        };
        let setup = format!("export {node} AWS_CONFIG_FILE={profiles} AWS_SHARED_CREDENTIALS_FILE=/dev/null; ");
        ("the crontab of the user that runs the node", setup, "")
    };
    steps.push(format!(
        "No snapshot was taken, and nothing was scheduled. The line below adds a snapshot every night, and prunes old \
         ones. Add it to {instruction}:"
    ));
    let binary = quoted(&binary);
    let repository = quoted(Path::new(&address.to_string()));
    let arguments = format!("{repository} --key-file {}", quoted(&FILES.key_file()));
    // The lock skips a night if the previous run to this destination is still copying.
    let create = format!("flock -n {lock} {binary} backup create {SOURCE} {arguments} --record {record} --quiet");
    let prune = format!("{binary} backup prune {arguments} {PRUNE_OPTIONS}");
    Ok(format!("0 2 * * * {}", escape(&format!("{setup}{prefix}{create} && {prefix}{prune}"))))
}

/// Quotes a path with single quotes only, as [`escape`] requires.
fn quoted(path: &Path) -> String {
    trellis_config::credentials::shell_word(&path.to_string_lossy())
}

/// Escapes the percent signs, at which cron would end a command.
fn escape(command: &str) -> String {
    // A backslash is always within single quotes. The empty quotes keep it from escaping the backslash that is added.
    command.replace(r"\%", r"\''%").replace('%', r"\%")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percent_sign_is_escaped_even_after_a_backslash() {
        assert_eq!(escape(r"a% '5\%'"), r"a\% '5\''\%'");
    }
}
