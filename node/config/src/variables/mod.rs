//! Configuration by environment variables: the key `listen` in `[s3]` is `TRELLIS_S3_LISTEN`.
//!
//! An unknown variable is only a warning, unlike an unknown key in a file, because container runtimes and other
//! programs also define variables that start with `TRELLIS_`.

mod overlay;
mod shape;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::Path;

use trellis_env::secret_file;
use trellis_env::seeded;

use crate::file::Sections;
use crate::renamed::RENAMED;
use crate::{Config, ConfigError, SECRET_VARIABLE};
pub(crate) use overlay::Overlay;
use shape::{Scalar, Shape, keys_of};

/// The variable of the key `data_dir`.
pub const DATA_DIR: &str = "TRELLIS_DATA_DIR";
/// The ID of the first access key.
pub const ACCESS_KEY_ID: &str = "TRELLIS_ACCESS_KEY_ID";
/// The secret of the first access key.
pub const SECRET_ACCESS_KEY: &str = "TRELLIS_SECRET_ACCESS_KEY";
/// The buckets of the first access key.
pub const BUCKETS: &str = "TRELLIS_BUCKETS";
/// The invitation for `trellis join`.
pub const JOIN: &str = "TRELLIS_JOIN";
/// The fingerprint of a cluster secret that the node accepts although its data was written with another one.
pub const ACCEPT_SECRET: &str = "TRELLIS_ACCEPT_SECRET_FINGERPRINT";
/// All earlier cluster secrets, from which a node rebuilds its lost file `cluster-secrets`.
pub const EARLIER_SECRETS: &str = "TRELLIS_EARLIER_CLUSTER_SECRETS";

const PREFIX: &str = "TRELLIS_";
const FILE_SUFFIX: &str = "_FILE";

/// Variables that are not configuration keys, and also have a `_FILE` form.
const OTHER_VALUES: [&str; 6] = [
    SECRET_VARIABLE,
    EARLIER_SECRETS,
    ACCESS_KEY_ID,
    SECRET_ACCESS_KEY,
    BUCKETS,
    JOIN,
];
/// Variables of the commands and of the container's start script.
const OTHER_NAMES: [&str; 5] = [
    ACCEPT_SECRET,
    "TRELLIS_CONFIG",
    "TRELLIS_DATA",
    "TRELLIS_ZONE",
    "TRELLIS_ADDRESS",
];

/// The non-empty `TRELLIS_` variables of a process. Not `Debug`, because they include secrets.
#[derive(Default)]
pub struct Variables(BTreeMap<String, OsString>);

/// The position of a value in the configuration.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Key {
    path: Vec<Step>,
    scalar: Scalar,
    /// The value is a comma-separated list of scalars.
    is_list: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Step {
    Name(&'static str),
    Index(usize),
}

impl Variables {
    pub fn from_environment() -> Variables {
        Variables::new(std::env::vars_os())
    }

    pub fn new(all: impl IntoIterator<Item = (OsString, OsString)>) -> Variables {
        let is_relevant = |(name, value): &(String, OsString)| {
            let value = value.to_string_lossy();
            name.starts_with(PREFIX) && !value.trim().is_empty() && !is_service_link(name, &value)
        };
        let with_utf8_name = |(name, value): (OsString, OsString)| Some((name.into_string().ok()?, value));
        Variables(all.into_iter().filter_map(with_utf8_name).filter(is_relevant).collect())
    }

    /// Whether `name` or its `_FILE` form is set.
    pub fn is_set(&self, name: &str) -> bool {
        self.0.contains_key(name) || self.0.contains_key(&format!("{name}{FILE_SUFFIX}"))
    }

    /// Whether the name of any variable starts with `prefix`.
    pub(crate) fn has_prefix(&self, prefix: &str) -> bool {
        self.0.keys().any(|name| name.starts_with(prefix))
    }

    /// The value of `name`, or the content of the file in its `_FILE` form, without surrounding white space.
    pub fn value(&self, name: &str) -> Result<Option<String>, ConfigError> {
        let file_name = format!("{name}{FILE_SUFFIX}");
        match (self.text(name)?, self.text(&file_name)?) {
            (Some(_), Some(_)) => Err(invalid(name, format!("{file_name} is also set; remove one of them"))),
            (value, None) => Ok(value.map(str::to_owned)),
            (None, Some(path)) => {
                let content = secret_file::read_provided(Path::new(path));
                content.map(Some).map_err(|problem| invalid(&file_name, problem))
            }
        }
    }

    /// The value of exactly this variable, without surrounding white space.
    pub fn text(&self, name: &str) -> Result<Option<&str>, ConfigError> {
        let text = self.0.get(name).map(|value| value.to_str().map(str::trim));
        text.map(|text| text.ok_or_else(|| invalid(name, "the value is not valid UTF-8")))
            .transpose()
    }

    /// The name of a variable that affects a node, if any is set.
    pub fn any_for_node(&self) -> Option<&str> {
        let keys = all_keys();
        let mut names = self.0.keys().map(String::as_str);
        names.find(|name| find(&keys, name).is_some() || (is_other_value(name) && !name.starts_with(JOIN)))
    }

    /// A warning for each variable that has no effect, and is probably misspelt.
    pub fn warnings(&self) -> Vec<String> {
        let keys = all_keys();
        let test_variables = seeded::selected().map_or(&[][..], |defects| defects.variables);
        let is_known = |name: &str| {
            OTHER_NAMES.contains(&name)
                || test_variables.contains(&name)
                || is_other_value(name)
                || find(&keys, name).is_some()
        };
        let unknown = self.0.keys().filter(|name| !is_known(name));
        let warning = |name| {
            format!("the environment variable {name} is unknown and was ignored; see docs/reference/configuration.md")
        };
        unknown.map(warning).collect()
    }
}

/// The error for a variable. `problem` must not contain a secret.
pub fn invalid(name: &str, problem: impl ToString) -> ConfigError {
    ConfigError::Variable {
        name: name.to_owned(),
        problem: problem.to_string(),
    }
}

/// The items of a comma-separated list.
pub fn items(list: &str) -> impl Iterator<Item = &str> {
    list.split([',', '\n']).map(str::trim).filter(|item| !item.is_empty())
}

/// The top-level keys that are not part of [`Config`].
pub(crate) fn section_names() -> impl Iterator<Item = &'static str> {
    keys_of::<Sections>().into_iter().map(|(name, _)| name)
}

