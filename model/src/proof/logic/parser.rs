//! Parses formulas and checks their sorts.

use std::collections::BTreeMap;

use super::formula::{Formula, Sort, Variable};
use super::system::Symbol;

/// A result whose error is a message for the author of the file.
pub(super) type Parsed<T> = Result<T, String>;

/// The abbreviations that `define` introduces: their parameters and bodies.
pub(super) type Definitions = BTreeMap<String, (Vec<Variable>, Formula)>;

type Connective = fn(Box<[Formula; 2]>) -> Formula;

/// The binary connectives, from the weakest to the strongest. All associate to the right.
const CONNECTIVES: [(&str, Connective); 4] =
    [("<->", Formula::Equal), ("->", Formula::Implies), ("|", Formula::Or), ("&", Formula::And)];

/// A recursive-descent parser for the rest of one declaration.
pub(super) struct Parser<'a> {
    rest: &'a str,
    symbols: &'a [Symbol],
    definitions: &'a Definitions,
}

impl<'a> Parser<'a> {
    pub(super) fn new(text: &'a str, symbols: &'a [Symbol], definitions: &'a Definitions) -> Self {
        Parser { rest: text.trim_start(), symbols, definitions }
    }

    /// The next token, which is empty at the end.
    fn peek(&self) -> &'a str {
        let word_end = self.rest.find(|c: char| !c.is_ascii_alphanumeric() && c != '_');
        let mut operators = ["<->", "->", "<=", "!=", ":=", "|="].into_iter();
        let length = match word_end.unwrap_or(self.rest.len()) {
            0 => match operators.find(|operator| self.rest.starts_with(operator)) {
                Some(operator) => operator.len(),
                None => self.rest.chars().next().map_or(0, char::len_utf8),
            },
            length => length,
        };
        &self.rest[..length]
    }

    fn advance(&mut self) -> &'a str {
        let token = self.peek();
        self.rest = self.rest[token.len()..].trim_start();
        token
    }

    /// Consumes the next token if it is `token`.
    pub(super) fn accept(&mut self, token: &str) -> bool {
        let matches = self.peek() == token;
        if matches {
            self.advance();
        }
        matches
    }

    pub(super) fn expect(&mut self, token: &str) -> Parsed<()> {
        if self.accept(token) { Ok(()) } else { Err(self.unexpected(&format!("`{token}`"))) }
    }

    pub(super) fn is_finished(&self) -> bool {
        self.rest.is_empty()
    }

    pub(super) fn unexpected(&self, expected: &str) -> String {
        match self.peek() {
            "" => format!("expected {expected}, but the declaration ends here"),
            actual => format!("expected {expected}, but found `{actual}`"),
        }
    }

    pub(super) fn name(&mut self) -> Parsed<&'a str> {
        if self.rest.starts_with(|c: char| c.is_ascii_alphabetic()) {
            Ok(self.advance())
        } else {
            Err(self.unexpected("a name"))
        }
    }

    /// An optional list of distinct variables in parentheses.
    pub(super) fn parameters(&mut self) -> Parsed<Vec<Variable>> {
        if self.accept("(") { self.variables(")") } else { Ok(Vec::new()) }
    }

    fn variables(&mut self, end: &str) -> Parsed<Vec<Variable>> {
        let variables = self.list(end, |parser| {
            let variable = Variable::parse(parser.peek()).ok_or_else(|| parser.unexpected("a variable"))?;
            parser.advance();
            Ok(variable)
        })?;
        match (1..variables.len()).find(|index| variables[..*index].contains(&variables[*index])) {
            Some(index) => Err(format!("the variable `{}` is listed twice", variables[index])),
            None => Ok(variables),
        }
    }

    fn list<T>(&mut self, end: &str, item: impl Fn(&mut Self) -> Parsed<T>) -> Parsed<Vec<T>> {
        let mut items = vec![item(self)?];
        while self.accept(",") {
            items.push(item(self)?);
        }
        self.expect(end)?;
        Ok(items)
    }

    /// A formula or term of this sort.
    pub(super) fn of_sort(&mut self, sort: Sort) -> Parsed<Formula> {
        let formula = self.expression()?;
        self.check(&formula, sort)?;
        Ok(formula)
    }

    fn expression(&mut self) -> Parsed<Formula> {
        self.connective(0)
    }

    fn connective(&mut self, level: usize) -> Parsed<Formula> {
        let Some((token, connect)) = CONNECTIVES.get(level) else {
            return self.comparison();
        };
        let left = self.connective(level + 1)?;
        if !self.accept(token) {
            return Ok(left);
        }
        let right = self.connective(level)?;
        self.check(&left, Sort::Bool)?;
        self.check(&right, Sort::Bool)?;
        Ok(connect(Box::new([left, right])))
    }

    /// A chain such as `S < T <= B` is the conjunction of its comparisons.
    fn comparison(&mut self) -> Parsed<Formula> {
        let mut left = self.atom()?;
        let mut parts = Vec::new();
        while ["<", "<=", "=", "!="].contains(&self.peek()) {
            let operator = self.advance();
            let right = self.atom()?;
            let sort = self.sort(&left);
            self.check(&right, sort)?;
            if operator.starts_with('<') && !Sort::ORDERED.iter().any(|(ordered, _)| *ordered == sort) {
                return Err(format!("`{operator}` compares stamps or layouts, not a {}", sort.name()));
            }
            let not = |formula| Formula::Not(Box::new(formula));
            parts.push(match operator {
                "<" => not(Formula::AtMost(sort, Box::new([right.clone(), left]))),
                "<=" => Formula::AtMost(sort, Box::new([left, right.clone()])),
                "=" => Formula::Equal(Box::new([left, right.clone()])),
                _ => not(Formula::Equal(Box::new([left, right.clone()]))),
            });
            left = right;
        }
        let chain = parts.into_iter().reduce(|a, b| Formula::And(Box::new([a, b])));
        Ok(chain.unwrap_or(left))
    }

    fn atom(&mut self) -> Parsed<Formula> {
        if self.accept("!") {
            let body = self.atom()?;
            self.check(&body, Sort::Bool)?;
            return Ok(Formula::Not(Box::new(body)));
        }
        if self.accept("(") {
            let inner = self.expression()?;
            return self.expect(")").map(|()| inner);
        }
        Ok(match self.name()? {
            "true" => Formula::Literal(true),
            "false" => Formula::Literal(false),
            "forall" => Formula::Forall(self.variables(".")?, Box::new(self.of_sort(Sort::Bool)?)),
            "exists" => Formula::Exists(self.variables(".")?, Box::new(self.of_sort(Sort::Bool)?)),
            name if self.accept("(") => {
                let arguments = self.list(")", Self::expression)?;
                self.application(name, arguments)?
            }
            name => match Variable::parse(name) {
                Some(variable) => Formula::Variable(variable),
                None => self.application(name, Vec::new())?,
            },
        })
    }

    fn application(&self, name: &str, arguments: Vec<Formula>) -> Parsed<Formula> {
        if name == "ite" {
            let parts: [Formula; 3] = arguments.try_into().map_err(|_| "`ite` takes three arguments")?;
            self.check(&parts[0], Sort::Bool)?;
            self.check(&parts[2], self.sort(&parts[1]))?;
            return Ok(Formula::Choice(Box::new(parts)));
        }
        let sorts: Vec<Sort> = arguments.iter().map(|argument| self.sort(argument)).collect();
        if let Some((parameters, body)) = self.definitions.get(name) {
            check_arguments(name, parameters.iter().map(|parameter| parameter.sort()), &sorts)?;
            let terms: Vec<_> = parameters.iter().copied().zip(arguments).collect();
            let mut body = body.clone();
            let captured = |variable| format!("`{name}` binds the variable `{variable}`; rename it in one place");
            body.substitute(&terms).map_err(captured)?;
            return Ok(body);
        }
        let symbol = self.symbol(name)?;
        check_arguments(name, self.symbols[symbol].arguments.iter().copied(), &sorts)?;
        Ok(Formula::Apply(symbol, arguments))
    }

    pub(super) fn symbol(&self, name: &str) -> Parsed<usize> {
        let index = self.symbols.iter().position(|symbol| symbol.name == name);
        index.ok_or_else(|| format!("`{name}` is not declared"))
    }

    fn sort(&self, formula: &Formula) -> Sort {
        match formula {
            Formula::Variable(variable) => variable.sort(),
            Formula::Apply(symbol, _) => self.symbols[*symbol].result,
            Formula::Choice(parts) => self.sort(&parts[1]),
            Formula::Literal(_) | Formula::Not(_) | Formula::And(_) | Formula::Or(_) | Formula::Implies(_) => {
                Sort::Bool
            }
            Formula::Equal(_) | Formula::AtMost(..) | Formula::Forall(..) | Formula::Exists(..) => Sort::Bool,
        }
    }

    fn check(&self, formula: &Formula, expected: Sort) -> Parsed<()> {
        match self.sort(formula) {
            actual if actual == expected => Ok(()),
            actual => Err(format!("expected a {}, but found a {}", expected.name(), actual.name())),
        }
    }
}

pub(super) fn check_arguments(name: &str, expected: impl Iterator<Item = Sort>, actual: &[Sort]) -> Parsed<()> {
    let expected: Vec<Sort> = expected.collect();
    if expected == actual {
        return Ok(());
    }
    let list = |sorts: &[Sort]| sorts.iter().map(|sort| sort.name()).collect::<Vec<_>>().join(", ");
    Err(format!("`{name}` takes ({}), not ({})", list(&expected), list(actual)))
}
