//! `trellis repair import-blocks`.
//!
//! All files of a block are in the same subdirectory on every disk. The command lists one subdirectory at a time, and
//! holds the files of one block in memory.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use serde::Serialize;
use trellis_admin::{BlockImport, ImportOutcome, Request, routes};
use trellis_storage::blocks::QUARANTINE_DIR;
use trellis_storage::blocks::packing::Form;
use trellis_storage::fragment::FragmentFile;
use trellis_storage::{BLOCK_MAX_BYTES, BlockName, fragment};

use crate::CliResult;
use crate::terminal::admin::AdminArgs;
use crate::terminal::output::{counted, note, percent};
use crate::terminal::progress::Progress;

/// The number of subdirectories, `00/0` to `ff/f`.
const SUBDIRECTORIES: u64 = 4096;
/// The timeout for one block, which may have to cross slow links twice.
const BLOCK_TIMEOUT: Duration = Duration::from_secs(600);

/// Rebuild lost blocks with the files on the disks of nodes that are no longer in the cluster.
///
/// Use this if `trellis repair lost` lists objects after a forced layout. Give the disks of all failed nodes together,
/// because a block of a coded bucket can need fragments from several of them. The command verifies every file, never
/// changes the disks, and can be repeated. It skips corrupt files, and fails if a block has too few fragments, or if a
/// file or a directory cannot be read.
#[derive(Debug, Args)]
#[command(
    after_help = "Example:\n  trellis repair import-blocks /mnt/barn/trellis /mnt/office/trellis --data /var/lib/trellis"
)]
pub(crate) struct ImportBlocks {
    /// The data directories or block directories of the failed nodes.
    #[arg(required = true, value_name = "DIR")]
    directories: Vec<PathBuf>,
    #[command(flatten)]
    admin: AdminArgs,
}

#[derive(Default, Serialize)]
struct Summary {
    restored: u64,
    not_needed: u64,
    unrecoverable: u64,
    /// The files and directories that are corrupt or unreadable.
    skipped_files: u64,
    /// Whether any of them could not be read, and so may be intact.
    has_read_error: bool,
}

type BlockFile = (BlockName, PathBuf);

impl ImportBlocks {
    pub(super) fn run(self) -> CliResult {
        self.admin.require_local("the import of blocks")?;
        let mut summary = Summary::default();
        let roots = block_directories(&self.directories, &mut summary)?;
        self.admin.with_node(async |mut node| {
            let mut progress = Progress::new();
            let mut quarantined = list_quarantined(&roots, &mut summary);
            for number in 0..SUBDIRECTORIES {
                let mut files = list(&roots, number, &mut summary);
                files.extend(quarantined.remove(&number).unwrap_or_default());
                files.sort();
                for files in files.chunk_by(|(a, _), (b, _)| fragment::common_prefix(a) == fragment::common_prefix(b)) {
                    let Some(request) = read_block(files, &mut summary) else {
                        continue;
                    };
                    let outcome =
                        node.execute(&Request::new(routes::ImportBlock, &request).within(BLOCK_TIMEOUT)).await;
                    match outcome.map_err(|error| {
                        format!("the import stopped: {error}; check `trellis status`, and repeat it")
                    })? {
                        ImportOutcome::Restored => summary.restored += 1,
                        ImportOutcome::NotNeeded => summary.not_needed += 1,
                        ImportOutcome::TooFewFragments | ImportOutcome::Corrupt => summary.unrecoverable += 1,
                    }
                }
                if !files.is_empty() {
                    progress.show_text(&format!("{}: {}", percent(number, SUBDIRECTORIES), summary.describe()));
                }
            }
            progress.clear();
            self.admin.print(&summary, Summary::describe)?;
            if summary.restored > 0 {
                note(
                    "To update the list of lost objects, run `trellis repair compare --wait` on each node and, after \
                     a forced layout, `trellis repair reconcile`.",
                );
            }
            if summary.not_needed > 0 {
                note(
                    "Blocks whose metadata is lost count as not needed. Keep these disks while any object is missing.",
                );
            }
            if summary.unrecoverable > 0 {
                let advice = "repeat the command with the disks of more nodes, including removed ones";
                return Err(format!("some blocks have too few intact fragments; {advice}").into());
            }
            if summary.has_read_error {
                return Err(
                    "some files could not be read, and may hold missing blocks; keep these disks, correct the errors \
                     above, and repeat the command"
                        .into(),
                );
            }
            Ok(())
        })
    }
}

impl Summary {
    fn skip(&mut self, path: &Path, error: &io::Error) {
        note(format!("skipping {}: {error}", path.display()));
        self.skipped_files += 1;
        self.has_read_error |= error.kind() != io::ErrorKind::InvalidData;
    }

    fn describe(&self) -> String {
        format!(
            "{} restored, {} not needed, {} unrecoverable; {} skipped",
            counted(self.restored, "block", "blocks"),
            self.not_needed,
            self.unrecoverable,
            counted(self.skipped_files, "file", "files")
        )
    }
}

