//! Background jobs remove data only with a permit.
//!
//! The private functions that remove data take one as an argument. This check covers the others: those that are released,
//! that clients share, or that send a request.

use crate::tidy::{collect_text_files, root};

const JOB_DIRECTORIES: [&str; 2] = ["node/cluster/src/jobs", "node/store/src/workers"];
const UPLOAD_EXPIRY: &str = "node/store/src/data/uploads/idle.rs";

/// A function of a job may contain these only if it takes or requests a permit.
const REMOVALS: [&str; 13] = [
    ".abort_stored(",
    ".clear(epoch",
    ".commit(",
    ".delete_version(",
    ".discard_version(",
    ".remove_attempt_log(",
    ".write(",
    ".write_row(",
    ".write_row_under(",
    ".write_under(",
    "Call::Forget",
    "ShareRequest::Trim",
    "physical(HEADS",
];

/// No job may contain these. They test only one of its conditions, or bypass the checks under a block's lock.
const FORBIDDEN: [&str; 6] = [
    ".allows_deletion()",
    ".pause_until_date_known(",
    ".pause_until_reconciled(",
    ".blocks.remove(",
    ".trim(name",
    ".undo_cut(",
];

/// The name of each function that breaks a rule, with the offending code.
fn violations(text: &str) -> Vec<String> {
    let mut violations = Vec::new();
    for function in text.split("fn ") {
        let name = function.split(['(', '<']).next().unwrap_or_default();
        let has_permit = function.contains(": &Permit") || function.contains(".permit(Job::");
        let removals = REMOVALS.iter().filter(|_| !has_permit);
        let found = FORBIDDEN
            .iter()
            .chain(removals)
            .filter(|code| function.contains(**code));
        violations.extend(found.map(|code| format!("{name}: {code}")));
    }
    violations
}

#[test]
fn jobs_remove_data_only_with_a_permit() {
    let root = root();
    let expiry = std::fs::read_to_string(root.join(UPLOAD_EXPIRY)).unwrap();
    let mut files = vec![(UPLOAD_EXPIRY.to_owned(), expiry)];
    for directory in JOB_DIRECTORIES {
        collect_text_files(&root.join(directory), &root, &mut files);
    }
    let describe = |(path, text): &(String, String)| (path.clone(), violations(text));
    let found: Vec<_> = files
        .iter()
        .map(describe)
        .filter(|(_, found)| !found.is_empty())
        .collect();
    assert!(found.is_empty(), "see `node/cluster/src/permit.rs`: {found:#?}");
}

#[test]
fn removal_without_a_permit_is_detected() {
    assert_eq!(violations("fn a() { c.write_row(t) }"), ["a: .write_row("]);
    assert_eq!(
        violations("fn a(_: &Permit) { c.allows_deletion() }"),
        ["a: .allows_deletion()"]
    );
    assert!(violations("fn a(_: &Permit) { c.write_row(t) }").is_empty());
}
