//! Prepares and starts the systemd service that runs a node, if that service is installed.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::LazyLock;
use std::time::Duration;

use rustix::fs::{Access, access};
use rustix::process::geteuid;
use trellis_admin::Client;
use trellis_cluster::folder::{NodeDirectoryError, read_name};
use trellis_config::membership::joining::Installation;
use trellis_env::secret_file::{self, io_error};

use super::{POLL_INTERVAL, SYSTEM_DATA, drop_in};
use crate::CliResult;
use crate::terminal::admin::SYSTEM_CONFIG;
use crate::terminal::output::{note, print_line, quoted};

/// The installed name of `deploy/trellis.service`.
const SERVICE: &str = "trellis.service";
/// Where a manual installation and the package put the service.
const UNIT_DIRS: [&str; 2] = ["/etc/systemd/system", "/usr/lib/systemd/system"];
const DROP_IN: &str = "/etc/systemd/system/trellis.service.d/trellis-data.conf";
/// A directory that exists only if the machine was booted with systemd.
const SYSTEMD: &str = "/run/systemd/system";
/// How long the node may take to open its admin socket.
const START_TIMEOUT: Duration = Duration::from_secs(60);

pub(crate) fn is_installed() -> bool {
    static IS_INSTALLED: LazyLock<bool> = LazyLock::new(|| {
        // Users other than root can query systemd only through D-Bus, which a minimal system does not have.
        let is_found_as_file =
            !geteuid().is_root() && UNIT_DIRS.iter().any(|dir| Path::new(dir).join(SERVICE).exists());
        Path::new(SYSTEMD).exists() && (is_found_as_file || run("systemctl", &["cat", SERVICE]).is_ok())
    });
    *IS_INSTALLED
}

/// Whether this process can set up the service.
pub(crate) fn is_available() -> bool {
    geteuid().is_root() && is_installed()
}

/// The prefix of the commands that are printed. Other machines are assumed to be installed like this one.
pub(super) fn sudo() -> &'static str {
    if is_available() { "sudo " } else { "" }
}

/// Resolves the symbolic links in an absolute path that need not exist, because the sandbox may hide them.
pub(crate) fn resolve(path: &Path) -> PathBuf {
    let resolved = path.ancestors().find_map(|existing| {
        let mut resolved = existing.canonicalize().ok()?;
        resolved.extend(path.strip_prefix(existing).ok()?);
        Some(resolved)
    });
    resolved.unwrap_or_else(|| path.to_owned())
}

/// Creates the data directory for the service's user, and allows it in the sandbox. All checks precede the first change.
pub(super) fn prepare(installation: &Installation) -> CliResult {
    if installation.config.exists() {
        return Err(format!(
            "{SYSTEM_CONFIG} already exists and was not overwritten: start its node with `sudo systemctl start trellis`. \
             To give the service a new node, stop it and rename /etc/trellis, which contains the old node's secret. To \
             run a second node, add --foreground and --data"
        )
        .into());
    }
    installation.check()?;
    let data_dir = installation.data.as_path();
    let unusable = |reason: String| {
        format!(
            "the service `trellis` cannot use {}: {reason}. To run the node without the service, add --foreground",
            quoted(data_dir)
        )
    };
    let [mounted, fstab] = drop_in::mount_tables();
    let text = drop_in::text(data_dir, &mounted, &fstab).map_err(unusable)?;
    let user = User::of_unit(SERVICE).map_err(unusable)?;
    user.check_parents(data_dir).map_err(unusable)?;
    match read_name(data_dir) {
        // Only an unused directory changes its owner, so a mistyped path cannot affect other files. The node's files
        // and secrets then inherit that owner.
        Err(NodeDirectoryError::NotInitialised(_)) => user.create_dir(data_dir).map_err(|error| {
            unusable(format!(
                "cannot create it for user {}: {error}. Choose a writable Linux file system, such as ext4",
                user.id
            ))
        })?,
        Err(error) => return Err(error.into()),
        Ok(_) if fs::metadata(data_dir)?.uid() == user.id => {}
        Ok(_) => {
            let reason = "it contains a node that belongs to another user. See \"Move a node to the service\" in \
                          docs/deploy/install.md";
            return Err(unusable(reason.to_owned()).into());
        }
    }
    if drop_in::is_temporary(data_dir) {
        note(format!(
            "warning: the system may delete the files in {} at any time; use this node only for tests",
            quoted(data_dir)
        ));
    }
    create_parents(&installation.config).map_err(io_error(&installation.config))?;
    let file = Path::new(DROP_IN);
    // The default directory needs no drop-in, but that of an earlier attempt must not stay in effect.
    if data_dir != Path::new(SYSTEM_DATA) || file.exists() {
        create_parents(file).map_err(io_error(file))?;
        secret_file::write_public(file, &text)?;
        run("systemctl", &["daemon-reload"])?;
        print_line(format!(
            "Wrote {DROP_IN}, so that the service can use {}. Make sure that its disk is mounted at boot.",
            quoted(data_dir)
        ));
    }
    Ok(())
}

