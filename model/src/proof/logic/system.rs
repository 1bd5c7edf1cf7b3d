//! The declarations of a `.sys` file.

use std::collections::BTreeMap;
use std::path::Path;
use std::{fs, io};

use super::formula::{Formula, Sort, Variable};
use super::parser::{Definitions, Parsed, Parser, check_arguments};

/// A transition system with its invariants and theorems.
#[derive(Clone, Debug, Default)]
pub struct System {
    /// The relations and functions.
    pub symbols: Vec<Symbol>,
    /// Assumptions about the fixed symbols.
    pub axioms: Vec<Named>,
    /// The initial values. A symbol without one starts with an arbitrary value.
    pub initial: Vec<Update>,
    /// The atomic steps that the system can take.
    pub actions: Vec<Action>,
    /// Formulas whose conjunction is inductive.
    pub invariants: Vec<Named>,
    /// Consequences of the invariants that other obligations may assume.
    pub lemmas: Vec<Named>,
    /// The properties that the proof establishes.
    pub theorems: Vec<Named>,
    /// The only facts that a proof obligation may assume. The key is the name of a lemma or a theorem, or the names of
    /// an action and an invariant.
    pub premises: BTreeMap<String, Vec<String>>,
    definitions: Definitions,
}

/// A relation or function.
#[derive(Clone, Debug)]
pub struct Symbol {
    /// The name.
    pub name: String,
    /// The sorts of the arguments.
    pub arguments: Vec<Sort>,
    /// The sort of the result.
    pub result: Sort,
    /// How it may be used.
    pub kind: Kind,
}

/// How a symbol may be used.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// It never changes.
    Fixed,
    /// Actions read and change it.
    State,
    /// It records history for the proof, and no guard may read it.
    Ghost,
}

/// A formula with a name.
#[derive(Clone, Debug)]
pub struct Named {
    /// The name.
    pub name: String,
    /// The formula, in which only an action's parameters can be free.
    pub formula: Formula,
}

/// An atomic step.
#[derive(Clone, Debug)]
pub struct Action {
    /// The name.
    pub name: String,
    /// The parameters.
    pub parameters: Vec<Variable>,
    /// Conditions that select the values of parameters, or order the steps of a round.
    pub lets: Vec<Formula>,
    /// The rules of the protocol. The proof must need every one.
    pub guards: Vec<Named>,
    /// The changes, which are simultaneous.
    pub updates: Vec<Update>,
}

/// A new value of a symbol.
#[derive(Clone, Debug)]
pub struct Update {
    /// The index of the symbol.
    pub symbol: usize,
    /// The arguments at which it changes. A parameter matches its own value, and an upper-case variable matches any
    /// value.
    pub pattern: Vec<Variable>,
    /// The new value, in terms of the previous state and without quantifiers.
    pub value: Formula,
}

impl Action {
    /// The change of this symbol, if there is one.
    pub fn update(&self, symbol: usize) -> Option<&Update> {
        self.updates.iter().find(|update| update.symbol == symbol)
    }

    /// Whether the action can change the value of a formula.
    pub fn affects(&self, formula: &Formula) -> bool {
        formula.mentions(|symbol| self.update(symbol).is_some())
    }
}

impl System {
    /// Reads a file. Errors name the file and the line.
    pub fn read(path: &Path) -> io::Result<System> {
        let name = path.display();
        let bytes = fs::read(path).map_err(|error| io::Error::new(error.kind(), format!("{name}: {error}")))?;
        let text = trellis_text::decode(&bytes).map_err(|error| io::Error::other(format!("{name}: {error}")))?;
        System::parse(&text).map_err(|error| io::Error::other(format!("{name}: {error}")))
    }

    /// Parses the contents of a file.
    pub fn parse(text: &str) -> Result<System, String> {
        let mut system = System::default();
        system.symbols.extend(Sort::ORDERED.map(|(result, name)| Symbol {
            name: name.to_owned(),
            arguments: Vec::new(),
            result,
            kind: Kind::Fixed,
        }));
        for (line, declaration) in declarations(text) {
            system.declare(&declaration).map_err(|error| format!("line {line}: {error}"))?;
        }
        if system.theorems.is_empty() {
            return Err("there is no theorem to prove".to_owned());
        }
        Ok(system)
    }

    /// The invariants, lemmas and theorems, in the order in which they are proved.
    pub fn facts(&self) -> impl Iterator<Item = &Named> {
        self.invariants.iter().chain(&self.lemmas).chain(&self.theorems)
    }

