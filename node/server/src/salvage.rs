//! Replaces the damaged row store of a stopped node with one that holds everything still readable.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use serde::Serialize;
use trellis_cluster::folder::{NodeDirectory, NodeDirectoryError};
use trellis_cluster::salvage::{SalvageError, Salvaged, salvage};
use trellis_env::Env;
use trellis_env::ownership::create_dirs;
use trellis_storage::salvage::Remains;

/// The directories next to `rows`. `SCRATCH` holds a copy of the index, `SALVAGED` holds the new store until it is
/// complete, and `DAMAGED` is the prefix of the name under which the damaged store is kept.
const SCRATCH: &str = "rows.scratch";
const SALVAGED: &str = "rows.salvaged";
const DAMAGED: &str = "rows.damaged";

/// The options of a salvage.
#[derive(Debug, Clone, Copy)]
pub struct Options {
    /// Replace the store, rather than only report.
    pub replace: bool,
    /// Proceed although the node has peers.
    pub no_intact_replica: bool,
}

/// The lost and the surviving data.
#[derive(Debug, Serialize)]
pub struct Report {
    /// The parts of the log that are lost.
    pub damage: Vec<String>,
    /// Whether some changes are lost whose rows cannot be identified.
    pub has_unknown_changes: bool,
    /// The objects whose rows are intact. Their blocks are not read.
    pub intact_objects: u64,
    /// Intact objects whose bucket is lost.
    pub unreachable_objects: u64,
    /// The objects and other rows whose content is lost.
    pub lost: Vec<String>,
    /// Where the damaged store is kept, if it was replaced.
    pub damaged_store: Option<PathBuf>,
}

/// Why a salvage did not complete.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Directory(#[from] NodeDirectoryError),
    #[error(transparent)]
    Salvage(#[from] SalvageError),
    #[error("cannot change {path}: {source}")]
    Io { path: PathBuf, source: io::Error },
    #[error(
        "this node belongs to a cluster, where a salvaged replica could undo acknowledged writes on the other nodes. Replace it \
         instead: run `trellis invite` on a healthy node, then `trellis join LINE --replace NODE` with a new data \
         directory, and keep this one. If no other node has intact replicas of its data, add --no-intact-replica"
    )]
    InCluster,
}

impl Report {
    pub fn is_intact(&self) -> bool {
        self.damage.is_empty() && self.lost.is_empty()
    }
}

/// Salvages the node in the data directory `data_dir`.
pub fn run(env: &Env, data_dir: &Path, options: Options) -> Result<Report, Error> {
    let node_dir = NodeDirectory::open(data_dir)?;
    let has_peers = fs::metadata(node_dir.peers()).is_ok_and(|peers| peers.len() > 0);
    if has_peers && !options.no_intact_replica {
        return Err(Error::InCluster);
    }
    let rows = node_dir.rows();
    let scratch = data_dir.join(SCRATCH);
    let salvaged = data_dir.join(SALVAGED);
    if !rows.exists() && salvaged.exists() {
        // An earlier run stopped after it had moved the damaged store aside, but before it moved the new store into
        // place.
        rename(&salvaged, &rows)?;
    }
    create_empty(&scratch)?;
    let report = read_and_write(env, &rows, &scratch, options.replace.then_some(&salvaged));
    remove(&scratch)?;
    match report {
        Ok(mut report) if options.replace && !report.is_intact() => {
            let names = (1..).map(|number: u32| data_dir.join(format!("{DAMAGED}-{number}")));
            report.damaged_store = names.take_while(|_| rows.exists()).find(|name| !name.exists());
            report.damaged_store.iter().try_for_each(|path| rename(&rows, path))?;
            rename(&salvaged, &rows)?;
            Ok(report)
        }
        report => remove(&salvaged).and(report),
    }
}

fn read_and_write(env: &Env, rows: &Path, scratch: &Path, salvaged: Option<&Path>) -> Result<Report, Error> {
    let remains = Remains::read(rows, scratch).map_err(SalvageError::from)?;
    let recovered = match salvaged {
        None => salvage(&remains, &mut |_, _| Ok(()))?,
        Some(salvaged) => {
            create_empty(salvaged)?;
            write(env, &remains, salvaged)?
        }
    };
    Ok(Report {
        has_unknown_changes: !remains.are_all_rows_known,
        damage: remains.losses,
        intact_objects: recovered.objects,
        unreachable_objects: recovered.unreachable_objects,
        lost: recovered.lost,
        damaged_store: None,
    })
}

fn write(env: &Env, remains: &Remains, salvaged: &Path) -> Result<Salvaged, SalvageError> {
    let mut store = remains.replacement(salvaged, env.random.clone())?;
    let recovered = salvage(remains, &mut |key, value| store.put(key, value))?;
    store.close()?;
    Ok(recovered)
}

fn io_error(path: &Path) -> impl FnOnce(io::Error) -> Error {
    let path = path.to_owned();
    move |source| Error::Io { path, source }
}

fn create_empty(path: &Path) -> Result<(), Error> {
    remove(path)?;
    create_dirs(path).map_err(io_error(path))
}

fn remove(path: &Path) -> Result<(), Error> {
    match fs::remove_dir_all(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed.map_err(io_error(path)),
    }
}

fn rename(from: &Path, to: &Path) -> Result<(), Error> {
    let renamed = fs::rename(from, to).and_then(|()| File::open(to.join(".."))?.sync_all());
    renamed.map_err(io_error(from))
}
