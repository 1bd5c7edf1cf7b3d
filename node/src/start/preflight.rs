//! Checks whether a node can start, without changing anything. `trellis server` runs these checks first, and `trellis
//! config check` reports their result.

use std::path::{Path, PathBuf};

use rustix::fs::{Access, access, stat};
use rustix::io::Errno;
use trellis_cluster::events::EventsError;
use trellis_cluster::first_layout::{FirstLayoutState, first_layout_state};
use trellis_cluster::folder::disk_size::{excess, total_bytes};
use trellis_cluster::folder::{FolderError, NodeName, check_rows, read_name, rows_of};
use trellis_config::variables::Variables;
use trellis_config::{Config, kept_layout, partitions, web};
use trellis_link::ClusterSecret;
use trellis_s3api::front::WallTime;
use trellis_s3api::tls::Certificates;
use trellis_spec::layout::Layout;
use trellis_storage::{CheckCoverage, OpenError, check_block_dirs, check_data_dir_format};
use trellis_store::NewKey;

use super::first_start::FirstStart;
use super::secret_check::check_fingerprint;
use super::server::ServerError;
use crate::node::{StartError, check};

#[doc(hidden)]
pub use self::{PreflightReport as Fit, check_for_corruption as look_into_rows, run as look};

/// The maximum amount of row data that is read to check for corruption.
const ROWS_READ_MAX_BYTES: u64 = 1 << 30;

/// The validated inputs of a node. Only a concurrent change can invalidate the checks.
#[derive(Debug)]
pub struct PreflightReport {
    /// The secret that all nodes of the cluster share.
    pub cluster_secret: ClusterSecret,
    /// The access key to create at the first start, if one is configured.
    pub first_key: Option<NewKey>,
    /// The initial layout.
    pub layout: Layout,
    /// The identity of the node.
    pub name: NodeName,
    /// How the initial layout relates to the one with which the node first started.
    pub beginning: FirstLayoutState,
    /// The TLS certificates of the client listeners.
    pub certificates: Option<Certificates>,
    /// Settings that work, but are probably unintended.
    pub warnings: Vec<String>,
}

/// Checks whether the node that `config`, read from `path`, describes can start at the time `wall_us`.
pub fn run(wall_us: u64, config: &Config, path: &Path) -> Result<PreflightReport, ServerError> {
    let cluster_secret = config.cluster_secret(path)?;
    let first_key = FirstStart::of(config, path)?.key;
    let first = &config.initial_layout;
    let layout = first.layout().map_err(|bad| bad.into_error(path))?;
    let data = &config.data_folder;
    let name = read_name(data).map_err(StartError::from)?;
    check_data_dir_format(data).map_err(StartError::from)?;
    check_access(data, Access::READ_OK | Access::WRITE_OK).map_err(failed(data))?;
    check(wall_us, &name, &layout)?;
    check_fingerprint(data, &cluster_secret).map_err(StartError::from)?;
    let beginning = first_layout_state(data, &layout.hash()).map_err(|error| {
        if let FolderError::OtherLayout { folder, .. } = error {
            let differences = kept_layout::differences(&folder, first);
            FolderError::OtherLayout { folder, differences }
        } else {
            error
        }
    });
    let beginning = beginning.map_err(StartError::from)?;
    let mut warnings = warnings(config, name, beginning);
    // Later the number cannot be corrected, and `trellis status` reports it for the current layout.
    warnings.extend(partitions::warning(&layout).filter(|_| beginning != FirstLayoutState::Same));
    if let Err(bad) = first.check_capacities()
        && beginning != FirstLayoutState::Same
    {
        let error = bad.into_error(path);
        // Only warn a joining node: a cluster that was created with such capacities, as relative weights, rejects nodes
        // whose initial layout differs.
        match first.nodes.iter().any(|node| node.id == name) {
            true => return Err(error.into()),
            false => warnings.push(format!(
                "{error}. Keep this value only if the cluster was created with it"
            )),
        }
    }
    check_rows(data).map_err(StartError::from)?;
    let folders = &config.block_folder;
    check_block_dirs(data, name.disk, folders).map_err(|error| StartError::from(OpenError::from(error)))?;
    for path in folders.iter().map(|folder| &folder.path).filter(|path| path.exists()) {
        match check_access(path, Access::WRITE_OK) {
            Err(Errno::ROFS) => warnings.push(format!(
                "the block directory {} is mounted read-only: its blocks remain readable, and new data is written to \
                 the other disks",
                path.display()
            )),
            allowed => allowed.map_err(failed(path))?,
        }
        check_access(path, Access::READ_OK).map_err(failed(path))?;
    }
    for webhook in &config.webhook {
        webhook.open().map_err(|bad| StartError::from(EventsError::from(bad)))?;
    }
    let certificates = web::load(&config.certificate)?;
    let now = WallTime::from_seconds((wall_us / 1_000_000).cast_signed());
    warnings.extend(certificates.iter().flat_map(|certificates| certificates.warnings(now)));
    Ok(PreflightReport {
        certificates,
        warnings,
        cluster_secret,
        first_key,
        layout,
        name,
        beginning,
    })
}

