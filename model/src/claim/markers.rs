//! `markers`: a range poll omits no purged deletion. `worlds/decisions/markers.rs` explains the scripts.

use trellis_spec::flaw::Flaw;

use super::Claim;
use super::decisions::{mutant, size};
use crate::worlds::decisions::Topic;

pub(super) fn claim() -> Claim {
    let size = |script, states| size(Topic::Markers, script, states);
    let mutant = |flaw, script| mutant(flaw, Topic::Markers, script);
    Claim {
        name: "markers",
        sentence: "A range poll reports every deletion since its marker or rejects the marker, even if the tombstone has \
                   been purged and the clocks are skewed. It never rejects a client that polls continuously.",
        source: "own",
        sizes: vec![size("TCDG", 26_896), size("c:TCDG", 3_058)],
        mutants: vec![
            mutant(Flaw::ExpiredMarkerAccepted, "TCDG"),
            mutant(Flaw::MarkerExpiryIgnoresSkew, "TCDG"),
            mutant(Flaw::MarkerExpiryIgnoresDelay, "TCDG"),
            mutant(Flaw::IdleMarkerNotRenewed, "c:TC"),
            mutant(Flaw::PollOutlastsMarker, "c:TC"),
        ],
    }
}