fn all_keys() -> Vec<(&'static str, Shape)> {
    [keys_of::<Config>(), keys_of::<Sections>()].concat()
}

/// The full names of all configuration keys, such as `s3.listen`.
#[cfg(test)]
pub(crate) fn key_names() -> Vec<String> {
    fn names(prefix: &str, shape: &Shape) -> Vec<String> {
        match shape {
            Shape::Scalar(_) => vec![prefix.trim_start_matches('.').to_owned()],
            Shape::List(element) => names(prefix, element),
            Shape::Table(keys) => {
                let current = keys
                    .iter()
                    .filter(|(key, _)| RENAMED.iter().all(|(_, former)| key != former));
                current
                    .flat_map(|(key, shape)| names(&format!("{prefix}.{key}"), shape))
                    .collect()
            }
        }
    }
    names("", &Shape::Table(all_keys()))
}

fn is_other_value(name: &str) -> bool {
    OTHER_VALUES.contains(&name.strip_suffix(FILE_SUFFIX).unwrap_or(name))
}

/// Whether Kubernetes or Docker generated the variable for a service or a linked container whose name starts with
/// `trellis`.
fn is_service_link(name: &str, value: &str) -> bool {
    let mut after_port = name.split("_PORT_").skip(1);
    name.ends_with("_SERVICE_HOST")
        || name.contains("_SERVICE_PORT")
        || name.contains("_ENV_")
        || after_port.any(|rest| rest.starts_with(|first: char| first.is_ascii_digit()))
        || (name.ends_with("_PORT") && value.contains("://"))
        || (name.ends_with("_NAME") && value.starts_with('/'))
}

/// The key that a variable sets, and the name of the variable without a suffix that selects the `_FILE` form.
fn find<'n>(keys: &[(&'static str, Shape)], name: &'n str) -> Option<(Key, &'n str)> {
    let exact = |name: &'n str| Some((find_in(keys, name.strip_prefix(PREFIX)?)?, name));
    // A path has no `_FILE` form: TRELLIS_CERTIFICATE_KEY_FILE would use a private key as a path, and print it in the
    // error.
    let from_file = || exact(name.strip_suffix(FILE_SUFFIX)?).filter(|(key, _)| key.scalar != Scalar::Path);
    exact(name).or_else(from_file)
}

fn find_in(keys: &[(&'static str, Shape)], name: &str) -> Option<Key> {
    let is_current = |key: &str| RENAMED.iter().all(|(_, former)| key != *former);
    keys.iter().filter(|(key, _)| is_current(key)).find_map(|(key, shape)| {
        let suffix_key = find_below(shape, name.strip_prefix(&key.to_ascii_uppercase())?)?;
        Some(suffix_key.prefixed_with(Step::Name(key)))
    })
}

/// `rest` is the part of a variable's name that follows the name of a key with this shape.
fn find_below(shape: &Shape, rest: &str) -> Option<Key> {
    let scalar = |scalar: &Scalar, is_list| {
        rest.is_empty().then_some(Key {
            path: Vec::new(),
            scalar: *scalar,
            is_list,
        })
    };
    match shape {
        Shape::Scalar(kind) => scalar(kind, false),
        Shape::Table(keys) => find_in(keys, rest.strip_prefix('_')?),
        Shape::List(element) => match &**element {
            Shape::Scalar(kind) => scalar(kind, true),
            Shape::Table(keys) => {
                let rest = rest.strip_prefix('_')?;
                let indexed = rest.split_once('_');
                let indexed = indexed.and_then(|(index, rest)| Some((index.parse().ok()?, rest)));
                let (index, rest) = indexed.unwrap_or((0, rest));
                Some(find_in(keys, rest)?.prefixed_with(Step::Index(index)))
            }
            Shape::List(_) => None,
        },
    }
}

impl Key {
    fn prefixed_with(mut self, parent: Step) -> Key {
        self.path.insert(0, parent);
        self
    }
}
