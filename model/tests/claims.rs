//! Checks every claim at its small sizes, and every mutant.
//!
//! The crate documentation of [`trellis_model`] defines claims, sizes, worlds and mutants. A failure's `way` is its
//! counterexample. A size's `particulars` are the configuration of its world.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use trellis_model::claim::transcript::Scenario;
use trellis_model::claim::{self, Claim, Counterexample, Effort, WorldConfig};
use trellis_model::program::is_as_recorded;
use trellis_model::search::check::Search;
use trellis_model::workbench::trial::Verdict;
use trellis_model::worlds::rows;
use trellis_model::worlds::rows::search::search;
use trellis_model::worlds::rules::FLAWS;
use trellis_spec::flaw::Flaw;

/// With glibc's allocator, a search spends a fifth of its time allocating.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn check_claim(name: &str) {
    let claim: Claim = claim::find(name).expect("the claim exists");
    let small: Vec<_> = claim.sizes.iter().filter(|size| size.effort == Effort::Small).collect();
    assert!(
        !small.is_empty() && !claim.mutants.is_empty(),
        "{name} has no small size or no mutant"
    );
    for size in small {
        let report = size.search();
        if size.verdict() == Verdict::Kept {
            let is_random_walk = matches!(size.search, Search::Biased { .. });
            let complete = report.complete || is_random_walk;
            assert!(complete, "{name} {}: {:?}", size.title(), report.failure);
            assert_eq!(Some(report.unique), size.unique, "{name} {}", size.title());
        }
        let as_recorded = is_as_recorded(size, &report);
        assert!(as_recorded, "{name} {} never: {:?}", size.title(), report.never);
    }
    for mutant in &claim.mutants {
        let report = mutant.search();
        assert!(report.failure.is_some(), "{name} does not detect {}", mutant.name);
        // A transcript is the result of replaying the steps in their saved form.
        if let Some(Counterexample::Told(text)) = report.failure.map(|failure| failure.way) {
            assert!(text.contains("\nviolated: "), "{} is not replayed: {text}", mutant.name);
        }
    }
}

#[test]
fn c1_read_after_write() {
    check_claim("C1");
}

#[test]
fn c2_read_after_read() {
    check_claim("C2");
}

#[test]
fn c3_unconditional() {
    check_claim("C3");
}

#[test]
fn c4_conditional() {
    check_claim("C4");
}

#[test]
fn c5_conditional_results() {
    check_claim("C5");
}

#[test]
fn c10_blocks() {
    check_claim("C10");
}

#[test]
fn c11_listing() {
    check_claim("C11");
}

#[test]
fn c12_deletion() {
    check_claim("C12");
}

#[test]
fn c13_force() {
    check_claim("C13");
}

#[test]
fn c14_events() {
    check_claim("C14");
}

#[test]
fn c15_corruption() {
    check_claim("C15");
}

#[test]
fn c6_transition() {
    check_claim("C6");
}

#[test]
fn c7_replicas() {
    check_claim("C7");
}

#[test]
fn c8_liveness() {
    check_claim("C8");
}

#[test]
fn c9_tombstones() {
    check_claim("C9");
}

#[test]
fn v1_versions_linearizable() {
    check_claim("V1");
}

#[test]
fn v2_versions_durable() {
    check_claim("V2");
}

#[test]
fn v3_versions_ordered() {
    check_claim("V3");
}

#[test]
fn v4_versions_atomic_listing() {
    check_claim("V4");
}

#[test]
fn v5_versions_locked() {
    check_claim("V5");
}

#[test]
fn v6_versions_keep_their_blocks() {
    check_claim("V6");
}

#[test]
fn v7_enabling_versioning() {
    check_claim("V7");
}

#[test]
fn k1_item_reads_acknowledged() {
    check_claim("K1");
}

#[test]
fn k2_item_replaced_stays_gone() {
    check_claim("K2");
}

#[test]
fn k3_item_reads_monotonic() {
    check_claim("K3");
}