/// The block directories that the arguments refer to. A data directory has none if its node uses other disks for blocks.
fn block_directories(directories: &[PathBuf], summary: &mut Summary) -> Result<Vec<PathBuf>, String> {
    let mut roots = Vec::new();
    for directory in directories {
        fs::read_dir(directory).map_err(|error| format!("cannot read {}: {error}", directory.display()))?;
        let mut is_known = true;
        let has_blocks = |root: &PathBuf| {
            has_block_subdirectory(root).unwrap_or_else(|error| {
                summary.skip(root, &error);
                is_known = false;
                false
            })
        };
        let root = [directory.join("blocks"), directory.clone()].into_iter().find(has_blocks);
        if root.is_none() && is_known {
            note(format!("warning: {} contains no blocks", directory.display()));
        }
        roots.extend(root);
    }
    if roots.is_empty() {
        return Err("there is nothing to import; specify a node's data directory and its block directories".into());
    }
    Ok(roots)
}

/// Whether `root` has one of the subdirectories of block files. An error means that this is unknown.
fn has_block_subdirectory(root: &Path) -> io::Result<bool> {
    let mut result = Ok(false);
    let subdirectories = (0..=u8::MAX).map(|byte| format!("{byte:02x}"));
    for name in subdirectories.chain([QUARANTINE_DIR.to_owned()]) {
        match fs::metadata(root.join(name)) {
            Ok(metadata) if metadata.is_dir() => return Ok(true),
            Err(error) if error.kind() != io::ErrorKind::NotFound => result = Err(error),
            Ok(_) | Err(_) => {}
        }
    }
    result
}

/// The paths in a directory, which need not exist.
fn entries(directory: &Path, summary: &mut Summary) -> Vec<PathBuf> {
    let mut paths = Vec::new();
    let listed = fs::read_dir(directory).and_then(|entries| {
        for entry in entries {
            paths.push(entry?.path());
        }
        Ok(())
    });
    if let Err(error) = listed
        && error.kind() != io::ErrorKind::NotFound
    {
        summary.skip(directory, &error);
    }
    paths
}

/// The block files in one subdirectory of all disks.
fn list(roots: &[PathBuf], number: u64, summary: &mut Summary) -> Vec<BlockFile> {
    let mut files = Vec::new();
    for root in roots {
        let directory = root.join(format!("{:02x}/{:x}", number / 16, number % 16));
        for path in entries(&directory, summary) {
            let name = path.file_name().and_then(OsStr::to_str).and_then(Form::parse);
            files.extend(name.map(|name| (name, path)));
        }
    }
    files
}

/// The files in the `damaged` directories, by the subdirectory of their content. A misplaced file is intact under that name.
fn list_quarantined(roots: &[PathBuf], summary: &mut Summary) -> BTreeMap<u64, Vec<BlockFile>> {
    let mut files: BTreeMap<u64, Vec<BlockFile>> = BTreeMap::new();
    let paths = roots.iter().flat_map(|root| entries(&root.join(QUARANTINE_DIR), summary));
    for path in Vec::from_iter(paths.filter(|path| !path.is_dir())) {
        let contents = read_contents(&path).inspect_err(|error| summary.skip(&path, error));
        for content in contents.into_iter().flatten() {
            let as_fragment = FragmentFile::parse(&content).filter(FragmentFile::is_intact);
            let fragment_name = as_fragment.map(|file| fragment::name_of(file.block, file.fragment));
            let name = fragment_name.unwrap_or_else(|| BlockName::of(&content));
            let subdirectory = u64::from(u16::from_be_bytes([name.0[0], name.0[1]]) >> 4);
            files.entry(subdirectory).or_default().push((name, path.clone()));
        }
    }
    files
}

/// Reads one intact file for each name. Returns `None` if there is none.
fn read_block(files: &[BlockFile], summary: &mut Summary) -> Option<BlockImport> {
    let mut intact = BTreeMap::new();
    for (name, path) in files {
        if let Entry::Vacant(entry) = intact.entry(*name)
            && let Ok(data) = read_file(*name, path).inspect_err(|error| summary.skip(path, error))
        {
            entry.insert(data);
        }
    }
    Some(BlockImport::new(*intact.keys().next()?, intact.values()))
}

fn read_file(name: BlockName, path: &Path) -> io::Result<Vec<u8>> {
    let data = read_contents(path)?.find(|data| fragment::is_intact(name, data));
    data.ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, "the file is corrupt"))
}

/// The content of a file in each form that it can have. The suffix of a misplaced file does not show its form.
fn read_contents(path: &Path) -> io::Result<impl Iterator<Item = Vec<u8>> + use<>> {
    let mut file = Vec::new();
    File::open(path)?.take(BLOCK_MAX_BYTES as u64).read_to_end(&mut file)?;
    let forms = [Form::Zstd, Form::Raw].into_iter();
    Ok(forms.filter_map(move |form| form.unpack(file.clone())))
}