/// Checks the row store of a stopped node for corruption, and returns a warning if it read only a part. A starting node
/// does not need this check, because it reads the rows itself.
pub fn check_for_corruption(config: &Config) -> Result<Option<String>, ServerError> {
    let looked = trellis_storage::check_row_store(&rows_of(&config.data_folder), ROWS_READ_MAX_BYTES);
    match looked.map_err(StartError::from)? {
        CheckCoverage::Complete => Ok(None),
        CheckCoverage::Partial => Ok(Some(
            "the node did not shut down cleanly, so it may read all rows when it starts; this check read only the \
             first GiB and found no corruption"
                .to_owned(),
        )),
    }
}

fn check_access(folder: &Path, wanted: Access) -> Result<(), Errno> {
    access(folder, wanted | Access::EXEC_OK)
}

fn failed(folder: &Path) -> impl FnOnce(Errno) -> StartError {
    let folder = folder.to_owned();
    move |error| {
        let error = error.into();
        StartError::from(OpenError::Io { folder, error })
    }
}

fn warnings(config: &Config, name: NodeName, beginning: FirstLayoutState) -> Vec<String> {
    let mut warnings = Variables::of_process().warnings();
    for folder in &config.block_folder {
        let total = total_bytes([folder.path.as_path()]);
        let what = format!("the capacity of the block directory {}", folder.path.display());
        warnings.extend(total.and_then(|total| excess(&what, folder.capacity.0, total)));
    }
    let me = config.initial_layout.nodes.iter().find(|node| node.id == name);
    // After the first start, the cluster's current layout determines the capacity.
    if let Some(me) = me.filter(|_| beginning != FirstLayoutState::Same) {
        let total = total_bytes(config.disks());
        let what = "capacity_bytes of this node in [initial_layout]";
        warnings.extend(total.and_then(|total| excess(what, me.capacity_bytes, total)));
    }
    warnings.extend(ownership_warning(config));
    warnings
}

/// When running as root, warns about a file whose owner differs from that of the data directory, because the node's
/// user may be unable to read it.
fn ownership_warning(config: &Config) -> Option<String> {
    let data = &config.data_folder;
    let owner = stat(data).ok()?.st_uid;
    let user = rustix::process::geteuid();
    if !user.is_root() || owner == user.as_raw() {
        return None;
    }
    let secrets = [&config.cluster_secret_file, &config.first_access_key_file];
    let secrets = secrets.into_iter().flatten().cloned();
    let below = |folder: PathBuf| {
        let entries = std::fs::read_dir(folder).into_iter().flatten().flatten();
        entries.map(|entry| entry.path())
    };
    let files = secrets.chain(below(data.clone())).chain(below(data.join("rows")));
    let mut foreign = files.filter(|file| stat(file).is_ok_and(|found| found.st_uid != owner));
    let file = foreign.next()?;
    let (file, data) = (file.display(), data.display());
    Some(format!(
        "{file} and {data} have different owners, so a node that runs as the owner of the directory cannot use the \
         file. Run `chown --reference={data} {file}`"
    ))
}
