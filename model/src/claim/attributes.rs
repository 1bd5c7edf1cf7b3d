//! `attributes`: a change of an object's tags or ACL takes effect at most once. [`crate::worlds::attributes`]
//! explains the scripts.

use trellis_spec::flaw::Flaw;

use super::{Claim, Mutant, Size, WorldConfig};

const RESTORED: &str = "another client restores the earlier tags";
const OTHER_ATTRIBUTE: &str = "a change of the ACL races with one of the tags";
const THREE_WRITERS: &str = "changes of the tags and of the ACL race with each other";
const REPLACED: &str = "the object is replaced";

fn size(script: &'static str, description: &'static str, unique: impl Into<Option<usize>>) -> Size {
    Size::new(WorldConfig::Attributes, script, description, unique)
}

pub(super) fn claim() -> Claim {
    let mutant = |flaw, script, description| Mutant::rule(flaw, size(script, description, None));
    Claim {
        name: "attributes",
        sentence: "The reads and changes of an object's tags and ACL are linearizable, so a change takes effect at \
                   most once, even if its compare-and-swap has an unknown outcome and another client restores the \
                   earlier value.",
        source: "own",
        sizes: vec![
            size("T|G;U;G", RESTORED, 2_292),
            size("V:T|G;U;G", RESTORED, 1_920),
            size("T;G|A", OTHER_ATTRIBUTE, 1_469),
            size("V:T;G|A", OTHER_ATTRIBUTE, 1_128),
            size("T;G|X;G", THREE_WRITERS, 2_556),
            size("V:T;G;G|X", THREE_WRITERS, 2_017),
            size("T|A;G|U;G", THREE_WRITERS, 290_384),
            size("V:T|A;G|U;G", THREE_WRITERS, 218_904),
            size("T;G|P;G|X", REPLACED, 18_529),
            size("V:T;G|P;G|X", REPLACED, 26_279),
        ],
        mutants: vec![
            mutant(Flaw::AttributeChangeComparesValues, "T|G;U;G", RESTORED),
            mutant(Flaw::OtherAttributeSupersedes, "T;G|A", OTHER_ATTRIBUTE),
            mutant(Flaw::AttributeChangeUnsettled, "V:T;G;G|X", THREE_WRITERS),
        ],
    }
}
