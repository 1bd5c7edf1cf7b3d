//! Formulas and terms.

use std::collections::BTreeSet;
use std::fmt;

/// The type of a term.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Sort {
    /// A node.
    Node,
    /// A set of nodes.
    Set,
    /// One broadcast of one coordinator.
    Round,
    /// A stamp or ballot. Stamps are totally ordered.
    Stamp,
    /// A layout version. Layouts are totally ordered.
    Layout,
    /// A truth value.
    Bool,
}

/// A variable. Its name is a letter, which determines the sort, and an optional digit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Variable {
    letter: u8,
    digit: Option<u8>,
    sort: Sort,
}

/// A formula or a term.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Formula {
    /// `true` or `false`.
    Literal(bool),
    /// A variable.
    Variable(Variable),
    /// The symbol with this index in [`System::symbols`](super::System::symbols), applied to arguments.
    Apply(usize, Vec<Formula>),
    /// Negation.
    Not(Box<Formula>),
    /// Conjunction.
    And(Box<[Formula; 2]>),
    /// Disjunction.
    Or(Box<[Formula; 2]>),
    /// Implication.
    Implies(Box<[Formula; 2]>),
    /// Equality of terms, or equivalence of formulas.
    Equal(Box<[Formula; 2]>),
    /// `<=` in an ordered sort.
    AtMost(Sort, Box<[Formula; 2]>),
    /// If-then-else: the condition and the two branches.
    Choice(Box<[Formula; 3]>),
    /// Universal quantification.
    Forall(Vec<Variable>, Box<Formula>),
    /// Existential quantification.
    Exists(Vec<Variable>, Box<Formula>),
}

impl Sort {
    /// The sorts that variables range over.
    pub const DOMAINS: [Sort; 5] = [Sort::Node, Sort::Set, Sort::Round, Sort::Stamp, Sort::Layout];
    /// The ordered sorts, and the names of their least elements.
    pub const ORDERED: [(Sort, &str); 2] = [(Sort::Stamp, "zero"), (Sort::Layout, "first")];

    /// The name in a `.sys` file.
    pub fn name(self) -> &'static str {
        match self {
            Sort::Node => "node",
            Sort::Set => "set",
            Sort::Round => "round",
            Sort::Stamp => "stamp",
            Sort::Layout => "layout",
            Sort::Bool => "formula",
        }
    }
}

impl Variable {
    /// The variable with this name, if it is a valid one.
    pub fn parse(name: &str) -> Option<Variable> {
        let (letter, digit) = match *name.as_bytes() {
            [letter] => (letter, None),
            [letter, digit] if digit.is_ascii_digit() => (letter, Some(digit)),
            _ => return None,
        };
        let sort = match letter.to_ascii_lowercase() {
            b'n' | b'm' => Sort::Node,
            b'q' => Sort::Set,
            b'r' | b'p' => Sort::Round,
            b's' | b't' | b'b' => Sort::Stamp,
            b'l' | b'k' | b'h' | b'c' | b'e' => Sort::Layout,
            _ => return None,
        };
        Some(Variable { letter, digit, sort })
    }

    /// The upper-case (implicitly quantified) variable of this sort with this number. `sort` must be one of
    /// [`Sort::DOMAINS`].
    pub(super) fn numbered(sort: Sort, number: u8) -> Variable {
        let letter = b"NQRSL"[sort as usize];
        let digit = Some(b'0'.wrapping_add(number));
        Variable { letter, digit, sort }
    }

    /// The sort that the variable's letter determines.
    pub fn sort(self) -> Sort {
        self.sort
    }

    /// Whether the name is in lower case, like those of an action's parameters. Upper-case variables are implicitly
    /// quantified.
    pub fn is_parameter(self) -> bool {
        self.letter.is_ascii_lowercase()
    }
}

impl fmt::Display for Variable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", char::from(self.letter))?;
        self.digit.map_or(Ok(()), |digit| write!(f, "{}", char::from(digit)))
    }
}

