//! Translates proof obligations to SMT-LIB.

use std::fmt::{self, Display, Formatter};

use crate::proof::logic::{Formula, Sort, System, Update, Variable};

/// The number of elements of each sort, in the order of [`Sort::DOMAINS`].
pub(super) type Bounds = [usize; 5];

/// A query that is unsatisfiable if and only if the assumptions imply that all goals hold after the updates.
pub(super) struct Query<'a> {
    pub(super) system: &'a System,
    pub(super) parameters: &'a [Variable],
    pub(super) assumptions: Vec<&'a Formula>,
    pub(super) updates: &'a [Update],
    pub(super) goals: Vec<&'a Formula>,
    /// Restricts the query to small structures, and expands its quantifiers. Solvers find counterexamples faster in
    /// this form, but unsatisfiability no longer proves anything.
    pub(super) bounds: Option<Bounds>,
}

/// Prints formulas. The values of a symbol before and after the updates are `NAME.old` and `NAME.new`.
struct Printer<'a, 'f> {
    out: &'a mut Formatter<'f>,
    query: &'a Query<'a>,
    updates: &'a [Update],
    /// The elements that the variables of expanded quantifiers stand for.
    elements: Vec<(Variable, usize)>,
}

impl Display for Query<'_> {
    fn fmt(&self, out: &mut Formatter<'_>) -> fmt::Result {
        self.declarations(out)?;
        let mut printer = Printer { out, query: self, updates: &[], elements: Vec::new() };
        for update in self.updates {
            printer.definition(update)?;
        }
        let axioms = self.system.axioms.iter().map(|axiom| &axiom.formula);
        for assumption in axioms.chain(self.assumptions.iter().copied()) {
            printer.list("assert", std::slice::from_ref(assumption))?;
            writeln!(printer.out)?;
        }
        printer.updates = self.updates;
        write!(printer.out, "(assert (not (and true")?;
        for goal in &self.goals {
            write!(printer.out, " ")?;
            printer.formula(goal)?;
        }
        writeln!(printer.out, ")))")
    }
}

impl Query<'_> {
    fn declarations(&self, out: &mut Formatter<'_>) -> fmt::Result {
        writeln!(out, "(set-logic UF)")?;
        for sort in Sort::DOMAINS {
            writeln!(out, "(declare-sort {} 0)", smt_sort(sort))?;
        }
        for symbol in &self.system.symbols {
            let arguments: Vec<_> = symbol.arguments.iter().map(|sort| smt_sort(*sort)).collect();
            let arguments = arguments.join(" ");
            let result = smt_sort(symbol.result);
            writeln!(out, "(declare-fun {}.old ({arguments}) {result})", symbol.name)?;
        }
        for (sort, least) in Sort::ORDERED {
            let le = format!("le_{}", sort.name());
            let s = smt_sort(sort);
            writeln!(
                out,
                "(declare-fun {le} ({s} {s}) Bool)\n\
                 (assert (forall ((x {s})) ({le} {least}.old x)))\n\
                 (assert (forall ((x {s}) (y {s})) (or ({le} x y) ({le} y x))))\n\
                 (assert (forall ((x {s}) (y {s})) (=> (and ({le} x y) ({le} y x)) (= x y))))\n\
                 (assert (forall ((x {s}) (y {s}) (z {s})) (=> (and ({le} x y) ({le} y z)) ({le} x z))))"
            )?;
        }
        for parameter in self.parameters {
            writeln!(out, "(declare-const {parameter} {})", smt_sort(parameter.sort()))?;
        }
        for (sort, size) in Sort::DOMAINS.map(smt_sort).iter().zip(self.bounds.into_iter().flatten()) {
            let mut cases = String::new();
            for index in 0..size {
                writeln!(out, "(declare-const {sort}{index} {sort})")?;
                cases += &format!(" (= x {sort}{index})");
            }
            writeln!(out, "(assert (forall ((x {sort})) (or false{cases})))")?;
        }
        Ok(())
    }
}

