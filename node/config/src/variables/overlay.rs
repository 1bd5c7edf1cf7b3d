//! Merges variables into a parsed configuration file, and attributes errors to them.

use std::ops::Range;

use toml::Spanned;
use toml::de::{DeArray, DeTable, DeValue};

use super::shape::Scalar;
use super::{Key, PREFIX, Step, Variables, all_keys, find, invalid, items};
use crate::{ConfigError, quantities};

/// The TOML parser identifies a value by its *span*, a range of byte offsets in the file. Values from variables get
/// spans from this offset on, beyond the end of any file, so that the span of an error identifies the variable.
const FIRST_SPAN: usize = usize::MAX / 2;
/// Each variable has one span for each level of its key.
const DEPTH_MAX: usize = 16;

/// The variables that set configuration keys, ordered by key.
pub(crate) struct Overlay(Vec<Assignment>);

struct Assignment {
    variable: String,
    key: Key,
    /// The values of the variable. There is exactly one, unless the key is a list.
    values: Vec<String>,
}

impl Overlay {
    /// Reads the values, including those in files.
    pub(crate) fn new(variables: &Variables) -> Result<Overlay, ConfigError> {
        let keys = all_keys();
        let mut assignments: Vec<Assignment> = Vec::new();
        for variable in variables.0.keys() {
            let Some((key, name)) = find(&keys, variable) else {
                continue;
            };
            if let Some(other) = assignments.iter().find(|other| other.key == key) {
                let problem = format!("{} sets the same key; remove one of them", other.variable);
                return Err(invalid(variable, problem));
            }
            let text =
                if name == variable { variables.text(name)?.map(str::to_owned) } else { variables.value(name)? };
            let text = text.unwrap_or_default();
            let values = if key.is_list { items(&text).map(str::to_owned).collect() } else { vec![text] };
            let variable = variable.clone();
            assignments.push(Assignment { variable, key, values });
        }
        assignments.sort_by(|a, b| a.key.path.cmp(&b.key.path));
        Ok(Overlay(assignments))
    }

    /// Sets the keys in `root`, replacing the values from the file.
    pub(crate) fn apply<'t>(&'t self, root: &mut DeTable<'t>) -> Result<(), ConfigError> {
        let mut merged = DeValue::Table(std::mem::take(root));
        for (number, assignment) in self.0.iter().enumerate() {
            let result = assignment.apply(&mut merged, FIRST_SPAN + number * DEPTH_MAX);
            result.map_err(|problem| invalid(&assignment.variable, problem))?;
        }
        if let DeValue::Table(merged) = merged {
            *root = merged;
        }
        Ok(())
    }

    /// Converts a deserialization error, unless its cause is in the file.
    pub(crate) fn explain(&self, error: &toml::de::Error, has_file: bool) -> Option<ConfigError> {
        let offset = error.span().and_then(|span| span.start.checked_sub(FIRST_SPAN));
        let origin = offset.and_then(|offset| Some((self.0.get(offset / DEPTH_MAX)?, offset % DEPTH_MAX)));
        let missing = error.message().strip_prefix("missing field ");
        let table = match (origin, missing) {
            (Some((assignment, _)), None) => return Some(invalid(&assignment.variable, error.message())),
            (Some((assignment, depth)), Some(_)) => assignment.key.path.get(..=depth)?,
            (None, _) if has_file => return None,
            (None, _) => &[],
        };
        let name = variable_name(table, missing?.trim_matches('`'));
        let is_table = find(&all_keys(), &name).is_none();
        let name = if is_table { format!("{name}_*") } else { name };
        Some(invalid(&name, "required, but not set; see docs/reference/configuration.md"))
    }

    /// The variable that sets a key such as `s3.listen`, if exactly one does.
    pub(crate) fn variable_of(&self, key: &str) -> Option<&str> {
        let sets_key = |assignment: &&Assignment| {
            let names = assignment.key.path.iter().filter_map(|step| match step {
                Step::Name(name) => Some(*name),
                Step::Index(_) => None,
            });
            names.eq(key.split('.'))
        };
        let mut matching = self.0.iter().filter(sets_key);
        let first = matching.next().filter(|_| matching.next().is_none())?;
        Some(&first.variable)
    }
}

impl Assignment {
    fn apply<'t>(&'t self, root: &mut DeValue<'t>, first_span: usize) -> Result<(), String> {
        let span = |depth: usize| first_span + depth..first_span + depth;
        let path = &self.key.path;
        let mut parent = root;
        for (depth, step) in path.iter().enumerate() {
            let next = path.get(depth + 1);
            let new = match next {
                Some(Step::Name(_)) => DeValue::Table(DeTable::new()),
                Some(Step::Index(_)) => DeValue::Array(DeArray::new()),
                None => self.value(span(depth))?,
            };
            let new = Spanned::new(span(depth), new);
            parent = match (parent, *step) {
                (DeValue::Table(table), Step::Name(name)) => {
                    let existing = table.remove(name).filter(|_| next.is_some());
                    let entry = table.entry(Spanned::new(span(depth), name.into()));
                    entry.or_insert(existing.unwrap_or(new)).get_mut()
                }
                (DeValue::Array(tables), Step::Index(index)) => {
                    let count = tables.len();
                    if index == count {
                        tables.push(new);
                    }
                    let gap = || format!("there is no entry {count}; number the entries from 0 without gaps");
                    tables.get_mut(index).ok_or_else(gap)?.get_mut()
                }
                _ => return Err("the table of this key has the wrong type in the configuration file".to_owned()),
            };
        }
        Ok(())
    }

    fn value(&self, span: Range<usize>) -> Result<DeValue<'_>, String> {
        let kind = match self.key.path.last() {
            // The value can have a unit, which is converted later.
            Some(Step::Name(name)) if quantities::parser(name).is_some() => Scalar::Any,
            Some(_) | None => self.key.scalar,
        };
        let mut list = DeArray::new();
        for text in &self.values {
            let value = scalar(text, kind)?;
            if !self.key.is_list {
                return Ok(value);
            }
            list.push(Spanned::new(span.clone(), value));
        }
        Ok(DeValue::Array(list))
    }
}

fn scalar(text: &str, kind: Scalar) -> Result<DeValue<'_>, String> {
    let integer = || {
        let value = DeValue::parse(text).ok()?.into_inner();
        value.is_integer().then_some(value)
    };
    match kind {
        Scalar::Text => Ok(DeValue::String(text.into())),
        Scalar::Any => Ok(integer().unwrap_or(DeValue::String(text.into()))),
        Scalar::Integer => integer().ok_or_else(|| format!("{text:?} is not an integer; omit any unit or separator")),
        Scalar::Boolean => match text.to_ascii_lowercase().as_str() {
            "true" | "1" | "yes" | "on" => Ok(DeValue::Boolean(true)),
            "false" | "0" | "no" | "off" => Ok(DeValue::Boolean(false)),
            _ => Err(format!("{text:?} is neither true nor false")),
        },
        // The path is made absolute, so that it is not resolved against the directory of the configuration file.
        Scalar::Path => match std::path::absolute(text) {
            Ok(path) => Ok(DeValue::String(path.to_string_lossy().into_owned().into())),
            Err(error) => Err(format!("cannot resolve the path {text:?}: {error}")),
        },
    }
}

fn variable_name(table: &[Step], key: &str) -> String {
    let part = |step: &Step| match step {
        Step::Name(name) => format!("{name}_"),
        Step::Index(index) => format!("{index}_"),
    };
    let table: String = table.iter().map(part).collect();
    format!("{PREFIX}{table}{key}").to_ascii_uppercase()
}
