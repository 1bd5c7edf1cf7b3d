//! What stands in the way of a start, found out before anything is changed. The server looks here first, and `trellis config
//! check` tells what it would see.

use std::path::{Path, PathBuf};

use rustix::fs::{Access, access, stat};
use rustix::io::Errno;
use trellis_cluster::events::EventsError;
use trellis_cluster::first_layout::{Beginning, beginning};
use trellis_cluster::folder::disk_size::{excess, total_bytes};
use trellis_cluster::folder::{FolderError, NodeName, check_rows, read_name, rows_of};
use trellis_config::variables::Variables;
use trellis_config::{Config, kept_layout, partitions, web};
use trellis_link::ClusterSecret;
use trellis_s3api::front::WallTime;
use trellis_s3api::tls::Certificates;
use trellis_spec::layout::Layout;
use trellis_storage::{Looked, OpenError, check_block_folders, check_folder_format, look_at_rows};
use trellis_store::NewKey;

use super::first_start::FirstStart;
use super::secret_check::check_fingerprint;
use super::server::ServerError;
use crate::node::{StartError, check};

/// Rows that are read to find out whether they are damaged.
const ROWS_READ_MAX_BYTES: u64 = 1 << 30;

/// What a node starts with: nothing is in its way but what others may do at the same time.
#[derive(Debug)]
pub struct Fit {
    /// What all nodes of the cluster know.
    pub cluster_secret: ClusterSecret,
    /// The access key that the cluster begins with, if there is to be one.
    pub first_key: Option<NewKey>,
    /// The first layout.
    pub layout: Layout,
    /// Who the node is.
    pub name: NodeName,
    /// How the layout goes together with what the node began with.
    pub beginning: Beginning,
    /// With which S3 and websites speak TLS.
    pub certificates: Option<Certificates>,
    /// What works, and is probably not meant.
    pub warnings: Vec<String>,
}

/// Looks whether the node that `config`, read from `path`, describes can start at this time.
pub fn look(wall_us: u64, config: &Config, path: &Path) -> Result<Fit, ServerError> {
    let cluster_secret = config.cluster_secret(path)?;
    let first_key = FirstStart::of(config, path)?.key;
    let first = &config.initial_layout;
    let layout = first.layout().map_err(|bad| bad.into_error(path))?;
    let data = &config.data_folder;
    let name = read_name(data).map_err(StartError::from)?;
    check_folder_format(data).map_err(StartError::from)?;
    may(data, Access::READ_OK | Access::WRITE_OK).map_err(failed(data))?;
    check(wall_us, &name, &layout)?;
    check_fingerprint(data, &cluster_secret).map_err(StartError::from)?;
    let beginning = beginning(data, &layout.hash()).map_err(|error| {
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
    warnings.extend(partitions::warning(&layout).filter(|_| beginning != Beginning::Same));
    if let Err(bad) = first.check_capacities()
        && beginning != Beginning::Same
    {
        let error = bad.into_error(path);
        // A cluster that began with such numbers, as shares, lets nobody in who says anything else.
        match first.nodes.iter().any(|node| node.id == name) {
            true => return Err(error.into()),
            false => warnings.push(format!(
                "{error}. Keep this value only if the cluster was created with it"
            )),
        }
    }
    check_rows(data).map_err(StartError::from)?;
    let folders = &config.block_folder;
    check_block_folders(data, name.disk, folders).map_err(|error| StartError::from(OpenError::from(error)))?;
    for path in folders.iter().map(|folder| &folder.path).filter(|path| path.exists()) {
        match may(path, Access::WRITE_OK) {
            Err(Errno::ROFS) => warnings.push(format!(
                "the block directory {} is mounted read-only: its blocks remain readable, and new data is written to \
                 the other disks",
                path.display()
            )),
            allowed => allowed.map_err(failed(path))?,
        }
        may(path, Access::READ_OK).map_err(failed(path))?;
    }
    for webhook in &config.webhook {
        webhook.open().map_err(|bad| StartError::from(EventsError::from(bad)))?;
    }
    let certificates = web::load(&config.certificate)?;
    let now = WallTime::from_seconds((wall_us / 1_000_000).cast_signed());
    warnings.extend(certificates.iter().flat_map(|certificates| certificates.warnings(now)));
    Ok(Fit {
        certificates,
        warnings,
        cluster_secret,
        first_key,
        layout,
        name,
        beginning,
    })
}

/// Looks whether the rows of a node that does not run are damaged. A start reads them itself, and need not ask. What is not
/// certain is said.
pub fn look_into_rows(config: &Config) -> Result<Option<String>, ServerError> {
    let looked = look_at_rows(&rows_of(&config.data_folder), ROWS_READ_MAX_BYTES);
    match looked.map_err(StartError::from)? {
        Looked::Through => Ok(None),
        Looked::AtSome => Ok(Some(
            "the node did not shut down cleanly, so it may read all rows when it starts; this check read only the \
             first GiB and found no corruption"
                .to_owned(),
        )),
    }
}

fn may(folder: &Path, wanted: Access) -> Result<(), Errno> {
    access(folder, wanted | Access::EXEC_OK)
}

fn failed(folder: &Path) -> impl FnOnce(Errno) -> StartError {
    let folder = folder.to_owned();
    move |error| {
        let error = error.into();
        StartError::from(OpenError::Io { folder, error })
    }
}

fn warnings(config: &Config, name: NodeName, beginning: Beginning) -> Vec<String> {
    let mut warnings = Variables::of_process().warnings();
    for folder in &config.block_folder {
        let total = total_bytes([folder.path.as_path()]);
        let what = format!("the capacity of the block directory {}", folder.path.display());
        warnings.extend(total.and_then(|total| excess(&what, folder.capacity.0, total)));
    }
    let me = config.initial_layout.nodes.iter().find(|node| node.id == name);
    // Later on it is the cluster's layout that says what a node offers.
    if let Some(me) = me.filter(|_| beginning != Beginning::Same) {
        let total = total_bytes(config.disks());
        let what = "capacity_bytes of this node in [initial_layout]";
        warnings.extend(total.and_then(|total| excess(what, me.capacity_bytes, total)));
    }
    warnings.extend(strangers(config));
    warnings
}

/// Root may read what the node's user may not: files that belong to somebody else than the data folder.
fn strangers(config: &Config) -> Option<String> {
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
