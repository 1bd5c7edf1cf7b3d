//! Checks whether a node can start, without changing anything. `trellis server` runs these checks first, and `trellis
//! config check` reports their result.

use std::path::{Path, PathBuf};

use rustix::fs::{Access, access, stat};
use rustix::io::Errno;
use trellis_cluster::events::EventsError;
use trellis_cluster::first_layout::{FirstLayoutState, first_layout_state};
use trellis_cluster::folder::disk_size::{excess, total_bytes};
use trellis_cluster::folder::{NodeDirectoryError, NodeName, check_rows, read_name, rows_of};
use trellis_config::variables::Variables;
use trellis_config::{Config, credentials, partitions, stored_layout, web};
use trellis_link::ClusterSecret;
use trellis_s3api::front::WallTime;
use trellis_s3api::tls::Certificates;
use trellis_spec::layout::Layout;
use trellis_storage::disks::claim::is_system_dir;
use trellis_storage::{CheckCoverage, OpenError, check_block_dirs, check_data_dir_format};
use trellis_store::NewKey;

use crate::first_start::FirstStart;
use crate::node::{StartError, check};
use crate::secret_check::check_fingerprint;
use crate::server::ServerError;
use crate::{doubtful_variables, memory_limit};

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
    let variable_warnings = doubtful_variables::check(&Variables::from_environment(), &config.data_dir)?;
    let cluster_secret = config.cluster_secret(path)?;
    let first_key = FirstStart::of(config, path)?.key;
    let file_warnings = doubtful_variables::check_files(config, path, first_key.as_ref())?;
    let initial_layout = &config.initial_layout;
    let layout = initial_layout.layout().map_err(|error| error.into_error(path))?;
    let data_dir = &config.data_dir;
    let name = read_name(data_dir).map_err(StartError::from)?;
    check_data_dir_format(data_dir).map_err(StartError::from)?;
    check_access(data_dir, Access::READ_OK | Access::WRITE_OK).map_err(io_error(data_dir))?;
    check(wall_us, &name, &layout)?;
    check_fingerprint(data_dir, &cluster_secret).map_err(StartError::from)?;
    let layout_state = first_layout_state(data_dir, &layout.hash()).map_err(|error| {
        if let NodeDirectoryError::OtherLayout { directory, .. } = error {
            let differences = stored_layout::differences(&directory, initial_layout);
            NodeDirectoryError::OtherLayout { directory, differences }
        } else {
            error
        }
    });
    let layout_state = layout_state.map_err(StartError::from)?;
    let mut warnings = warnings(config, name, layout_state);
    warnings.extend(variable_warnings);
    warnings.extend(file_warnings);
    // The number of partitions can be corrected only before the first start. Later, `trellis status` reports it for the
    // current layout.
    warnings.extend(partitions::warning(&layout).filter(|_| layout_state != FirstLayoutState::Same));
    if let Err(error) = initial_layout.check_capacities()
        && layout_state != FirstLayoutState::Same
    {
        let error = error.into_error(path);
        // Implausible capacities are only a warning for a node that joins an existing cluster. That cluster may have
        // been created with such capacities as relative weights, and rejects nodes whose initial layout differs.
        if initial_layout.nodes.iter().any(|node| node.id == name) {
            return Err(error.into());
        } else {
            warnings.push(format!("{error}. Keep this value only if the cluster was created with it"))
        }
    }
    check_rows(data_dir).map_err(StartError::from)?;
    let block_dirs = &config.block_dirs;
    check_block_dirs(data_dir, name.disk, block_dirs).map_err(|error| StartError::from(OpenError::from(error)))?;
    for path in block_dirs.iter().map(|directory| &directory.path).filter(|path| path.exists()) {
        match check_access(path, Access::WRITE_OK) {
            Err(Errno::ROFS) => warnings.push(format!(
                "the block directory {} is mounted read-only: its blocks remain readable, and new data is written to \
                 the other disks",
                path.display()
            )),
            allowed => allowed.map_err(io_error(path))?,
        }
        check_access(path, Access::READ_OK).map_err(io_error(path))?;
    }
    for webhook in &config.webhook {
        webhook.open().map_err(|error| StartError::from(EventsError::from(error)))?;
    }
    let certificates = web::load(&config.certificate)?;
    let now = WallTime::from_seconds((wall_us / 1_000_000).cast_signed());
    if let Some(certificates) = &certificates {
        warnings.extend(certificates.warnings(now));
        warnings.extend(config.website.tls_warning(certificates));
    }
    Ok(PreflightReport { certificates, warnings, cluster_secret, first_key, layout, name, beginning: layout_state })
}

