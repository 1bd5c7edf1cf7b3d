//! Executes a transition [`System`] on a finite structure.
//!
//! A state is stored as the list of steps that led to it, and a symbol is evaluated by finding its latest update.
//! Updates have no quantifiers, so their results do not depend on the domains, which can therefore grow during a run.

use std::rc::Rc;

use super::formula::{Formula, Sort, Variable};
use super::system::{Action, Kind, Named, System};

/// The domains, and the values of the fixed symbols. Elements are numbers, and truth values are 0 and 1.
pub trait Structure {
    /// The number of elements of a sort.
    fn size(&self, sort: Sort) -> usize;
    /// The element with this index. The ordered sorts are compared as numbers.
    fn element(&self, sort: Sort, index: usize) -> u64;
    /// The value of a fixed symbol.
    fn fixed(&self, name: &str, arguments: &[u64]) -> u64;
}

/// A finite execution. Clones share their common steps.
#[derive(Clone)]
pub struct Run<'a> {
    system: &'a System,
    last: History<'a>,
}

/// Why a step is not possible.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Rejection {
    /// The system has no action with this name and these parameters.
    Unknown,
    /// No values of the remaining parameters satisfy the `let` conditions.
    Let,
    /// The guard with this name is false.
    Guard(String),
}

/// The last step of a run, which links to the earlier ones; `None` in the initial state.
type History<'a> = Option<Rc<Step<'a>>>;
type Bindings = Vec<(Variable, u64)>;

struct Step<'a> {
    action: &'a Action,
    arguments: Bindings,
    previous: History<'a>,
    number: usize,
}

/// Evaluates formulas in a state of a run.
struct Evaluator<'a, S> {
    system: &'a System,
    structure: &'a S,
    /// A stack in which later bindings shadow earlier ones.
    bindings: Bindings,
    /// A stack of the arguments of the applications that are being evaluated.
    arguments: Vec<u64>,
}

impl<'a> Run<'a> {
    /// The initial state.
    pub fn new(system: &'a System) -> Self {
        Run { system, last: None }
    }

    /// The number of steps so far.
    pub fn length(&self) -> usize {
        self.last.as_ref().map_or(0, |step| step.number)
    }

    /// The names of the actions so far, from the latest to the first.
    pub fn actions(&self) -> impl Iterator<Item = &'a str> {
        let steps = std::iter::successors(self.last.as_ref(), |step| step.previous.as_ref());
        steps.map(|step| step.action.name.as_str())
    }

    /// Takes a step. Parameters that are not given get the first values that satisfy the action's `let` conditions.
    pub fn step(
        &mut self,
        structure: &impl Structure,
        name: &str,
        arguments: &[(Variable, u64)],
    ) -> Result<(), Rejection> {
        let action = self.system.actions.iter().find(|action| action.name == name);
        let accepts = |action: &&Action| arguments.iter().all(|(variable, _)| action.parameters.contains(variable));
        let action = action.filter(accepts).ok_or(Rejection::Unknown)?;
        let mut unbound = action.parameters.clone();
        unbound.retain(|parameter| arguments.iter().all(|(variable, _)| variable != parameter));
        let mut evaluator = self.evaluator(structure, arguments.to_vec());
        let mut chosen = None;
        evaluator.any(&unbound, &mut |evaluator| {
            let holds = action.lets.iter().all(|formula| evaluator.holds(formula, &self.last));
            chosen = holds.then(|| evaluator.bindings.clone());
            holds
        });
        // If no values satisfy the `let` conditions, a false guard that does not need them is the more useful
        // explanation.
        let is_chosen = chosen.is_some();
        evaluator.bindings = chosen.unwrap_or_else(|| arguments.to_vec());
        let is_closed = |guard: &&Named| is_chosen || guard.formula.free().iter().all(|free| !unbound.contains(free));
        let mut guards = action.guards.iter().filter(is_closed);
        if let Some(guard) = guards.find(|guard| !evaluator.holds(&guard.formula, &self.last)) {
            return Err(Rejection::Guard(guard.name.clone()));
        }
        if !is_chosen {
            return Err(Rejection::Let);
        }
        self.last = Some(Rc::new(Step {
            action,
            arguments: evaluator.bindings,
            number: self.length() + 1,
            previous: self.last.take(),
        }));
        Ok(())
    }

    /// Whether a formula without free variables holds in the current state.
    pub fn holds(&self, structure: &impl Structure, formula: &Formula) -> bool {
        self.evaluator(structure, Vec::new()).holds(formula, &self.last)
    }

    /// The current value of a symbol, or `None` if no symbol has this name and number of arguments.
    pub fn value(&self, structure: &impl Structure, name: &str, arguments: &[u64]) -> Option<u64> {
        let mut symbols = self.system.symbols.iter();
        let symbol = symbols.position(|symbol| symbol.name == name && symbol.arguments.len() == arguments.len())?;
        let mut evaluator = self.evaluator(structure, Vec::new());
        evaluator.arguments.extend(arguments);
        Some(evaluator.lookup(symbol, 0, &self.last))
    }

    fn evaluator<'s, S>(&self, structure: &'s S, bindings: Bindings) -> Evaluator<'s, S>
    where
        'a: 's,
    {
        Evaluator { system: self.system, structure, bindings, arguments: Vec::new() }
    }
}

