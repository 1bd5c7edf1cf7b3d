//! Tests of the *exceptions*, the known cases in which a claim does not hold, and of their sizes and documentation.
//! `claims.rs` checks that each size is violated.
//!
//! The crate documentation of [`trellis_model`] defines claims, sizes, worlds and mutants.

use trellis_model::claim::{self, Size};
use trellis_model::search::check::Search;
use trellis_model::worlds::exception::Exception;

const PAGE: &str = include_str!("../../../docs/concepts/consistency-and-durability.md");

/// The sizes that expect an exception, with the names of their claims.
fn sizes() -> Vec<(&'static str, Exception, Size)> {
    let of_claim = |claim: claim::Claim| {
        let sizes = claim.sizes.into_iter();
        sizes.filter_map(move |size| Some((claim.name, size.exception?, size)))
    };
    claim::all().into_iter().flat_map(of_claim).collect()
}

#[test]
fn the_consistency_page_lists_each_exception_with_the_claims_that_expect_it() {
    let sizes = sizes();
    let page = PAGE.split_whitespace().collect::<Vec<_>>().join(" ");
    for exception in Exception::ALL {
        let expecting = sizes.iter().filter(|(_, expected, _)| expected == exception);
        let claims: Vec<&str> = expecting.map(|(claim, ..)| *claim).collect();
        let heading = format!("**{}** ({}).", exception.title(), claims.join(", "));
        assert!(!claims.is_empty() && page.contains(&heading), "{heading}");
    }
}

#[test]
fn a_size_that_expects_an_exception_is_violated_for_no_other_reason() {
    for (claim, exception, size) in sizes() {
        let title = size.title();
        if let Search::Biased { seed, .. } = size.search {
            let tolerant = Size { exception: None, ..size }.search_as(Search::Biased { seed, walks: 100 });
            assert!(tolerant.failure.is_none(), "{claim} {title}: {:?}", tolerant.failure);
        } else {
            // In the world of rows, an exception has its own property.
            let violated = size.search().failure.map(|failure| failure.property);
            assert_eq!(violated, Some(exception.title()), "{claim} {title}");
        }
    }
}