#[test]
fn k4_item_polls() {
    check_claim("K4");
}

#[test]
fn k5_item_tokens() {
    check_claim("K5");
}

#[test]
fn k6_item_index() {
    check_claim("K6");
}

#[test]
fn s1_registers_across_moves() {
    check_claim("S1");
}

#[test]
fn s2_tombstones_and_blocks_across_moves() {
    check_claim("S2");
}

#[test]
fn s3_listings_and_deletion_across_moves() {
    check_claim("S3");
}

#[test]
fn s4_versions_across_moves() {
    check_claim("S4");
}

#[test]
fn q1_search() {
    check_claim("Q1");
}

#[test]
fn l1_local_reads_chosen() {
    check_claim("L1");
}

#[test]
fn l2_local_reads_bounded() {
    check_claim("L2");
}

#[test]
fn l3_offline_reads() {
    check_claim("L3");
}

#[test]
fn l4_session_reads() {
    check_claim("L4");
}

#[test]
fn a2_content_addressed_reads() {
    check_claim("A2");
}

/// Defines a test for each supporting claim and workbench protocol. The claim has the name of the test, with hyphens
/// for underscores.
macro_rules! claim_tests {
    ($($test:ident,)+) => {
        $(
            #[test]
            fn $test() {
                check_claim(&stringify!($test).replace('_', "-"));
            }
        )+
    };
}

