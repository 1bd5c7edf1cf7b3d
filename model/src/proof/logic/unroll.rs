//! Unrolls a transition system for bounded model checking.
//!
//! The result has a copy of every mutable symbol for each step, and its axioms relate each copy to the previous one.
//! Its models are therefore exactly the executions with at most that many steps.

use std::collections::{BTreeMap, BTreeSet};

use super::formula::{Formula, Sort, Variable};
use super::system::{Kind, Named, Symbol, System, Update};

/// The terms that replace free variables.
type Terms = BTreeMap<Variable, Formula>;

/// An unrolled system under construction.
struct Unrolling<'a> {
    system: &'a System,
    result: System,
    /// For each symbol of the system, the index of its latest copy.
    state: Vec<usize>,
}

impl System {
    /// Returns a system without actions that is satisfiable if and only if some execution of at most `steps` steps ends
    /// in a state in which the closed formula `goal` holds.
    pub(crate) fn unrolled(&self, steps: usize, goal: &Formula) -> System {
        let mut unrolling =
            Unrolling { system: self, result: System::default(), state: (0..self.symbols.len()).collect() };
        (unrolling.result.symbols, unrolling.result.axioms) = (self.symbols.clone(), self.axioms.clone());
        for initial in &self.initial {
            let equation = equal(application(initial.symbol, &initial.pattern), initial.value.clone());
            unrolling.assume(equation.closed());
        }
        (1..=steps).for_each(|number| unrolling.add_step(number));
        unrolling.assume(unrolling.in_state(goal, &Terms::new()));
        unrolling.result
    }
}

impl Unrolling<'_> {
    /// Adds a step that takes one of the actions, or none.
    fn add_step(&mut self, number: usize) {
        let system = self.system;
        let variables: BTreeSet<&Variable> = system.actions.iter().flat_map(|action| &action.parameters).collect();
        let mut parameters = Terms::new();
        for variable in variables {
            let constant = self.constant(format!("{variable}.parameter{number}"), variable.sort());
            parameters.insert(*variable, constant);
        }
        let mut choices: Vec<Formula> = Vec::new();
        for action in &system.actions {
            let is_taken = self.constant(format!("{}.action{number}", action.name), Sort::Bool);
            let guards = action.guards.iter().map(|guard| &guard.formula);
            let conditions = (action.lets.iter().chain(guards)).map(|condition| self.in_state(condition, &parameters));
            let exclusions = choices.iter().map(|other| Formula::Not(Box::new(other.clone())));
            let requirement = conjunction(conditions.chain(exclusions));
            self.assume(Formula::Implies(Box::new([is_taken.clone(), requirement])));
            choices.push(is_taken);
        }
        let mut next_state = self.state.clone();
        for (index, symbol) in (system.symbols.iter().enumerate()).filter(|(_, symbol)| symbol.kind != Kind::Fixed) {
            let sorts = symbol.arguments.iter().zip(0..=u8::MAX);
            let arguments: Vec<Variable> = sorts.map(|(sort, number)| Variable::numbered(*sort, number)).collect();
            let mut value = application(self.state[index], &arguments);
            for (action, is_taken) in system.actions.iter().zip(&choices) {
                if let Some(update) = action.update(index) {
                    value = self.updated(update, is_taken, &parameters, &arguments, value);
                }
            }
            let name = format!("{}.state{number}", symbol.name);
            next_state[index] = self.declare(Symbol { name, ..symbol.clone() });
            self.assume(equal(application(next_state[index], &arguments), value).closed());
        }
        self.state = next_state;
    }

    /// The value of the update's symbol at `arguments` if the update applies there, and `otherwise` if not.
    fn updated(
        &self,
        update: &Update,
        is_taken: &Formula,
        parameters: &Terms,
        arguments: &[Variable],
        otherwise: Formula,
    ) -> Formula {
        let mut terms = parameters.clone();
        let mut conditions = vec![is_taken.clone()];
        for (variable, argument) in update.pattern.iter().zip(arguments) {
            let argument = Formula::Variable(*argument);
            match parameters.get(variable) {
                Some(parameter) => conditions.push(equal(argument, parameter.clone())),
                None => _ = terms.insert(*variable, argument),
            }
        }
        let value = self.in_state(&update.value, &terms);
        Formula::Choice(Box::new([conjunction(conditions), value, otherwise]))
    }

    /// Rewrites a formula so that it refers to the latest state, and replaces its free variables.
    fn in_state(&self, formula: &Formula, terms: &Terms) -> Formula {
        let mut rewritten = formula.clone();
        self.rewrite(&mut rewritten, terms);
        rewritten
    }

    fn rewrite(&self, formula: &mut Formula, terms: &Terms) {
        if let Formula::Variable(variable) = formula
            && let Some(term) = terms.get(variable)
        {
            *formula = term.clone();
            return;
        }
        if let Formula::Apply(symbol, _) = formula {
            *symbol = self.state[*symbol];
        }
        let mut unbound = terms.clone();
        unbound.retain(|variable, _| !formula.bound().contains(variable));
        (formula.operands_mut().iter_mut()).for_each(|operand| self.rewrite(operand, &unbound));
    }

    fn constant(&mut self, name: String, result: Sort) -> Formula {
        let symbol = Symbol { name, arguments: Vec::new(), result, kind: Kind::Fixed };
        application(self.declare(symbol), &[])
    }

    fn declare(&mut self, symbol: Symbol) -> usize {
        self.result.symbols.push(symbol);
        self.result.symbols.len() - 1
    }

    fn assume(&mut self, formula: Formula) {
        let name = String::new();
        self.result.axioms.push(Named { name, formula });
    }
}

fn application(symbol: usize, arguments: &[Variable]) -> Formula {
    Formula::Apply(symbol, arguments.iter().copied().map(Formula::Variable).collect())
}

fn equal(left: Formula, right: Formula) -> Formula {
    Formula::Equal(Box::new([left, right]))
}

fn conjunction(formulas: impl IntoIterator<Item = Formula>) -> Formula {
    let conjoined = (formulas.into_iter()).reduce(|left, right| Formula::And(Box::new([left, right])));
    conjoined.unwrap_or(Formula::Literal(true))
}