    fn declare(&mut self, text: &str) -> Parsed<()> {
        let symbols = self.symbols.clone();
        let definitions = self.definitions.clone();
        let parser = &mut Parser::new(text, &symbols, &definitions);
        match parser.name()? {
            "fixed" => self.symbol(parser, Kind::Fixed)?,
            "state" => self.symbol(parser, Kind::State)?,
            "ghost" => self.symbol(parser, Kind::Ghost)?,
            "define" => self.definition(parser)?,
            "axiom" => {
                let axiom = self.fact(parser)?;
                self.check_fixed(&axiom.formula, "an axiom")?;
                self.axioms.push(axiom);
            }
            "invariant" => self.fact(parser).map(|fact| self.invariants.push(fact))?,
            "lemma" => self.fact(parser).map(|fact| self.lemmas.push(fact))?,
            "theorem" => self.fact(parser).map(|fact| self.theorems.push(fact))?,
            "using" => self.using(parser)?,
            "action" => self.action(parser)?,
            keyword @ ("let" | "guard" | "set") => {
                let action = self.actions.last_mut();
                let action = action.ok_or_else(|| format!("`{keyword}` must follow an action"))?;
                clause(parser, keyword, &symbols, action)?;
            }
            other => return Err(format!("`{other}` is not a keyword")),
        }
        if parser.is_finished() { Ok(()) } else { Err(parser.unexpected("the end of the declaration")) }
    }

    fn new_name(&self, parser: &mut Parser<'_>) -> Parsed<String> {
        let name = parser.name()?;
        let is_taken = parser.symbol(name).is_ok() || self.definitions.contains_key(name);
        unique(name, is_taken)
    }

    fn symbol(&mut self, parser: &mut Parser<'_>, kind: Kind) -> Parsed<()> {
        let name = self.new_name(parser)?;
        let pattern = parser.parameters()?;
        if let Some(variable) = pattern.iter().find(|variable| variable.is_parameter()) {
            return Err(format!("the argument `{variable}` must be a capital"));
        }
        let mut result = Sort::Bool;
        if parser.accept(":") {
            let sort = Sort::DOMAINS.into_iter().find(|sort| parser.accept(sort.name()));
            result = sort.ok_or_else(|| parser.unexpected("node, set, round, stamp or layout"))?;
        }
        let arguments = pattern.iter().map(|variable| variable.sort()).collect();
        if kind != Kind::Fixed && parser.accept("=") {
            let symbol = self.symbols.len();
            let value = parser.of_sort(result)?;
            self.check_fixed(&value, "an initial value")?;
            check_value(&value, &pattern)?;
            self.initial.push(Update { symbol, pattern, value });
        }
        self.symbols.push(Symbol { name, arguments, result, kind });
        Ok(())
    }

    fn check_fixed(&self, formula: &Formula, context: &str) -> Parsed<()> {
        if formula.mentions(|symbol| self.symbols[symbol].kind != Kind::Fixed) {
            return Err(format!("{context} can use only fixed symbols"));
        }
        Ok(())
    }

    fn definition(&mut self, parser: &mut Parser<'_>) -> Parsed<()> {
        let name = self.new_name(parser)?;
        let parameters = parser.parameters()?;
        parser.expect(":")?;
        let body = parser.of_sort(Sort::Bool)?;
        check_bound(&body, &parameters)?;
        self.definitions.insert(name, (parameters, body));
        Ok(())
    }

    fn fact(&self, parser: &mut Parser<'_>) -> Parsed<Named> {
        let name = parser.name()?;
        let name = unique(name, self.facts().chain(&self.axioms).any(|fact| fact.name == name))?;
        parser.expect(":")?;
        let formula = condition(parser, &[])?;
        Ok(Named { name, formula })
    }

    /// A lemma or theorem may use only the facts before it, which rules out circular arguments.
    fn using(&mut self, parser: &mut Parser<'_>) -> Parsed<()> {
        let position = |name: &str| self.facts().position(|fact| fact.name == name);
        let first = parser.name()?;
        let (obligation, usable) = if parser.accept(":") {
            let goal = position(first).filter(|goal| *goal >= self.invariants.len());
            let goal = goal.ok_or_else(|| format!("`{first}` is not a lemma or theorem"))?;
            (first.to_owned(), goal)
        } else {
            let invariant = parser.name()?;
            parser.expect(":")?;
            if !self.actions.iter().any(|action| action.name == first) {
                return Err(format!("`{first}` is not an action"));
            }
            if !self.invariants.iter().any(|fact| fact.name == invariant) {
                return Err(format!("`{invariant}` is not an invariant"));
            }
            (format!("{first} {invariant}"), usize::MAX)
        };
        let mut premises = Vec::new();
        while !parser.is_finished() {
            let name = parser.name()?;
            if position(name).is_none_or(|premise| premise >= usable) {
                return Err(format!("`{name}` is not a fact that is proved before `{obligation}`"));
            }
            premises.push(name.to_owned());
        }
        let obligation = unique(&obligation, self.premises.contains_key(&obligation))?;
        self.premises.insert(obligation, premises);
        Ok(())
    }

