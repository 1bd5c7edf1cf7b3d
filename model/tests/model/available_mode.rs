//! Most mutants are checked in strict mode, in which a write takes effect at most once. Internal rows use available
//! mode, so these tests check mutants of layout transitions in that mode too.
//!
//! The crate documentation of [`trellis_model`] defines claims, sizes, worlds and mutants.

use trellis_model::claim;
use trellis_model::search::check::Search;
use trellis_model::worlds::rows::World;
use trellis_model::worlds::rows::search::search;
use trellis_spec::flaw::Flaw;

const WALKS_MAX: usize = 1_000_000;

fn flawed_world(claim: &str, title: &str, flaw: Flaw) -> World {
    let claim = claim::find(claim).expect("the claim exists");
    let size = claim.sizes.iter().find(|size| size.title() == title);
    let world = size.expect("a size with that title").subject(Some(flaw));
    world.rows().expect("the world is a world of rows")
}

#[test]
fn breadth_first_searches_detect_flaws() {
    for (claim, title, flaw) in [
        ("C6", "W;R|W (available, A, then B)", Flaw::ServesOlderLo),
        ("C6", "W;R|W (available, A, then B)", Flaw::AnswersKeptAcrossViews),
        ("C7", "W|W (available, A, then AB)", Flaw::PullDoesNotWedge),
        ("C9", "W|DEL;R (available, A, then A again)", Flaw::FloorUnchecked),
        ("C9", "W|DEL;R (available, A, then A again)", Flaw::ForgetsWhilePulling),
    ] {
        let report = search(&flawed_world(claim, title, flaw), Search::Nearest(usize::MAX));
        assert!(report.failure.is_some(), "{title} with {flaw:?}");
    }
}

/// Some violations appear only once in thousands of walks, so the seed of one is recorded. After a change to the protocol
/// or the walks, the failure shows the new seeds.
#[test]
fn walks_detect_flaws_on_their_recorded_seeds() {
    use Flaw::{EarlierMajorityCounts, FloorNotSynced, ForgetsAfterMajority, QuorumOfNewest, ReadOfOldest};
    let mut outdated = Vec::new();
    for (claim, title, flaw, seed) in [
        ("C6", "W;R|W;R (available, ABC, then BCD)", ReadOfOldest, 299),
        ("C6", "W|IM|RR (available, ABC, BCD, CDE)", EarlierMajorityCounts, 11),
        ("C7", "W;W|IM (available, ABC, BCD, CDE)", QuorumOfNewest, 0),
        ("C7", "W;W|IM (available, ABC, BCD, CDE)", EarlierMajorityCounts, 7),
        ("C9", "INM|R;DEL;R (available, AB, A, AB)", FloorNotSynced, 6),
        ("C9", "W;DEL|W;R (available, ABC, then BCD)", ForgetsAfterMajority, 3_120),
    ] {
        let world = flawed_world(claim, title, flaw);
        let detects = |seed: &u64| search(&world, Search::Biased { seed: *seed, walks: 1 }).failure.is_some();
        let first = (seed..).take(WALKS_MAX).find(detects);
        let first = first.unwrap_or_else(|| panic!("{title} does not detect {flaw:?}"));
        if first != seed {
            outdated.push(format!("{title} with {flaw:?} needs the seed {first}"));
        }
    }
    assert!(outdated.is_empty(), "{}", outdated.join("; "));
}
