//! Code that network threads run must not use files directly, because any such call can wait for a disk.
//!
//! This covers the server's crates apart from `storage`, whose reads the simulated disk checks (`ColdCache`).

use crate::tidy::{collect_text_files, root};

const SERVER_DIRECTORIES: [&str; 8] = [
    "node/admin/src",
    "node/cluster/src",
    "node/config/src",
    "node/env/src",
    "node/identity/src",
    "node/link/src",
    "node/store/src",
    "s3api/src",
];
const FILE_ACCESS: [&str; 4] = ["fs::", "File::open", "File::create", "OpenOptions"];
const HAND_OFFS: [&str; 2] = ["blocking::run", "spawn_blocking"];

const PROCFS: &str = "it reads only procfs";
const NOT_SERVING: &str = "it runs in commands, or before the node serves requests";
const OWN_THREAD: &str = "its callers run it on a thread of their own";

/// The files that access files without a hand-off, each with the reason.
const EXEMPT_FILES: [(&str, &str); 15] = [
    ("node/admin/src/client.rs", NOT_SERVING),
    ("node/admin/src/metrics/process.rs", PROCFS),
    ("node/admin/src/socket.rs", NOT_SERVING),
    ("node/admin/src/status/local/descriptors.rs", PROCFS),
    ("node/admin/src/status/storage/disks.rs", OWN_THREAD),
    ("node/admin/src/status/storage/mod.rs", OWN_THREAD),
    ("node/cluster/src/folder/disk_size.rs", NOT_SERVING),
    ("node/cluster/src/trace/files.rs", OWN_THREAD),
    ("node/config/src/credentials.rs", OWN_THREAD),
    ("node/config/src/file.rs", NOT_SERVING),
    ("node/config/src/membership/joining/address.rs", PROCFS),
    ("node/config/src/membership/joining/setup.rs", NOT_SERVING),
    ("node/config/src/shared/inherit.rs", NOT_SERVING),
    ("node/env/src/ownership.rs", OWN_THREAD),
    ("s3api/src/http/connection/tls/files.rs", OWN_THREAD),
];

/// Whether a source file accesses files outside its tests, and never leaves the network thread.
fn may_block(text: &str) -> bool {
    let code = text.split("#[cfg(test)]\nmod ").next().unwrap_or_default();
    let mentions = |words: &[&str]| words.iter().any(|word| code.contains(word));
    mentions(&FILE_ACCESS) && !mentions(&HAND_OFFS)
}

#[test]
fn server_code_accesses_files_only_off_the_network_threads() {
    let root = root();
    let mut files = Vec::new();
    for directory in SERVER_DIRECTORIES {
        collect_text_files(&root.join(directory), &root, &mut files);
    }
    let is_source = |path: &str| path.ends_with(".rs") && !path.contains("/tests");
    files.retain(|(path, text)| is_source(path) && may_block(text));
    let mut paths: Vec<&str> = files.iter().map(|(path, _)| path.as_str()).collect();
    paths.sort_unstable();
    assert_eq!(
        paths,
        EXEMPT_FILES.map(|(path, _)| path),
        "wrap the access in `trellis_env::blocking::run`, or update the exemptions"
    );
}

#[test]
fn a_direct_file_access_is_detected() {
    assert!(may_block("std::fs::read(path)"));
    assert!(!may_block("blocking::run(|| std::fs::read(path))"));
}
