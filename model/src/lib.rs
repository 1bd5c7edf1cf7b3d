//! Model checking of the Trellis protocols.
//!
//! - A [`World`](worlds::rows::World) runs the code of `trellis-spec` under every interleaving of messages, message
//!   losses and crashes that its configuration allows.
//! - A [`claim`] is a property of the protocols. It lists the *sizes* (configurations of a world) at which it is
//!   checked, and the [mutants](claim::Mutant) that it must detect.
//! - A [`trace`] records the protocol steps of a running node, so that they can be replayed against the same code.
//! - The [`workbench`] compares other replication protocols with those of Trellis.
//!
//! `docs/concepts/glossary.md` defines the terms of this crate, such as view, gate and fence.

/// Keeps moved modules available at their released paths.
macro_rules! moved {
    ($($old:ident => $($new:ident)::+,)+) => {
        $(
            #[deprecated(note = "this module has moved")]
            #[doc(hidden)]
            pub mod $old {
                pub use crate::$($new)::+::*;
            }
        )+
    };
}

pub mod claim;
pub mod operations;
pub mod parts;
pub mod program;
pub mod proof;
pub mod protocols;
pub mod search;
pub mod story;
pub mod sweep;
pub mod trace;
pub mod workbench;
pub mod worlds;

moved! {
    block => worlds::blocks,
    coordinator => operations::coordinator,
    deletion => operations::deletion,
    drain => worlds::rows::search::drain,
    engine => search::engine,
    history => search::history,
    invariant => worlds::rows::search::invariant,
    listing => operations::listing,
    mermaid => story::mermaid,
    operation => operations::operation,
    rules => worlds::rules,
    script => operations::script,
    svg => story::svg,
    sync => operations::sync,
    transcript => claim::transcript,
    value => operations::value,
    walk => story::walk,
    world => worlds::rows,
}

/// The search types and functions, at their released path.
#[deprecated(note = "this module has moved")]
#[doc(hidden)]
pub mod check {
    pub use crate::claim::{Report, Way};
    pub use crate::search::check::{Engine, Failure, Search};
    pub use crate::worlds::rows::search::{Trace, search};
}
