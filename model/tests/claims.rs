//! Checks every claim at its small sizes, and every mutant.
//!
//! Each claim has two tests. The one in [`extended`] runs every search in full. The default one omits the sizes
//! above [`STATES_MAX`] states, runs a fifth of the random walks, and replays a saved counterexample instead of a long
//! search for one.
//!
//! The crate documentation of [`trellis_model`] defines claims, sizes, worlds and mutants. A failure's `counterexample`
//! is its counterexample. A size's `particulars` are the configuration of its world.
//!
//! The saved counterexamples are in `model/counterexamples`. Each must violate the claim without the guard, and be
//! impossible or harmless with it. If its mutant has no `Flaw`, `sound_world` must restore the guard. A change to a
//! protocol can invalidate its steps. The test then fails, and prints the command that saves them again, which also
//! adds a new one:
//!
//! ```sh
//! cargo model mutants raw-join --save model/counterexamples/raw-join.json
//! ```

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use serde_json::Value;

use trellis_model::claim::transcript::{ReplayError, Scenario};
use trellis_model::claim::{self, Claim, Counterexample, Effort, Mutant, Report, Size, Subject, WorldConfig};
use trellis_model::operations::listing::Suspects;
use trellis_model::program::is_as_recorded;
use trellis_model::search::check::Search;
use trellis_model::workbench::trial::Verdict;
use trellis_model::worlds::rows::{AntiEntropy, DiskLoss};
use trellis_model::worlds::rules::FLAWS;
use trellis_spec::flaw::Flaw;

/// With glibc's allocator, a search spends a fifth of its time allocating.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// The maximum number of states of a search in a default test, apart from random walks.
const STATES_MAX: usize = 30_000;
/// The claims without a size within [`STATES_MAX`]. Their default tests search their smallest size.
const CLAIMS_ABOVE_LIMIT: [&str; 2] = ["elect", "caspaxos"];
/// The claim and the script of each size whose first walks miss a witness. The default tests run all of its walks.
const WALKED_IN_FULL: [(&str, &str); 5] = [
    ("C12", "W|DROP"),
    ("full-replicas", "W:IM|W|R"),
    ("full-replicas", "W:W|DEL;INM|R"),
    ("full-replicas", "W:W|D0|IM0;L"),
    ("L2", "W;DEL|DROP;W"),
];

/// Defines a default and an extended test for each claim. Unless a claim is named, it has the name of its tests, with
/// hyphens for underscores.
macro_rules! claim_tests {
    ($($test:ident $(: $claim:literal)?,)+) => {
        const TESTED: &[&str] = &[$(claim_tests!(@name $test $($claim)?)),+];

        $(
            #[test]
            fn $test() {
                check_within_limit(&find(claim_tests!(@name $test $($claim)?)));
            }
        )+

        mod extended {
            $(
                #[test]
                #[ignore = "extended"]
                fn $test() {
                    super::check_in_full(&super::find(claim_tests!(@name $test $($claim)?)));
                }
            )+
        }
    };
    (@name $test:ident) => {
        stringify!($test)
    };
    (@name $test:ident $claim:literal) => {
        $claim
    };
}

claim_tests! {
    c1_read_after_write: "C1",
    c2_read_after_read: "C2",
    c3_unconditional: "C3",
    c4_conditional: "C4",
    c5_conditional_results: "C5",
    c6_transition: "C6",
    c7_replicas: "C7",
    c8_liveness: "C8",
    c9_tombstones: "C9",
    c10_blocks: "C10",
    c11_listing: "C11",
    c12_deletion: "C12",
    c13_force: "C13",
    c14_events: "C14",
    c15_corruption: "C15",
    v1_versions_linearizable: "V1",
    v2_versions_durable: "V2",
    v3_versions_ordered: "V3",
    v4_versions_atomic_listing: "V4",
    v5_versions_locked: "V5",
    v6_versions_keep_their_blocks: "V6",
    v7_enabling_versioning: "V7",
    k1_item_reads_acknowledged: "K1",
    k2_item_replaced_stays_gone: "K2",
    k3_item_reads_monotonic: "K3",
    k4_item_polls: "K4",
    k5_item_tokens: "K5",
    k6_item_index: "K6",
    s1_registers_across_moves: "S1",
    s2_tombstones_and_blocks_across_moves: "S2",
    s3_listings_and_deletion_across_moves: "S3",
    s4_versions_across_moves: "S4",
    q1_search: "Q1",
    l1_local_reads_chosen: "L1",
    l2_local_reads_bounded: "L2",
    l3_offline_reads: "L3",
    l4_session_reads: "L4",
    a2_content_addressed_reads: "A2",
    e1_quorums_decode: "E1",
    e2_uncoded_buckets_keep_copies: "E2",
    e3_shares_survive_losses: "E3",
    e4_conversion_converges: "E4",
    usage,
    holds,
    version_skips,
    key_deletion,
    revocation,
    lifecycle_pause,
    sole_replica,
    stale_copy,
    date,
    derived_rows,
    replica_step,
    annotation_locks,
    attributes,
    lifecycle,
    emptiness,
    uploads,
    unused_parts,
    unreferenced,
    grace,
    read_modes,
    version_pages,
    lost_values,
    full_items,
    markers,
    caches,
    page_settling,
    handover,
    block_deletion,
    retention,
    cleanup,
    healing,
    lost_rows,
    backup,
    full_replicas,
    adoption,
    elect,
    durable,
    whole,
    progress,
    quorums,
    abd,
    caspaxos,
    primary_backup,
    chain,
    craq,
    craq_eventual,
    craq_bounded,
    fawn_kv,
    hibari,
    hyperdex,
    chainreaction,
    chainreaction_geo,
    elastic,
    elastic_pair,
    elastic_ring,
    trellis,
    lww,
    k2v,
}

