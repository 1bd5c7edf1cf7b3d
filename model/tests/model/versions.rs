//! The worlds of versioned keys and of K2V items: their recorded seeds, and whether their searches are meaningful.
//!
//! The crate documentation of [`trellis_model`] defines claims, sizes, worlds and mutants. A size's `particulars` are
//! the configuration of its world.

use trellis_model::claim::{self, Claim, Effort, WorldConfig};
use trellis_model::search::check::Search;
use trellis_model::workbench::trial::Verdict;

const VERSION_CLAIMS: [&str; 6] = ["V1", "V2", "V3", "V4", "V5", "V7"];
const ITEM_CLAIMS: [&str; 5] = ["K1", "K2", "K3", "K4", "K5"];

fn find(name: &str) -> Claim {
    claim::find(name).expect("the claim exists")
}

/// After a change to the protocol or the walks, `cargo model mutants NAME` prints the new seed.
#[test]
fn each_mutant_fails_on_its_recorded_seed_and_only_because_of_its_flaw() {
    let claims = VERSION_CLAIMS.into_iter().chain(ITEM_CLAIMS).map(find);
    for mutant in claims.flat_map(|claim| claim.mutants) {
        let Search::Biased { seed, .. } = mutant.size.search else {
            panic!("{} has no recorded seed", mutant.name);
        };
        let guarantee = if let WorldConfig::Versions(setup) = mutant.size.particulars {
            setup.only.expect("one guarantee").name()
        } else if let WorldConfig::Causal(setup) = mutant.size.particulars {
            setup.only.expect("one guarantee").name()
        } else {
            panic!("{} belongs to another world", mutant.name);
        };
        let failure = mutant.search_as(Search::Biased { seed, walks: 1 }).failure;
        let violated = failure.map(|failure| failure.property);
        assert_eq!(violated, Some(guarantee), "{}", mutant.name);

        let sound = mutant.size.search_as(Search::Biased { seed, walks: 200 });
        assert!(sound.failure.is_none(), "{}: {:?}", mutant.name, sound.failure);
    }
}

#[test]
fn both_engines_find_the_same_number_of_states() {
    compare_engines(&VERSION_CLAIMS.map(find), 10_000);
    compare_engines(&ITEM_CLAIMS.map(find), 3_000);
}

/// Compares the engines on the small sizes that have fewer than `states_max` states.
fn compare_engines(claims: &[Claim], states_max: usize) {
    let sizes = claims.iter().flat_map(|claim| &claim.sizes);
    let sizes: Vec<_> = sizes
        .filter(|size| size.effort == Effort::Small && size.search == Search::Exhaustive)
        .filter(|size| size.unique < Some(states_max))
        .collect();
    assert!(!sizes.is_empty());
    for size in sizes {
        let report = size.search_as(Search::Plain(usize::MAX));
        assert!(report.complete, "{}: {:?}", size.title(), report.failure);
        assert_eq!(Some(report.unique), size.unique, "{}", size.title());
    }
}

mod extended {
    use super::*;

    #[test]
    #[ignore = "extended"]
    fn random_walks_run_every_operation_to_a_definite_result() {
        for size in VERSION_CLAIMS.map(find).iter().flat_map(|claim| &claim.sizes) {
            // Skip the sizes that are expected to violate their claim, because their searches stop at the violation.
            if let (Search::Biased { seed, .. }, Verdict::Kept) = (size.search, size.verdict()) {
                let report = size.search_as(Search::Biased { seed, walks: 200 });
                assert!(report.never.is_empty(), "{}: {:?}", size.title(), report.never);
            }
        }
    }

    /// Only small sizes are tested, because large ones need more walks. For large sizes, `cargo model check` reports the
    /// outcomes that were never reached.
    #[test]
    #[ignore = "extended"]
    fn random_walks_run_every_item_operation_to_success() {
        for size in ITEM_CLAIMS.map(find).iter().flat_map(|claim| &claim.sizes) {
            // Skip the sizes that are expected to violate their claim, because their searches stop at the violation.
            if let (Effort::Small, Search::Biased { seed, .. }, Verdict::Kept) =
                (size.effort, size.search, size.verdict())
            {
                let report = size.search_as(Search::Biased { seed, walks: 300 });
                assert!(report.never.is_empty(), "{}: {:?}", size.title(), report.never);
            }
        }
    }
}