impl Formula {
    /// The immediate subformulas and subterms.
    pub fn operands(&self) -> &[Formula] {
        match self {
            Formula::Literal(_) | Formula::Variable(_) => &[],
            Formula::Apply(_, arguments) => arguments,
            Formula::Not(body) | Formula::Forall(_, body) | Formula::Exists(_, body) => std::slice::from_ref(body),
            Formula::And(pair) | Formula::Or(pair) | Formula::Implies(pair) => &**pair,
            Formula::Equal(pair) | Formula::AtMost(_, pair) => &**pair,
            Formula::Choice(parts) => &**parts,
        }
    }

    pub(super) fn operands_mut(&mut self) -> &mut [Formula] {
        match self {
            Formula::Literal(_) | Formula::Variable(_) => &mut [],
            Formula::Apply(_, arguments) => arguments,
            Formula::Not(body) | Formula::Forall(_, body) | Formula::Exists(_, body) => std::slice::from_mut(body),
            Formula::And(pair) | Formula::Or(pair) | Formula::Implies(pair) => &mut **pair,
            Formula::Equal(pair) | Formula::AtMost(_, pair) => &mut **pair,
            Formula::Choice(parts) => &mut **parts,
        }
    }

    /// The variables of the outermost operator, if it is a quantifier.
    pub fn bound(&self) -> &[Variable] {
        if let Formula::Forall(variables, _) | Formula::Exists(variables, _) = self { variables } else { &[] }
    }

    /// Whether the formula or any part of it satisfies `test`.
    pub fn contains(&self, test: &impl Fn(&Formula) -> bool) -> bool {
        test(self) || self.operands().iter().any(|operand| operand.contains(test))
    }

    /// Whether it applies a symbol whose index satisfies `test`.
    pub fn mentions(&self, test: impl Fn(usize) -> bool) -> bool {
        self.contains(&|part| matches!(part, Formula::Apply(symbol, _) if test(*symbol)))
    }

    /// The free variables.
    pub fn free(&self) -> BTreeSet<Variable> {
        if let Formula::Variable(variable) = self {
            return BTreeSet::from([*variable]);
        }
        let operand_variables = self.operands().iter().flat_map(Formula::free);
        operand_variables.filter(|variable| !self.bound().contains(variable)).collect()
    }

    /// The premises of the implications that a closed formula asserts, as closed formulas. If a premise is never true,
    /// its implication says nothing. The premise of `a -> b -> c` is `a & b`.
    pub fn premises(&self) -> Vec<Formula> {
        if let Formula::Forall(variables, body) = self {
            let close = |premise| Formula::Exists(variables.clone(), Box::new(premise));
            return body.premises().into_iter().map(close).collect();
        }
        if let Formula::And(pair) = self {
            return pair.iter().flat_map(Formula::premises).collect();
        }
        let Formula::Implies(pair) = self else {
            return Vec::new();
        };
        let nested = pair[1].premises();
        if nested.is_empty() {
            return vec![pair[0].clone()];
        }
        let conjoin = |premise| Formula::And(Box::new([pair[0].clone(), premise]));
        nested.into_iter().map(conjoin).collect()
    }

    /// Quantifies the free upper-case variables universally.
    pub(super) fn closed(self) -> Formula {
        let capitals: Vec<Variable> = self.free().into_iter().filter(|free| !free.is_parameter()).collect();
        if capitals.is_empty() { self } else { Formula::Forall(capitals, Box::new(self)) }
    }

    /// Replaces variables with terms. Fails with the variable that a quantifier would capture or shadow.
    pub(super) fn substitute(&mut self, terms: &[(Variable, Formula)]) -> Result<(), Variable> {
        if let Formula::Variable(variable) = self {
            if let Some((_, term)) = terms.iter().find(|(replaced, _)| replaced == variable) {
                *self = term.clone();
            }
            return Ok(());
        }
        for bound in self.bound() {
            let clashes = |(replaced, term): &(Variable, Formula)| replaced == bound || term.free().contains(bound);
            if terms.iter().any(clashes) {
                return Err(*bound);
            }
        }
        let mut operands = self.operands_mut().iter_mut();
        operands.try_for_each(|operand| operand.substitute(terms))
    }
}