fn find(name: &str) -> Claim {
    claim::find(&name.replace('_', "-")).expect("the claim exists")
}

fn small_sizes(claim: &Claim, verdict: Verdict) -> impl Iterator<Item = &Size> {
    (claim.sizes.iter()).filter(move |size| size.effort == Effort::Small && size.verdict() == verdict)
}

fn check_in_full(claim: &Claim) {
    small_sizes(claim, Verdict::Kept).for_each(|size| check_size(claim, size));
    for size in small_sizes(claim, Verdict::Broken) {
        assert_violated(claim, &size.title(), &size.search());
    }
    for mutant in &claim.mutants {
        assert_violated(claim, mutant.name, &mutant.search());
    }
}

fn check_within_limit(claim: &Claim) {
    let name = claim.name;
    let (walked, mut searched): (Vec<_>, Vec<_>) =
        small_sizes(claim, Verdict::Kept).partition(|size| matches!(size.search, Search::Biased { .. }));
    searched.sort_by_key(|size| size.unique);
    let within_limit = searched.partition_point(|size| size.unique <= Some(STATES_MAX));
    assert_eq!(
        within_limit == 0,
        CLAIMS_ABOVE_LIMIT.contains(&name),
        "{name} needs an exhaustive size of at most {STATES_MAX} states, unless it is in CLAIMS_ABOVE_LIMIT"
    );
    (searched[..within_limit.max(1)].iter()).for_each(|size| check_size(claim, size));
    for size in walked {
        if WALKED_IN_FULL.contains(&(name, size.script)) {
            check_size(claim, size);
        } else {
            check_first_walks(claim, size);
        }
    }

    for size in small_sizes(claim, Verdict::Broken) {
        let title = size.title();
        let report = size.search();
        assert_violated(claim, &title, &report);
        assert!(report.unique <= STATES_MAX, "{name} {title}: {} states", report.unique);
    }
    assert!(!claim.mutants.is_empty(), "{name} has no mutant");
    claim.mutants.iter().for_each(|mutant| check_mutant(claim, mutant));
}

fn check_size(claim: &Claim, size: &Size) {
    let title = format!("{} {}", claim.name, size.title());
    let report = size.search();
    let is_random_walk = matches!(size.search, Search::Biased { .. });
    assert!(report.failure.is_none(), "{title}: {:?}", report.failure);
    assert!(report.complete || is_random_walk, "{title} is not searched completely");
    assert_eq!((!is_random_walk).then_some(report.unique), size.unique, "{title}");
    assert!(is_as_recorded(size, &report), "{title} never: {:?}", report.never);
}

/// Runs the first fifth of a size's walks.
fn check_first_walks(claim: &Claim, size: &Size) {
    let title = format!("{} {}", claim.name, size.title());
    let Search::Biased { seed, walks } = size.search else {
        panic!("{title} is not searched by random walks");
    };
    let report = size.search_as(Search::Biased { seed, walks: walks / 5 });
    assert!(report.failure.is_none(), "{title}: {:?}", report.failure);
    let never = report.never;
    assert!(never.is_empty(), "{title} never: {never:?}; see WALKED_IN_FULL");
}

fn assert_violated(claim: &Claim, world: &str, report: &Report) {
    let Some(failure) = &report.failure else {
        panic!("{} is not violated in {world}", claim.name);
    };
    // A transcript is the result of replaying the steps in their saved form.
    if let Counterexample::Transcript(text) = &failure.counterexample {
        assert!(text.contains("\nviolated: "), "{world} is not replayed: {text}");
    }
}

/// Replays the mutant's saved counterexample if it has one, and otherwise searches for one.
fn check_mutant(claim: &Claim, mutant: &Mutant) {
    let name = mutant.name;
    let save = format!("run `cargo model mutants {name} --save model/counterexamples/{name}.json`");
    if let Some(scenario) = saved_counterexample(name) {
        let flawed = violates(mutant.size.subject(mutant.flaw), &scenario);
        assert_eq!(flawed, Ok(true), "the saved counterexample is outdated; {save}");
        let sound = violates(sound_world(claim, mutant), &scenario);
        let is_rejected = matches!(sound, Ok(false) | Err(ReplayError::Impossible(_)));
        assert!(is_rejected, "the counterexample of {name} with the guard: {sound:?}");
    } else {
        let report = mutant.search();
        assert_violated(claim, name, &report);
        assert!(report.unique <= STATES_MAX, "{} states; {save}", report.unique);
    }
}