/// Checks the row store of a stopped node for corruption, and returns a warning if it read only a part. A starting node
/// does not need this check, because it reads the rows itself.
pub fn check_for_corruption(config: &Config) -> Result<Option<String>, ServerError> {
    let coverage = trellis_storage::check_row_store(&rows_of(&config.data_dir), ROWS_READ_MAX_BYTES);
    match coverage.map_err(StartError::from)? {
        CheckCoverage::Complete => Ok(None),
        CheckCoverage::Partial => Ok(Some(
            "the node did not shut down cleanly, so it may read all rows when it starts; this check read only the \
             first GiB and found no corruption"
                .to_owned(),
        )),
    }
}

fn check_access(directory: &Path, permissions: Access) -> Result<(), Errno> {
    access(directory, permissions | Access::EXEC_OK)
}

fn io_error(directory: &Path) -> impl FnOnce(Errno) -> StartError {
    let directory = directory.to_owned();
    move |error| {
        let error = error.into();
        StartError::from(OpenError::Io { directory, error })
    }
}

fn warnings(config: &Config, name: NodeName, layout_state: FirstLayoutState) -> Vec<String> {
    let mut warnings = Variables::from_environment().warnings();
    for directory in &config.block_dirs {
        let total = total_bytes([directory.path.as_path()]);
        let subject = format!("the capacity of the block directory {}", directory.path.display());
        warnings.extend(total.and_then(|total| excess(&subject, directory.capacity.0, total)));
    }
    let this_node = config.initial_layout.nodes.iter().find(|node| node.id == name);
    // After the first start, the cluster's current layout determines the capacity.
    if let Some(this_node) = this_node.filter(|_| layout_state != FirstLayoutState::Same) {
        let total = total_bytes(config.disks());
        let subject = "capacity_bytes of this node in [initial_layout]";
        warnings.extend(total.and_then(|total| excess(subject, this_node.capacity_bytes, total)));
    }
    if let Some(file) = &config.first_access_key_file
        && !config.certificate.is_empty()
    {
        warnings.extend(credentials::plain_endpoint_warning(file));
    }
    warnings.extend(ownership_warning(config));
    warnings.extend(memory_limit::warning());
    warnings
}

/// When running as root, warns about a file whose owner differs from that of the data directory, because the node's
/// user may be unable to read it.
fn ownership_warning(config: &Config) -> Option<String> {
    let data_dir = &config.data_dir;
    let owner = stat(data_dir).ok()?.st_uid;
    let user = rustix::process::geteuid();
    if !user.is_root() || owner == user.as_raw() {
        return None;
    }
    let secrets = [&config.cluster_secret_file, &config.first_access_key_file];
    let secrets = secrets.into_iter().flatten().cloned();
    let entries_of = |directory: PathBuf| {
        let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
        let entries = entries.filter(|entry| !is_system_dir(&entry.file_name().to_string_lossy()));
        entries.map(|entry| entry.path())
    };
    let files = secrets.chain(entries_of(data_dir.clone())).chain(entries_of(data_dir.join("rows")));
    let mut foreign = files.filter(|file| stat(file).is_ok_and(|metadata| metadata.st_uid != owner));
    let file = foreign.next()?;
    let file = file.display();
    let data_dir = data_dir.display();
    Some(format!(
        "{file} and {data_dir} have different owners, so a node that runs as the owner of the directory cannot use the \
         file. Run `chown --reference={data_dir} {file}`"
    ))
}
