//! Runs whose seed selects the features. They must cover the events that no other runs have, and detect the seeded
//! (deliberate) bugs without a profile that favours them. `.ci/run simulation` covers all pairs of features.

use crate::runs::Runs;

/// Short runs of the ordinary clients.
const SHORT: &str = "--profile storm --safety-max-s 3 --clients-max 2";

#[test]
fn a_majority_makes_progress_while_one_node_is_faulty() {
    let options = format!("{SHORT} --nodes 4 --with shards,corruption --force progress-phase=true");
    Runs::forced([&options]).assert_pass_with(&[
        "progress: writes succeeded",
        "progress: a move finished",
        "progress: a transition finished",
    ]);
}

#[test]
fn forced_layouts_lose_nothing() {
    let options = format!("{SHORT} --nodes 3 --with forced-layouts,encryption");
    let runs = Runs::forced([
        &format!("{options} --force replicas=3 layout-replicas=3"),
        // With eight partitions, the lost node is one of the two replicas of some.
        &format!("{options} --without layouts --force replicas=2 partitions=8"),
    ]);
    runs.assert_pass_with(&[
        "a layout was forced with a surviving majority",
        "a layout was forced with doubtful partitions",
        "an encrypted object was read",
    ]);
}

#[test]
fn reads_that_miss_the_cache_lose_nothing() {
    let options = format!(
        "{SHORT} --nodes 4 --with cold-disks,versions,k2v --force progress-phase=true replicas=3 layout-replicas=3"
    );
    Runs::forced([&options])
        .assert_pass_with(&["a read was repeated after a cache miss", "progress: a transition finished"]);
}

mod deep {
    use trellis_verification::simulation::Feature;

    use super::*;

    /// The seeds of a search, of which a quarter have the feature that a bug needs.
    const SEEDS: usize = 1_200;
    /// The seeded bugs, each with the feature that it needs, its violation, and a seed that has detected it. The search
    /// starts at that seed, because any change of the nodes changes the schedule of a seed.
    const BUGS: [(&str, Feature, &str, u64); 6] = [
        ("restart-counts-as-progress", Feature::Snapshots, "a restored node serves, although", 1054),
        ("rejection-not-persisted", Feature::Snapshots, "a restored node serves again", 64),
        ("due-by-own-clock", Feature::WrongClocks, "deleted early", 240),
        ("stamps-from-own-clock", Feature::WrongClocks, "not writable", 50),
        ("disputed-clock-writes", Feature::WrongClocks, "deleted early", 104),
        ("forward-jump-accepted", Feature::WrongClocks, "deleted early", 109),
    ];

    #[test]
    #[ignore = "deep"]
    fn runs_without_a_filter_detect_the_seeded_bugs() {
        let options = "--safety-max-s 6 --clients-max 4 --keys-max 3 --without coding,witness";
        for (bug, feature, violation, first_seed) in BUGS {
            Runs::search_from(first_seed, &[options], SEEDS)
                .filter(|setup| setup.features().contains(&feature))
                .assert_bug_detected(bug, &[violation]);
        }
    }
}