impl<S: Structure> Evaluator<'_, S> {
    fn holds(&mut self, formula: &Formula, state: &History<'_>) -> bool {
        self.value(formula, state) != 0
    }

    fn value(&mut self, formula: &Formula, state: &History<'_>) -> u64 {
        u64::from(match formula {
            Formula::Variable(variable) => return value_of(&self.bindings, *variable),
            Formula::Apply(symbol, arguments) => {
                let start = self.arguments.len();
                for argument in arguments {
                    let value = self.value(argument, state);
                    self.arguments.push(value);
                }
                let value = self.lookup(*symbol, start, state);
                self.arguments.truncate(start);
                return value;
            }
            Formula::Choice(parts) => {
                let branch = if self.holds(&parts[0], state) { 1 } else { 2 };
                return self.value(&parts[branch], state);
            }
            Formula::Literal(value) => *value,
            Formula::Not(body) => !self.holds(body, state),
            Formula::And(pair) => self.holds(&pair[0], state) && self.holds(&pair[1], state),
            Formula::Or(pair) => self.holds(&pair[0], state) || self.holds(&pair[1], state),
            Formula::Implies(pair) => !self.holds(&pair[0], state) || self.holds(&pair[1], state),
            Formula::Equal(pair) => self.value(&pair[0], state) == self.value(&pair[1], state),
            Formula::AtMost(_, pair) => self.value(&pair[0], state) <= self.value(&pair[1], state),
            Formula::Forall(variables, body) => !self.any(variables, &mut |inner| !inner.holds(body, state)),
            Formula::Exists(variables, body) => self.any(variables, &mut |inner| inner.holds(body, state)),
        })
    }

    /// Whether `test` holds for some values of the variables.
    fn any(&mut self, variables: &[Variable], test: &mut dyn FnMut(&mut Self) -> bool) -> bool {
        let Some((variable, rest)) = variables.split_first() else {
            return test(self);
        };
        (0..self.structure.size(variable.sort())).any(|index| {
            let element = self.structure.element(variable.sort(), index);
            self.bindings.push((*variable, element));
            let found = self.any(rest, test);
            self.bindings.pop();
            found
        })
    }

    /// The value of a symbol at the arguments that are on the stack from `start`.
    fn lookup(&mut self, symbol: usize, start: usize, mut state: &History<'_>) -> u64 {
        let system = self.system;
        let declared = &system.symbols[symbol];
        if declared.kind == Kind::Fixed {
            return self.structure.fixed(&declared.name, &self.arguments[start..]);
        }
        let depth = self.bindings.len();
        let update = loop {
            let Some(step) = state else {
                break system.initial.iter().find(|initial| initial.symbol == symbol);
            };
            state = &step.previous;
            let Some(update) = step.action.update(symbol) else {
                continue;
            };
            let mut pairs = update.pattern.iter().zip(&self.arguments[start..]);
            if pairs.all(|(variable, value)| !variable.is_parameter() || value_of(&step.arguments, *variable) == *value)
            {
                self.bindings.extend(&step.arguments);
                break Some(update);
            }
        };
        let Some(update) = update else {
            // The initial value is arbitrary.
            return self.structure.element(declared.result, 0);
        };
        let arguments = self.arguments[start..].iter().copied();
        self.bindings.extend(update.pattern.iter().copied().zip(arguments));
        let value = self.value(&update.value, state);
        self.bindings.truncate(depth);
        value
    }
}

fn value_of(bindings: &[(Variable, u64)], variable: Variable) -> u64 {
    let binding = bindings.iter().rev().find(|(bound, _)| *bound == variable);
    binding.expect("the parser rejects unbound variables").1
}
