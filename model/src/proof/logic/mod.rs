//! Transition systems in many-sorted first-order logic. `verification/proof/README.md` describes the notation.

mod formula;
mod parser;
mod run;
mod system;
mod unroll;

pub use formula::{Formula, Sort, Variable};
pub use run::{Rejection, Run, Structure};
pub use system::{Action, Kind, Named, Symbol, System, Update};