fn counterexamples() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("counterexamples")
}

fn saved_counterexample(mutant: &str) -> Option<Scenario<Value>> {
    let json = fs::read(counterexamples().join(format!("{mutant}.json"))).ok()?;
    Some(serde_json::from_slice(&json).expect("the file contains a scenario"))
}

fn violates(world: Subject, scenario: &Scenario<Value>) -> Result<bool, ReplayError> {
    Ok(world.replay(scenario)?.text.contains("\nviolated: "))
}

/// The mutant's world with its guard. A mutant without a flaw gets its defect from its configuration.
fn sound_world(claim: &Claim, mutant: &Mutant) -> Subject {
    let mut world = mutant.size.subject(None);
    match (mutant.name, &mut world) {
        _ if mutant.flaw.is_some() => {}
        ("raw-join" | "departed-node-pushes", Subject::Rows(world)) => world.entropy = AntiEntropy::Guarded,
        ("damaged-disk-syncs", Subject::Rows(world)) => world.disk_loss = DiskLoss::Never,
        ("row-of-gone-bucket-waits", Subject::Rows(world)) => world.fates_are_known = true,
        ("suspects-read-again", Subject::Rows(world)) => world.suspects = Suspects::Count,
        ("block-lock-not-held", world) => {
            let locked = claim.subject("P|C (a copy of what may be collected)");
            *world = locked.expect("the size exists");
        }
        (_, Subject::Bench(case)) => {
            // A size with the same description has the same arrangement of nodes.
            let similar = claim.sizes.iter().find(|size| size.about == mutant.size.about);
            let WorldConfig::Bench(sound) = similar.unwrap_or(&claim.sizes[0]).particulars else {
                panic!("{} is not a workbench protocol", claim.name);
            };
            case.trial.subject = sound.subject;
        }
        (name, _) => panic!("`sound_world` does not restore the guard of {name}"),
    }
    world
}

#[test]
fn every_saved_counterexample_belongs_to_a_mutant() {
    let claims = claim::all();
    let mutants = claims.iter().flat_map(|claim| &claim.mutants);
    let files: BTreeSet<_> = mutants.map(|mutant| format!("{}.json", mutant.name)).collect();
    for entry in fs::read_dir(counterexamples()).unwrap() {
        let file = entry.unwrap().file_name().into_string().unwrap();
        assert!(files.contains(&file), "no mutant uses {file}");
    }
}

/// This mutant's world lacks a second guard in addition to the mutant's own. The counterexample must not be a violation
/// when only that second guard is missing, or it would not show that the mutant's own guard is needed. [`check_mutant`]
/// checks that for a saved counterexample.
#[test]
fn counterexample_of_proposal_kept_across_views_is_saved() {
    assert!(saved_counterexample("proposal-kept-across-views").is_some());
}

/// No size uses the worlds of these mutants, so a violation there could have a cause other than the flaw.
#[test]
fn worlds_used_only_by_mutants_pass_without_the_flaw() {
    for (claim, name) in
        [("C11", "page-of-oldest-layout"), ("C11", "new-owner-not-repaired"), ("progress", "gateways-elect")]
    {
        let claim = claim::find(claim).expect("the claim exists");
        let mutant = claim.mutants.iter().find(|mutant| mutant.name == name);
        let report = mutant.expect("the mutant exists").size.search();
        assert!(report.complete, "{name}: {:?}", report.failure);
    }
    // These worlds are too large for an exhaustive search, so they get random walks, as their mutants do.
    for name in ["new-owner-keeps-deleted", "new-owner-hides-tombstone"] {
        let claim = claim::find("C11").expect("the claim exists");
        let mutant = claim.mutants.into_iter().find(|mutant| mutant.name == name);
        let mut size = mutant.expect("the mutant exists").size;
        size.search = Search::Biased { seed: 6, walks: 3_000 };
        let report = size.search();
        assert!(report.failure.is_none(), "{name}: {:?}", report.failure);
    }
}

#[test]
fn every_claim_is_tested_above() {
    let names: Vec<&str> = claim::all().iter().map(|claim| claim.name).collect();
    let tested: Vec<String> = TESTED.iter().map(|name| name.replace('_', "-")).collect();
    assert_eq!(tested, names, "`claim_tests!` lists every claim, in order");
}

#[test]
fn every_flaw_of_the_specification_is_a_mutant_of_some_claim() {
    let number = |flaw: Flaw| flaw as usize;
    let listed: Vec<usize> = FLAWS.iter().copied().map(number).collect();
    assert_eq!(listed, (0..FLAWS.len()).collect::<Vec<_>>());
    let claims = claim::all();
    let covered = claims.iter().flat_map(|claim| &claim.mutants).filter_map(|mutant| mutant.flaw);
    assert_eq!(covered.map(number).collect::<BTreeSet<_>>(), listed.into_iter().collect());
}
