//! Tracks which premises of the theorems have been true in some execution of the code.
//!
//! A theorem says nothing about the code if the mapping never produces a state in which its premise holds.

use super::execution::Execution;
use crate::proof::logic::{Formula, System};

/// The premises that have not been true so far, each with the name of its theorem.
#[derive(Clone, Debug, Default)]
pub struct Premises(Vec<(String, Formula)>);

impl Premises {
    /// The premises of all theorems of a system.
    pub fn of(system: &System) -> Self {
        let theorems = system.theorems.iter();
        let premises = theorems.flat_map(|theorem| {
            let premises = theorem.formula.premises().into_iter();
            premises.map(|premise| (theorem.name.clone(), premise))
        });
        Premises(premises.collect())
    }

    /// The names of the theorems with a premise that has not been true.
    pub fn unreached(&self) -> Vec<&str> {
        let mut names: Vec<&str> = self.0.iter().map(|(name, _)| name.as_str()).collect();
        names.dedup();
        names
    }

    /// Removes the premises that hold in the last state of an execution.
    pub(super) fn observe(&mut self, execution: &Execution<'_>) {
        (self.0).retain(|(_, premise)| !execution.run.holds(&execution.instance, premise));
    }
}
