//! Writes the files of a node to a container's volume, unless they exist.

use std::ffi::OsString;
use std::fs::{self, File, TryLockError};
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use trellis_cluster::folder::has_run;
use trellis_config::SECRET_VARIABLE;
use trellis_config::membership::joining::{CREDENTIALS_FILE, Invitation};
use trellis_config::variables::{ADDRESS, DATA_DIR, JOIN, Variables, WITNESS, ZONE, invalid};
use trellis_env::advice::advice;
use trellis_env::ownership::create_dirs;

use super::{Failure, entries, parse};
use crate::CliResult;
use crate::joining::{Join, Up};
use crate::terminal::admin::{CONFIG_VARIABLE, path_variable};
use crate::terminal::output::Messages;
use crate::terminal::zone;

const DEFAULT_DATA: &str = "/var/lib/trellis/data";
const DEFAULT_ZONE: &str = "home";
const SECRET_FILE: &str = "cluster.secret";
const LOCK_RETRY_DELAY: Duration = Duration::from_millis(100);

/// The paths of the container's node.
pub(super) struct Volume {
    pub(super) config: PathBuf,
    /// The directory of the configuration and of the generated secrets.
    pub(super) directory: PathBuf,
    pub(super) data: PathBuf,
}

impl Volume {
    /// Returns `None` if `TRELLIS_CONFIG` is empty, which means that variables provide the whole configuration.
    pub(super) fn from_variables(variables: &Variables) -> Result<Option<Volume>, Failure> {
        let Some(config) = path_variable(CONFIG_VARIABLE) else {
            return Ok(None);
        };
        let mut directory = std::path::absolute(&config)?;
        directory.pop();
        let data = std::path::absolute(variables.text(DATA_DIR)?.unwrap_or(DEFAULT_DATA))?;
        Ok(Some(Volume { config, directory, data }))
    }

    /// Whether an earlier start has set up a node. A bucket of MinIO can have the name of the row store.
    pub(super) fn has_node(&self) -> bool {
        self.config.exists() || (has_run(&self.data) && self.data.join("node.key").exists())
    }

    /// Creates or joins a cluster if there is no configuration. It can be cancelled, and repeated after a crash, because
    /// the configuration is written last.
    pub(super) async fn prepare(&self, variables: &Variables, messages: &mut Messages) -> CliResult {
        let directory = self.directory.display();
        let data = self.data.display();
        // Recreating the container could keep the data and discard the secret, because the image's volume is anonymous.
        let is_secret_at_risk =
            !variables.is_set(SECRET_VARIABLE) && mount_point(&self.data) != mount_point(&self.directory);
        if self.config.exists() {
            if is_secret_at_risk && self.directory.join(SECRET_FILE).exists() {
                messages.warnings.push(format!(
                    "{directory}/{SECRET_FILE} is on another volume than the data in {data}, which is unusable without \
                     it. Back up {directory}, and make sure that it is a named volume or a bind mount"
                ));
            }
            return Ok(());
        }
        if is_secret_at_risk && !has_run(&self.data) {
            return Err(format!(
                "the cluster secret would be stored in {directory}, on another volume than the data in {data}, and would \
                 be lost if the container were recreated with only its data. Either mount a single volume at \
                 /var/lib/trellis and remove {DATA_DIR}, or set {SECRET_VARIABLE}: to the secret of the cluster to join \
                 or, for a new cluster, to the output of `openssl rand -hex 32`"
            )
            .into());
        }
        let unusable = |error: io::Error| format!("cannot use {directory}: {error}{}", advice(&error));
        let _lock = self.lock().await.map_err(unusable)?;
        // Another container has set up the node meanwhile. The lock of the data directory lets only one of them run it.
        if self.config.exists() {
            return Ok(());
        }
        let mut options = self.options(variables)?;
        // If the data has survived, `up` only writes its configuration again. An invitation never replaces data.
        if !has_run(&self.data) {
            options.extend(joins_as_witness(variables)?.then(|| "--witness".into()));
            self.set_aside_unused_secrets(messages).map_err(unusable)?;
            if variables.is_set(JOIN) {
                options.push("--yes".into());
                parse::<Join>(&options)?.write_files(messages).await?;
                messages.results.push(format!("joined the cluster with the invitation in {JOIN}"));
                return Ok(());
            }
        }
        // The cluster is provisional because a volume whose disk is not mounted is empty too.
        options.extend(["--machines=1", "--provisional"].map(OsString::from));
        let (_, key) = parse::<Up>(&options)?.write_files(messages)?;
        let config = self.config.display();
        messages.results.push(format!("wrote {config}; the first access key is {key}"));
        Ok(())
    }