    fn action(&mut self, parser: &mut Parser<'_>) -> Parsed<()> {
        let name = parser.name()?;
        let name = unique(name, self.actions.iter().any(|action| action.name == name))?;
        let parameters = parser.parameters()?;
        if let Some(capital) = parameters.iter().find(|variable| !variable.is_parameter()) {
            return Err(format!("the parameter `{capital}` must be in lower case"));
        }
        self.actions.push(Action { name, parameters, lets: Vec::new(), guards: Vec::new(), updates: Vec::new() });
        Ok(())
    }
}

/// Adds a `let`, `guard` or `set` to an action.
fn clause(parser: &mut Parser<'_>, keyword: &str, symbols: &[Symbol], action: &mut Action) -> Parsed<()> {
    if keyword == "let" {
        action.lets.push(condition(parser, &action.parameters)?);
        return Ok(());
    }
    let name = parser.name()?;
    if keyword == "guard" {
        let name = unique(name, action.guards.iter().any(|guard| guard.name == name))?;
        parser.expect(":")?;
        let formula = condition(parser, &action.parameters)?;
        if formula.mentions(|symbol| symbols[symbol].kind == Kind::Ghost) {
            return Err(format!("the guard `{name}` reads ghost state, which no node has"));
        }
        action.guards.push(Named { name, formula });
        return Ok(());
    }
    let symbol = parser.symbol(name)?;
    let pattern = parser.parameters()?;
    if symbols[symbol].kind == Kind::Fixed || action.update(symbol).is_some() {
        return Err(format!("`{name}` is fixed, or is already set by this action"));
    }
    let sorts: Vec<Sort> = pattern.iter().map(|variable| variable.sort()).collect();
    check_arguments(name, symbols[symbol].arguments.iter().copied(), &sorts)?;
    let old = Formula::Apply(symbol, pattern.iter().copied().map(Formula::Variable).collect());
    let mut scope = action.parameters.clone();
    scope.extend(pattern.iter().filter(|variable| !variable.is_parameter()));
    check_bound(&old, &scope)?;
    let value = if symbols[symbol].result == Sort::Bool && parser.accept("|=") {
        Formula::Or(Box::new([old, parser.of_sort(Sort::Bool)?]))
    } else {
        parser.expect(":=")?;
        parser.of_sort(symbols[symbol].result)?
    };
    check_value(&value, &scope)?;
    action.updates.push(Update { symbol, pattern, value });
    Ok(())
}

fn condition(parser: &mut Parser<'_>, parameters: &[Variable]) -> Parsed<Formula> {
    let formula = parser.of_sort(Sort::Bool)?.closed();
    check_bound(&formula, parameters)?;
    Ok(formula)
}

fn check_value(value: &Formula, scope: &[Variable]) -> Parsed<()> {
    if value.contains(&|part| !part.bound().is_empty()) {
        return Err("the value of a symbol cannot contain a quantifier".to_owned());
    }
    check_bound(value, scope)
}

fn check_bound(formula: &Formula, scope: &[Variable]) -> Parsed<()> {
    match formula.free().into_iter().find(|free| !scope.contains(free)) {
        Some(variable) => Err(format!("the variable `{variable}` is not a parameter")),
        None => Ok(()),
    }
}

fn unique(name: &str, is_taken: bool) -> Parsed<String> {
    if is_taken {
        return Err(format!("`{name}` is declared twice"));
    }
    Ok(name.to_owned())
}

/// The declarations without comments, and their line numbers. An indentation of four spaces continues a declaration.
fn declarations(text: &str) -> Vec<(usize, String)> {
    let mut declarations: Vec<(usize, String)> = Vec::new();
    for (number, line) in (1..).zip(text.lines()) {
        let code = line.split('#').next().unwrap_or_default();
        match declarations.last_mut() {
            _ if code.trim().is_empty() => {}
            Some((_, declaration)) if code.starts_with("    ") => declaration.push_str(code),
            Some(_) | None => declarations.push((number, code.to_owned())),
        }
    }
    declarations
}
