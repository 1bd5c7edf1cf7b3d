//! Reads the current commit from the files of a Git repository (gitrepository-layout(5)).
//!
//! The `git` program is only a fallback, because `cargo install --git` and container builds work without it.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The current commit of a source tree.
#[derive(Debug, Default)]
pub(crate) struct Head {
    /// Its hash, if that is known.
    pub(crate) commit: Option<String>,
    /// Existing files, of which at least one changes when another commit is checked out.
    pub(crate) files: Vec<PathBuf>,
}

/// The commit of the source tree at `root`. `archived` takes precedence if it is a hash, because an unpacked archive
/// may have been imported into another repository. A repository above `root` is ignored for the same reason.
pub(crate) fn head(root: &Path, archived: &str) -> Head {
    if is_hash(archived) {
        return Head { commit: Some(archived.to_owned()), files: Vec::new() };
    }
    // In a linked worktree or a submodule, `.git` is a file that names the directory.
    let linked = read(&root.join(".git")).and_then(|text| Some(root.join(text.strip_prefix("gitdir: ")?)));
    let git_dir = linked.unwrap_or_else(|| root.join(".git"));
    let Some(head) = read(&git_dir.join("HEAD")) else {
        return Head::default();
    };
    let common_dir = read(&git_dir.join("commondir")).map_or_else(|| git_dir.clone(), |path| git_dir.join(path));
    // `logs/HEAD` is included because it also changes when a commit turns a packed reference into a file that did not
    // exist before.
    let mut files = Vec::from(["HEAD", "logs/HEAD", "reftable/tables.list"].map(|name| git_dir.join(name)));
    let commit = match head.strip_prefix("ref: ") {
        None => Some(head),
        Some(name) => {
            let loose = common_dir.join(name);
            let packed = common_dir.join("packed-refs");
            let commit = read(&loose).or_else(|| find_packed(&read(&packed)?, name));
            files.extend([loose, packed]);
            commit.or_else(|| query_git(&git_dir))
        }
    };
    files.retain(|file| fs::File::open(file).is_ok());
    Head { commit: commit.filter(|commit| is_hash(commit)), files }
}

fn find_packed(references: &str, name: &str) -> Option<String> {
    let mut entries = references.lines().filter_map(|line| line.split_once(' '));
    let (hash, _) = entries.find(|(_, reference)| *reference == name)?;
    Some(hash.to_owned())
}

/// Runs `git` to resolve `HEAD`. This is needed for repositories that store their references in the binary `reftable`
/// format.
fn query_git(directory: &Path) -> Option<String> {
    let mut git = Command::new("git");
    git.arg("--git-dir").arg(directory).args(["rev-parse", "HEAD"]);
    let output = String::from_utf8(git.output().ok()?.stdout).ok()?;
    Some(output.trim().to_owned())
}

fn read(file: &Path) -> Option<String> {
    Some(fs::read_to_string(file).ok()?.trim().to_owned())
}

/// Whether the text is a SHA-1 or SHA-256 hash in hexadecimal.
fn is_hash(text: &str) -> bool {
    matches!(text.len(), 40 | 64) && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}