/// Enables and starts the service, and connects to its node.
pub(super) async fn start(installation: &Installation) -> Result<Client, String> {
    run("systemctl", &["enable", "--now", SERVICE])?;
    let mut waited = Duration::ZERO;
    loop {
        match Client::connect(&installation.data).await {
            Ok(client) => return Ok(client),
            Err(error) if waited >= START_TIMEOUT => {
                return Err(format!("{error}. Check the service's log with `sudo journalctl -u {SERVICE}`"));
            }
            Err(_) => {}
        }
        tokio::time::sleep(POLL_INTERVAL).await;
        waited += POLL_INTERVAL;
    }
}

/// The user that runs a service, or that owns a file.
#[derive(Clone, Copy)]
pub(crate) struct User {
    pub(crate) id: u32,
    pub(crate) group: u32,
}

impl User {
    pub(crate) fn owner_of(file: &fs::Metadata) -> Self {
        User { id: file.uid(), group: file.gid() }
    }

    pub(crate) fn of_unit(unit: &str) -> Result<Self, String> {
        match run("systemctl", &["show", "--property=User", "--value", unit])?.as_str() {
            // A custom unit runs as root, and may or may not switch to the usual user.
            "" => Ok(Self::named("trellis").unwrap_or(User { id: 0, group: 0 })),
            name => Self::named(name).ok_or_else(|| {
                format!("its user {name} does not exist. Create it as docs/deploy/install.md describes")
            }),
        }
    }

    fn named(name: &str) -> Option<Self> {
        let number = |option: &str| run("id", &[option, name]).ok()?.parse::<u32>().ok();
        Some(User { id: number("-u")?, group: number("-g")? })
    }

    /// Runs test(1) as this user, so that groups and ACLs apply. It fails if that is impossible.
    fn passes_test(&self, option: &str, path: &Path) -> bool {
        let user = format!("--reuid={}", self.id);
        let group = format!("--regid={}", self.group);
        let path = path.to_string_lossy();
        run("setpriv", &[&user, &group, "--init-groups", "test", option, &path]).is_ok()
    }

    /// Whether the user can create files in a directory; `None` if this process cannot find that out.
    pub(crate) fn can_write(&self, dir: &Path) -> Option<bool> {
        self.has_access(dir, Access::WRITE_OK, "-w")
    }

    /// Whether the user can read a file; `None` if this process cannot find that out.
    pub(crate) fn can_read(&self, file: &Path) -> Option<bool> {
        self.has_access(file, Access::READ_OK, "-r")
    }

    fn has_access(&self, path: &Path, kind: Access, option: &str) -> Option<bool> {
        if geteuid().as_raw() == self.id {
            return Some(access(path, kind).is_ok());
        }
        let can_test = self.passes_test("-x", Path::new("/"));
        can_test.then(|| self.passes_test(option, path))
    }

    /// Fails if the user cannot enter a parent of `dir`.
    pub(crate) fn check_parents(&self, dir: &Path) -> Result<(), String> {
        let can_enter = |dir: &Path| self.passes_test("-x", dir);
        let parents = dir.ancestors().skip(1).filter(|parent| parent.is_dir());
        match parents.take_while(|parent| !can_enter(parent)).last() {
            // If the check fails even for the root directory, `setpriv` is unavailable.
            Some(closed) if closed != Path::new("/") => Err(format!(
                "its user {} cannot enter {1}. Allow that, for example with `sudo chmod o+x {1}`",
                self.id,
                quoted(closed)
            )),
            Some(_) | None => Ok(()),
        }
    }

    fn create_dir(&self, dir: &Path) -> io::Result<()> {
        create_parents(dir)?;
        fs::create_dir_all(dir)?;
        chown(dir, Some(self.id), Some(self.group))?;
        fs::set_permissions(dir, Permissions::from_mode(0o700))?;
        sync_parent(dir)
    }
}

/// Creates the missing parents of a path so that the service can enter them, whatever the umask is.
pub(crate) fn create_parents(path: &Path) -> io::Result<()> {
    let Some(parent) = path.parent().filter(|parent| !parent.exists()) else {
        return Ok(());
    };
    create_parents(parent)?;
    fs::create_dir(parent)?;
    fs::set_permissions(parent, Permissions::from_mode(0o755))?;
    sync_parent(parent)
}

/// Makes a new directory survive a power failure.
fn sync_parent(dir: &Path) -> io::Result<()> {
    fs::File::open(dir.join(".."))?.sync_all()
}

/// Runs a command, and returns its output without surrounding white space.
pub(crate) fn run(command: &str, arguments: &[&str]) -> Result<String, String> {
    let failure = |reason: &str| format!("`{command} {}` failed: {}", arguments.join(" "), reason.trim());
    let output = Command::new(command).args(arguments).stdin(Stdio::null()).output();
    let output = output.map_err(|error| failure(&error.to_string()))?;
    if output.status.success() {
        Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
    } else {
        Err(failure(&String::from_utf8_lossy(&output.stderr)))
    }
}
