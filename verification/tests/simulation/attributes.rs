//! Changes that other clients undo while their coordinator has lost its connections: runs that must pass, and seeded
//! bugs that must be detected.

use crate::runs::{CHEAP, Runs};

/// A run whose only faults are those of links.
const ONLY_LINKS: &str = "--profile varied --nodes 3 --spare processes --spare disks --spare clocks --spare layouts";

/// Options for runs that change only the tags of objects in one kind of bucket, and cut only those requests. Random
/// faults of links are too brief to matter.
fn tags_in(bucket: &str) -> String {
    format!(
        "{ONLY_LINKS} --safety-max-s 6 {CHEAP} clients=1 think-time-ms=10 fault-gap-ms=50 link-fault=one-way \
         link-fault-ms=1 limits.request_deadline_ms=500 cuts=true cut-request=tags attributes=true attribute=tags \
         attribute-bucket={bucket}"
    )
}

fn assert_repetition_detected(bucket: &str) {
    Runs::forced([&tags_in(bucket)]).assert_bug_detected("attribute-change-compares-values", &["key \"Tags of"]);
}

#[test]
fn restored_tags_stay_without_versioning() {
    Runs::forced([&tags_in("unversioned")])
        .assert_pass_with(&["attributes: tags or an ACL were restored during their change, without versioning"]);
}

#[test]
fn restored_tags_stay_with_versioning() {
    Runs::forced([&tags_in("suspended,locked")])
        .assert_pass_with(&["attributes: tags or an ACL were restored during their change, with versioning"]);
}

#[test]
fn a_repeated_change_is_detected_without_versioning() {
    assert_repetition_detected("unversioned");
}

#[test]
fn a_repeated_change_is_detected_with_versioning() {
    assert_repetition_detected("suspended,locked");
}

mod extended {
    use trellis_verification::simulation::Counters;

    use super::*;
    use crate::runs::{passing_run, require};

    const SHORT: &str = "--safety-max-s 10 --keys-max 3 --without shards --force cuts=true attributes=true";
    const ORDINARY: &str = "--profile varied --nodes 3 --safety-max-s 10 --spare processes --spare disks \
        --spare layouts --force flush-ms=3 think-time-ms=20 link-fault-ms=100 cuts=true";
    /// Clients send these requests too rarely for a random cut.
    const RARE: [&str; 6] = ["abort-upload", "copy-part", "create-bucket", "delete-bucket", "create-key", "delete-key"];

    #[test]
    #[ignore = "extended"]
    fn every_kind_of_change_is_cut() {
        let rare = RARE.map(|kind| format!("{ORDINARY} attributes=true cut-request={kind}"));
        let mut options = Vec::from_iter(rare.iter().map(String::as_str));
        options.push(ORDINARY);
        options.extend([SHORT; 20]);
        let counters = Counters::default();
        Runs::search(&options, options.len()).at_least(1).until(|setup| {
            counters.add_all(&passing_run(setup).counters);
            let mut cuts = counters.counts();
            cuts.retain(|event, _| event.starts_with("cuts:"));
            let is_complete = !cuts.is_empty() && cuts.values().all(|count| *count > 0);
            require(is_complete, &format!("some kinds were never cut: {cuts:#?}"))
        });
    }
}
