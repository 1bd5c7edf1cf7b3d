//! `trellis --version`, and how the build determines the commit.

#[path = "../../support/commit/src/repository.rs"]
mod repository;

use std::fs;
use std::path::Path;

use trellis_link::VERSION;
use trellis_storage::DATA_FORMAT;

use super::support::ok;

const COMMIT: &str = "0123456789abcdef0123456789abcdef01234567";
const OTHER_COMMIT: &str = "fedcba9876543210fedcba9876543210fedcba98";
const NOT_ARCHIVED: &str = "not substituted";

fn write(root: &Path, name: &str, line: &str) {
    let file = root.join(name);
    fs::create_dir_all(file.parent().unwrap()).unwrap();
    fs::write(file, format!("{line}\n")).unwrap();
}

fn commit_of(root: &Path) -> Option<String> {
    repository::head(root, NOT_ARCHIVED).commit
}

#[test]
fn long_version_adds_the_commit_and_the_formats_to_the_released_first_line() {
    let first = format!("trellis {}", env!("CARGO_PKG_VERSION"));
    assert_eq!(ok(&["-V"]).trim(), first);
    let version = ok(&["--version"]);
    let lines: Vec<&str> = version.lines().collect();
    assert_eq!(lines[0], first);
    assert!(lines[1].starts_with("commit: "), "{version}");
    let formats = [format!("data formats: 3 to {DATA_FORMAT}"), format!("link versions: 22 to {VERSION}")];
    assert_eq!(lines[2..], formats);
}

#[test]
fn commit_is_read_from_detached_packed_and_loose_references() {
    let directory = tempfile::tempdir().unwrap();
    let root = directory.path();
    write(root, ".git/HEAD", COMMIT);
    assert_eq!(commit_of(root).unwrap(), COMMIT);

    write(root, ".git/HEAD", "ref: refs/heads/main");
    let packed = format!("# pack-refs with: peeled\n{COMMIT} refs/heads/main-2\n{OTHER_COMMIT} refs/heads/main");
    write(root, ".git/packed-refs", &packed);
    assert_eq!(commit_of(root).unwrap(), OTHER_COMMIT);

    write(root, ".git/refs/heads/main", COMMIT);
    let head = repository::head(root, NOT_ARCHIVED);
    assert_eq!(head.commit.unwrap(), COMMIT);
    let files = [".git/HEAD", ".git/refs/heads/main", ".git/packed-refs"];
    assert_eq!(head.files, files.map(|name| root.join(name)));
}

#[test]
fn linked_worktree_has_its_own_commit() {
    let directory = tempfile::tempdir().unwrap();
    let root = directory.path();
    write(root, "main/.git/HEAD", OTHER_COMMIT);
    write(root, "main/.git/refs/heads/topic", COMMIT);
    write(root, "main/.git/worktrees/topic/HEAD", "ref: refs/heads/topic");
    write(root, "main/.git/worktrees/topic/commondir", "../..");
    write(root, "topic/.git", "gitdir: ../main/.git/worktrees/topic");
    assert_eq!(commit_of(&root.join("topic")).unwrap(), COMMIT);
}

#[test]
fn source_archive_never_takes_the_commit_of_another_repository() {
    let directory = tempfile::tempdir().unwrap();
    let root = directory.path();
    write(root, ".git/HEAD", OTHER_COMMIT);
    write(root, "unpacked/Cargo.toml", "");
    assert_eq!(repository::head(root, COMMIT).commit.unwrap(), COMMIT);
    assert_eq!(commit_of(&root.join("unpacked")), None);
}