impl Printer<'_, '_> {
    fn definition(&mut self, update: &Update) -> fmt::Result {
        let symbol = &self.query.system.symbols[update.symbol];
        let mut binders = String::new();
        let mut arguments = String::new();
        let mut matches = String::new();
        for variable in &update.pattern {
            let mut argument = variable.to_string();
            if variable.is_parameter() {
                argument.push('_');
                matches += &format!(" (= {argument} {variable})");
            }
            binders += &format!("({argument} {})", smt_sort(variable.sort()));
            arguments += &format!(" {argument}");
        }
        let result = smt_sort(symbol.result);
        let symbol = &symbol.name;
        write!(self.out, "(define-fun {symbol}.new ({binders}) {result} ")?;
        if matches.is_empty() {
            self.formula(&update.value)?;
            return writeln!(self.out, ")");
        }
        write!(self.out, "(ite (and true{matches}) ")?;
        self.formula(&update.value)?;
        writeln!(self.out, " ({symbol}.old{arguments})))")
    }

    fn formula(&mut self, formula: &Formula) -> fmt::Result {
        let operands = formula.operands();
        match formula {
            Formula::Literal(value) => write!(self.out, "{value}"),
            Formula::Variable(variable) => match self.elements.iter().rev().find(|(bound, _)| bound == variable) {
                Some((_, index)) => write!(self.out, "{}{index}", smt_sort(variable.sort())),
                None => write!(self.out, "{variable}"),
            },
            Formula::Apply(symbol, _) => {
                let is_updated = self.updates.iter().any(|update| update.symbol == *symbol);
                let version = if is_updated { "new" } else { "old" };
                let symbol = &self.query.system.symbols[*symbol].name;
                self.list(&format!("{symbol}.{version}"), operands)
            }
            Formula::Not(_) => self.list("not", operands),
            Formula::And(_) => self.list("and", operands),
            Formula::Or(_) => self.list("or", operands),
            Formula::Implies(_) => self.list("=>", operands),
            Formula::Equal(_) => self.list("=", operands),
            Formula::AtMost(sort, _) => self.list(&format!("le_{}", sort.name()), operands),
            Formula::Choice(_) => self.list("ite", operands),
            Formula::Forall(variables, body) => self.quantifier(("forall", "and true"), variables, body),
            Formula::Exists(variables, body) => self.quantifier(("exists", "or false"), variables, body),
        }
    }

    fn list(&mut self, head: &str, operands: &[Formula]) -> fmt::Result {
        if operands.is_empty() {
            return self.out.write_str(head);
        }
        write!(self.out, "({head}")?;
        for operand in operands {
            self.out.write_str(" ")?;
            self.formula(operand)?;
        }
        self.out.write_str(")")
    }

    fn quantifier(
        &mut self,
        (quantifier, expanded): (&str, &str),
        variables: &[Variable],
        body: &Formula,
    ) -> fmt::Result {
        let Some(bounds) = self.query.bounds else {
            let binder = |variable: &Variable| format!("({variable} {})", smt_sort(variable.sort()));
            let binders: String = variables.iter().map(binder).collect();
            return self.list(&format!("{quantifier} ({binders})"), std::slice::from_ref(body));
        };
        write!(self.out, "({expanded}")?;
        self.instances(bounds, variables, body)?;
        self.out.write_str(")")
    }

    fn instances(&mut self, bounds: Bounds, variables: &[Variable], body: &Formula) -> fmt::Result {
        let Some((variable, rest)) = variables.split_first() else {
            self.out.write_str(" ")?;
            return self.formula(body);
        };
        for index in 0..bounds[variable.sort() as usize] {
            self.elements.push((*variable, index));
            self.instances(bounds, rest, body)?;
            self.elements.pop();
        }
        Ok(())
    }
}

/// The name of a sort in SMT-LIB. The suffix avoids the solvers' built-in names.
fn smt_sort(sort: Sort) -> String {
    if sort == Sort::Bool { "Bool".to_owned() } else { format!("{}_", sort.name()) }
}