    /// Waits until no other container is setting up this volume. Closing the file releases the lock.
    async fn lock(&self) -> io::Result<File> {
        create_dirs(&self.directory)?;
        let directory = File::open(&self.directory)?;
        loop {
            match directory.try_lock() {
                Ok(()) => return Ok(directory),
                Err(TryLockError::WouldBlock) => tokio::time::sleep(LOCK_RETRY_DELAY).await,
                Err(TryLockError::Error(error)) => return Err(error),
            }
        }
    }

    /// Renames the secrets that an interrupted first start has left, and never overwrites a file.
    fn set_aside_unused_secrets(&self, messages: &mut Messages) -> io::Result<()> {
        // The secrets may belong to another configuration. The setup then fails, and explains why.
        let is_config = |file: &PathBuf| file.extension().is_some_and(|extension| extension == "toml");
        if entries(&self.directory).iter().any(is_config) {
            return Ok(());
        }
        let files = [SECRET_FILE, CREDENTIALS_FILE].map(|name| self.directory.join(name));
        for file in files.iter().filter(|file| file.exists()) {
            let mut unused = file.with_added_extension("unused");
            let mut count = 1;
            while unused.exists() {
                count += 1;
                unused.set_extension(format!("unused-{count}"));
            }
            fs::rename(file, &unused)?;
            let file = file.display();
            let unused = unused.display();
            messages.warnings.push(format!("renamed {file} to {unused}, because the volume contains no node"));
        }
        Ok(())
    }

    /// The options that `up` and `join` share.
    fn options(&self, variables: &Variables) -> Result<Vec<OsString>, Failure> {
        let in_command = variables.value(JOIN)?.and_then(|text| Invitation::zone_in(&text));
        let in_command = in_command.filter(|name| name != zone::PLACEHOLDER);
        let zone = variables.text(ZONE)?.or(in_command.as_deref()).unwrap_or(DEFAULT_ZONE);
        let zone = zone::parse(zone).map_err(|problem| invalid(ZONE, problem))?;
        let mut options: Vec<OsString> = vec![
            "--foreground".into(),
            format!("--zone={zone}").into(),
            "--config".into(),
            self.config.clone().into(),
            "--data".into(),
            self.data.clone().into(),
        ];
        options.extend(variables.text(ADDRESS)?.map(|address| OsString::from(format!("--address={address}"))));
        // A published port cannot reach the container's loopback interface.
        for (section, port) in [("s3", 3900), ("admin", 3904)] {
            if !variables.is_set(&format!("TRELLIS_{}_LISTEN", section.to_ascii_uppercase())) {
                options.push(format!("--{section}=0.0.0.0:{port}").into());
            }
        }
        Ok(options)
    }
}

/// The mount point that contains a path, which need not exist yet. Device numbers cannot tell volumes apart, because
/// these are usually directories of one file system.
fn mount_point(path: &Path) -> Option<PathBuf> {
    let path = path.ancestors().find_map(|path| path.canonicalize().ok())?;
    let table = fs::read("/proc/self/mounts").ok()?;
    let table = String::from_utf8_lossy(&table);
    let points = table.lines().filter_map(|line| line.split(' ').nth(1));
    let points = points.map(|point| PathBuf::from(point.replace("\\040", " ")));
    points.filter(|point| path.starts_with(point)).max()
}

fn joins_as_witness(variables: &Variables) -> Result<bool, Failure> {
    match variables.text(WITNESS)?.map(str::to_ascii_lowercase).as_deref() {
        None | Some("false" | "0" | "no" | "off") => Ok(false),
        Some("true" | "1" | "yes" | "on") if variables.is_set(JOIN) => Ok(true),
        Some("true" | "1" | "yes" | "on") => {
            Err(invalid(WITNESS, format!("a witness cannot create a cluster; set {JOIN} to an invitation")).into())
        }
        Some(_) => Err(invalid(WITNESS, "expected true or false").into()),
    }
}
