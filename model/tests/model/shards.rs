//! The world of range shards: its recorded seeds, and whether its searches are meaningful.
//!
//! The crate documentation of [`trellis_model`] defines claims, sizes, worlds and mutants.

use trellis_model::claim::{self, Claim, Effort};
use trellis_model::search::check::Search;

const SHARD_CLAIMS: [&str; 4] = ["S1", "S2", "S3", "S4"];
const LOCAL_READ_CLAIMS: [&str; 5] = ["L1", "L2", "L3", "L4", "A2"];

fn find(name: &str) -> Claim {
    claim::find(name).expect("the claim exists")
}

/// After a change to the protocol or the walks, `cargo model mutants NAME` prints the new seed.
#[test]
fn each_mutant_fails_on_its_recorded_seed_and_only_because_of_its_flaw() {
    let claims = SHARD_CLAIMS.into_iter().chain(LOCAL_READ_CLAIMS).map(find);
    for mutant in claims.flat_map(|claim| claim.mutants) {
        let Search::Biased { seed, .. } = mutant.size.search else {
            panic!("{} has no recorded seed", mutant.name);
        };
        let flawed = mutant.search_as(Search::Biased { seed, walks: 1 });
        assert!(flawed.failure.is_some(), "{}", mutant.name);

        let sound = mutant.size.search_as(Search::Biased { seed, walks: 100 });
        assert!(sound.failure.is_none(), "{}: {:?}", mutant.name, sound.failure);
    }
}

mod extended {
    use super::*;

    #[test]
    #[ignore = "extended"]
    fn random_walks_finish_every_operation_move_and_layout_change() {
        for size in SHARD_CLAIMS.map(find).iter().flat_map(|claim| &claim.sizes) {
            if let (Search::Biased { seed, .. }, Effort::Small) = (size.search, size.effort) {
                let report = size.search_as(Search::Biased { seed, walks: 100 });
                assert!(report.never.is_empty(), "{}: {:?}", size.title(), report.never);
            }
        }
    }
}
