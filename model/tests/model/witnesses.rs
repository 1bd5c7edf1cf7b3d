//! The "sometimes" properties, which show that a search has reached the situations that its claim is about.
//!
//! A *claim* is a property that the checker verifies, and a *size* is a bounded configuration in which it is checked.

use trellis_model::claim::{self, Effort, Size};
use trellis_model::program::{self, Outcome};
use trellis_model::search::check::{Engine, Search};
use trellis_model::workbench::trial::Verdict;

/// Checks the first size of a claim with another search, and returns the outcome and the output.
fn check_first_size(name: &str, search: Search) -> (Outcome, String) {
    let mut claim = claim::find(name).expect("the claim exists");
    claim.sizes.truncate(1);
    (claim.sizes[0].search, claim.sizes[0].unique) = (search, None);
    let mut output = Vec::new();
    let outcome = program::check(&mut output, &claim, |_| true, Engine::Stateright, None);
    (outcome.expect("the output is in memory"), String::from_utf8_lossy(&output).into_owned())
}

/// The first walks of a size, or `None` if it has fewer or is not searched by walks.
fn first_walks(size: &Size, count: usize) -> Option<Search> {
    const STATES_PER_WALK: usize = 50;
    match size.search {
        Search::Biased { seed, walks } => (count <= walks).then_some(Search::Biased { seed, walks: count }),
        Search::Walks { seed, states: total } => {
            let states = count * STATES_PER_WALK;
            (states <= total).then_some(Search::Walks { seed, states })
        }
        Search::Exhaustive | Search::Nearest(_) | Search::Strides | Search::Plain(_) => None,
    }
}

#[test]
fn check_fails_if_the_walks_never_meet_a_sometimes_property() {
    for (name, property) in [
        ("C1", "a read found a write"),
        ("V1", "every operation returns a definite result"),
        ("L3", "an offline read finds an object"),
        ("A2", "an offline read returns an unconfirmed write"),
        ("A2", "a content-addressed read finds an object"),
    ] {
        let (outcome, output) = check_first_size(name, Search::Biased { seed: 0, walks: 0 });
        assert_eq!(outcome, Outcome::Otherwise, "{output}");
        assert!(output.contains("FAILS") && output.contains(property), "{output}");
        let (outcome, output) = check_first_size(name, Search::Biased { seed: 0, walks: 200 });
        assert_eq!(outcome, Outcome::AsClaimed, "{output}");
    }
}

mod extended {
    use super::*;

    /// The tests do not run the large sizes, so a size that cannot pass would otherwise be noticed only when the slow, deep
    /// tests are run.
    #[test]
    #[ignore = "extended"]
    fn walks_of_large_sizes_meet_their_sometimes_properties() {
        let mut problems = Vec::new();
        for claim in claim::all() {
            for size in
                (claim.sizes.iter()).filter(|size| size.effort == Effort::Large && size.verdict() == Verdict::Kept)
            {
                let mut unreached = Vec::new();
                for search in (0..).map_while(|exponent| first_walks(size, 4_usize.pow(exponent))) {
                    unreached = size.search_as(search).never;
                    if unreached.is_empty() {
                        break;
                    }
                }
                if !unreached.is_empty() {
                    problems.push(format!("{} {}: {unreached:?}", claim.name, size.title()));
                }
            }
        }
        assert!(problems.is_empty(), "{}", problems.join("\n"));
    }
}
