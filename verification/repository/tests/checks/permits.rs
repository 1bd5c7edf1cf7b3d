//! Background jobs do not bypass the functions that take a permit.
//!
//! The compiler ensures that a job has a permit for each of those. It cannot hide the general means on which they are
//! built, because other crates need them.

use crate::tidy::{collect_text_files, root};

const JOB_DIRECTORIES: [&str; 2] = ["node/cluster/src/jobs", "node/store/src/workers"];

/// The public writes of the coordinator, the request that purges tombstones, and the stored key of a row.
const FORBIDDEN: [&str; 8] = [
    ".discard_version(",
    ".write(",
    ".write_once(",
    ".write_once_under(",
    ".write_row(",
    ".write_row_under(",
    "Call::Forget",
    "physical(HEADS",
];

#[test]
fn jobs_remove_data_only_with_a_permit() {
    let root = root();
    let mut files = Vec::new();
    for directory in JOB_DIRECTORIES {
        collect_text_files(&root.join(directory), &root, &mut files);
    }
    assert!(!files.is_empty());
    for (path, text) in &files {
        for code in FORBIDDEN {
            assert!(!text.contains(code), "{path} contains `{code}`; call a function that takes a `Permit`");
        }
    }
}
