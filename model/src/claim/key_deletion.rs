//! `key-deletion`: no write takes effect after its encryption key was erased, and a locked version keeps its key.
//!
//! Each letter of a script is a write through that node, which locks a version if it is in lower case. See
//! [`crate::worlds::key_deletion`].

use trellis_spec::flaw::Flaw;

use super::{Claim, Mutant, Size, WorldConfig};

pub(super) fn claim() -> Claim {
    let mutant = |flaw| Mutant::rule(flaw, size("Aa", "a write and a lock through one node", None));
    Claim {
        name: "key-deletion",
        sentence: "A write that uses an encryption key takes effect before the key is erased or never, however long the \
                   writer or its messages are delayed. The key of a locked version is not erased, and nothing else can \
                   block the deletion.",
        source: "own",
        sizes: vec![
            size("AA", "two writes through one node", 2_465),
            size("Aa", "a write and a lock through one node", 2_536),
            size("AAb", "two writes through one node, and a lock through another", 48_171),
        ],
        mutants: [
            Flaw::KeyReadBeforeIntent,
            Flaw::MarkedKeyAdmitsWrites,
            Flaw::UndecidedIntentReused,
            Flaw::IntentsListedBeforeMark,
            Flaw::KeyErasedWithoutFence,
            Flaw::LocksScannedBeforeFence,
        ]
        .map(mutant)
        .into(),
    }
}

/// Each letter of the script is a write through that node, during which an encryption key is deleted.
fn size(script: &'static str, description: &'static str, unique: impl Into<Option<usize>>) -> Size {
    Size::new(WorldConfig::Keys, script, description, unique)
}