claim_tests! {
    usage,
    holds,
    version_skips,
    key_deletion,
    revocation,
    lifecycle_pause,
    older_peers,
    sole_replica,
    stale_copy,
    date,
    derived_rows,
    replica_step,
    annotation_locks,
    lifecycle,
    emptiness,
    uploads,
    grace,
    read_modes,
    version_pages,
    cleanup,
    healing,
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

/// This mutant's world lacks a second guard in addition to the mutant's own. The counterexample must not be a violation
/// when only that second guard is missing, or it would not show that the mutant's own guard is needed.
#[test]
fn counterexample_of_proposal_kept_across_views_needs_its_flaw() {
    let claim = claim::find("C6").expect("the claim exists");
    let mut mutants = claim.mutants.iter();
    let mutant = mutants.find(|mutant| mutant.name == "proposal-kept-across-views");
    let mutant = mutant.expect("the claim or mutant exists");
    let Counterexample::Walked(trace) = mutant.search().failure.expect("the mutant is detected").way else {
        panic!("a counterexample in the world of rows has a trace")
    };
    let scenario = Scenario::of(
        claim.name,
        mutant.name,
        &mutant.world().expect("the world is a world of rows"),
        trace,
    );
    let replayed = scenario.replay_in(&mutant.size.world().expect("the world is a world of rows"));
    assert!(replayed.is_err() || replayed.is_ok_and(|walk| walk.verdict == rows::Verdict::AnswersRight));
}

/// No size uses the worlds of these mutants, so a violation there could have a cause other than the flaw.
#[test]
fn worlds_used_only_by_mutants_pass_without_the_flaw() {
    for (claim, name) in [
        ("C11", "page-of-oldest-layout"),
        ("C11", "new-owner-not-repaired"),
        ("progress", "gateways-elect"),
    ] {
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

/// Most mutants are checked in strict mode, in which a write takes effect at most once. Nodes use available mode by
/// default, so this test checks mutants in that mode too.
#[test]
fn flaws_are_detected_in_available_mode_during_transitions() {
    use Flaw::{
        AnswersKeptAcrossViews, EarlierMajorityCounts, FloorNotSynced, FloorUnchecked, ForgetsAfterMajority,
        ForgetsWhilePulling, PullDoesNotWedge, QuorumOfNewest, ReadOfOldest, ServesOlderLo,
    };
    let sizes: [(&str, &str, &[Flaw]); 8] = [
        (
            "C6",
            "W;R|W (available, A, then B)",
            &[ServesOlderLo, AnswersKeptAcrossViews],
        ),
        ("C6", "W;R|W;R (available, ABC, then BCD)", &[ReadOfOldest]),
        ("C6", "W|IM|RR (available, ABC, BCD, CDE)", &[EarlierMajorityCounts]),
        ("C7", "W|W (available, A, then AB)", &[PullDoesNotWedge]),
        (
            "C7",
            "W;W|IM (available, ABC, BCD, CDE)",
            &[QuorumOfNewest, EarlierMajorityCounts],
        ),
        (
            "C9",
            "W|DEL;R (available, A, then A again)",
            &[FloorUnchecked, ForgetsWhilePulling],
        ),
        ("C9", "INM|R;DEL;R (available, AB, A, AB)", &[FloorNotSynced]),
        ("C9", "W;DEL|W;R (available, ABC, then BCD)", &[ForgetsAfterMajority]),
    ];
    for (claim, title, flaws) in sizes {
        let claim = claim::find(claim).expect("the claim exists");
        let size = claim.sizes.iter().find(|size| size.title() == title);
        let size = size.expect("a size with that title");
        // Some violations appear only after thousands of walks. A search ends at its first violation.
        let mut longer = size.search;
        if let Search::Biased { walks, .. } = &mut longer {
            *walks *= 20;
        }
        for flaw in flaws {
            let world = size.subject(Some(*flaw)).rows().expect("the world is a world of rows");
            let detected = search(&world, longer).failure.is_some();
            assert!(detected, "{title} without guard {}", *flaw as u16);
        }
    }
}

#[test]
fn layout_checks_page_lists_every_mutant_once() {
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/design/layout-checks.md");
    let page = fs::read_to_string(file).expect("the documentation page exists");
    let (_, rest) = page
        .split_once("### All mutants, by what goes wrong\n")
        .expect("the page has the table of mutants");
    let (table, _) = rest.split_once("\n## ").expect("another section follows the table");
    let mut listed: Vec<&str> = table.split('`').skip(1).step_by(2).collect();
    let claims = claim::all();
    let mutants = claims.iter().flat_map(|claim| &claim.mutants);
    let trellis_mutants = mutants.filter(|mutant| !matches!(mutant.size.particulars, WorldConfig::Bench(_)));
    let mut defined: Vec<&str> = trellis_mutants.map(|mutant| mutant.name).collect();
    listed.sort_unstable();
    defined.sort_unstable();
    assert_eq!(listed, defined);
}

#[test]
fn every_claim_is_tested_above() {
    let names: Vec<&str> = claim::all().iter().map(|claim| claim.name).collect();
    let tested = "C1 C2 C3 C4 C5 C6 C7 C8 C9 C10 C11 C12 C13 C14 C15 V1 V2 V3 V4 V5 V6 V7 K1 K2 K3 K4 K5 K6 S1 S2 S3 \
                  S4 Q1 L1 L2 L3 L4 A2 usage holds version-skips key-deletion revocation lifecycle-pause older-peers \
                  sole-replica stale-copy date derived-rows replica-step annotation-locks lifecycle emptiness \
                  uploads grace read-modes version-pages cleanup healing elect durable whole progress quorums abd caspaxos \
                  primary-backup chain craq craq-eventual craq-bounded fawn-kv hibari hyperdex chainreaction \
                  chainreaction-geo elastic elastic-pair elastic-ring trellis lww k2v";
    let tested: Vec<&str> = tested.split(' ').collect();
    assert_eq!(names, tested, "each claim has a test above, and its name in this list");
}

#[test]
fn every_flaw_of_the_specification_is_a_mutant_of_some_claim() {
    let number = |flaw: Flaw| flaw as usize;
    let listed: Vec<usize> = FLAWS.iter().copied().map(number).collect();
    assert_eq!(listed, (0..FLAWS.len()).collect::<Vec<_>>());
    let claims = claim::all();
    let covered = claims
        .iter()
        .flat_map(|claim| &claim.mutants)
        .filter_map(|mutant| mutant.flaw);
    assert_eq!(
        covered.map(number).collect::<BTreeSet<_>>(),
        listed.into_iter().collect()
    );
}
