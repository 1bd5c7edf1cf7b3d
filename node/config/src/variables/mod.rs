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

use trellis_env::text::unquote;
use trellis_env::{logging, secret_file, seeded};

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
/// The buckets of the first access key that everyone can read.
pub const PUBLIC_BUCKETS: &str = "TRELLIS_PUBLIC_BUCKETS";
/// The origins whose web pages can use the buckets of the first access key.
pub const CORS_ORIGINS: &str = "TRELLIS_CORS_ORIGINS";
/// The variable of the key `s3.region`.
pub const REGION: &str = "TRELLIS_S3_REGION";
/// The invitation for `trellis join`.
pub const JOIN: &str = "TRELLIS_JOIN";
/// The zone of a container's new node.
pub const ZONE: &str = "TRELLIS_ZONE";
/// Whether a container's new node joins as a witness.
pub const WITNESS: &str = "TRELLIS_WITNESS";
/// The address of a container's node, if its configuration has none.
pub const ADDRESS: &str = "TRELLIS_ADDRESS";
/// The fingerprint of a cluster secret that the node accepts although its data was written with another one.
pub const ACCEPT_SECRET: &str = "TRELLIS_ACCEPT_SECRET_FINGERPRINT";
/// All earlier cluster secrets, from which a node rebuilds its lost file `cluster-secrets`.
pub const EARLIER_SECRETS: &str = "TRELLIS_EARLIER_CLUSTER_SECRETS";

const PREFIX: &str = "TRELLIS_";
const FILE_SUFFIX: &str = "_FILE";

/// Variables that are not configuration keys, and also have a `_FILE` form.
const OTHER_VALUES: [&str; 8] =
    [SECRET_VARIABLE, EARLIER_SECRETS, ACCESS_KEY_ID, SECRET_ACCESS_KEY, BUCKETS, PUBLIC_BUCKETS, CORS_ORIGINS, JOIN];
/// Variables of the commands and of the container's entry point.
const OTHER_NAMES: [&str; 6] = [ACCEPT_SECRET, "TRELLIS_CONFIG", "TRELLIS_DATA", ZONE, WITNESS, ADDRESS];

/// The non-empty `TRELLIS_` variables of a process, without the quotes that cannot be part of their values.
/// Not `Debug`, because they include secrets.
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
        let without_quotes = |(name, value): (String, OsString)| {
            let unquoted = value.to_str().filter(|_| name.starts_with(PREFIX)).map(str::trim);
            let unquoted = unquoted.filter(|text| unquote(text) != *text && !can_contain_quotes(&name));
            let unquoted = unquoted.map(|text| OsString::from(unquote(text)));
            (name, unquoted.unwrap_or(value))
        };
        let all = all.into_iter().filter_map(with_utf8_name).map(without_quotes);
        Variables(all.filter(is_relevant).collect())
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
        text.map(|text| text.ok_or_else(|| invalid(name, "the value is not valid UTF-8"))).transpose()
    }

    /// The name of a variable that affects a node, if any is set.
    pub fn any_for_node(&self) -> Option<&str> {
        let keys = all_keys();
        let mut names = self.0.keys().map(String::as_str);
        names.find(|name| find(&keys, name).is_some() || (is_other_value(name) && !name.starts_with(JOIN)))
    }

    /// An error for each variable whose value is valid, but probably not what was meant. These errors stop only a new
    /// node, because an existing one may depend on the value.
    pub fn ambiguities(&self) -> Vec<ConfigError> {
        let problem = |name: &str, value: &str| {
            if unquote(value) != value {
                let file_form = if is_other_value(name) && !name.ends_with(FILE_SUFFIX) {
                    format!(", or use {name}{FILE_SUFFIX} if they are meant")
                } else {
                    String::new()
                };
                Some(format!("the quotes around the value are read as part of it; remove them{file_form}"))
            } else if value.contains(" #") && name != SECRET_ACCESS_KEY {
                Some("the text after # is read as part of the value; move the comment to a line of its own".to_owned())
            } else if name == "TRELLIS_LOG_FILTER" {
                logging::misspelt_level(value)
            } else {
                None
            }
        };
        let keys = all_keys();
        let known = self.0.iter().filter(|(name, _)| is_known(&keys, name));
        known.filter_map(|(name, value)| Some(invalid(name, problem(name, value.to_str()?.trim())?))).collect()
    }

    /// A warning for each variable that has no effect, and is probably misspelt.
    pub fn warnings(&self) -> Vec<String> {
        let keys = all_keys();
        let test_variables = seeded::selected().map_or(&[][..], |defects| defects.variables);
        let is_unknown = |name: &&String| !is_known(&keys, name) && !test_variables.contains(&name.as_str());
        let unknown = self.0.keys().filter(is_unknown);
        let warning = |name| {
            format!("the environment variable {name} is unknown and was ignored; see docs/reference/configuration.md")
        };
        unknown.map(warning).collect()
    }
}

/// The error for a variable. `problem` must not contain a secret.
pub fn invalid(name: &str, problem: impl ToString) -> ConfigError {
    ConfigError::Variable { name: name.to_owned(), problem: problem.to_string() }
}

/// The items of a comma-separated list.
pub fn items(list: &str) -> impl Iterator<Item = &str> {
    list.split([',', '\n']).map(str::trim).map(unquote).filter(|item| !item.is_empty())
}

fn all_keys() -> Vec<(&'static str, Shape)> {
    keys_of::<Config>()
}

/// The full names of all configuration keys, such as `s3.listen`.
#[cfg(test)]
pub(crate) fn key_names() -> Vec<String> {
    fn names(prefix: &str, shape: &Shape) -> Vec<String> {
        match shape {
            Shape::Scalar(_) => vec![prefix.trim_start_matches('.').to_owned()],
            Shape::List(element) => names(prefix, element),
            Shape::Table(keys) => {
                keys.iter().flat_map(|(key, shape)| names(&format!("{prefix}.{key}"), shape)).collect()
            }
        }
    }
    names("", &Shape::Table(all_keys()))
}

fn is_known(keys: &[(&'static str, Shape)], name: &str) -> bool {
    OTHER_NAMES.contains(&name) || is_other_value(name) || find(keys, name).is_some()
}

/// Whether quotes around the value can be part of it, as in a secret, a zone or a path. Such values are used as they are.
fn can_contain_quotes(name: &str) -> bool {
    let is_path = || find(&all_keys(), name).is_some_and(|(key, _)| key.scalar == Scalar::Path);
    [ACCESS_KEY_ID, SECRET_ACCESS_KEY].contains(&name)
        || (OTHER_NAMES.contains(&name) && name != ACCEPT_SECRET)
        || name.ends_with(FILE_SUFFIX)
        || name.ends_with("_ZONE")
        || is_path()
}

fn is_other_value(name: &str) -> bool {
    OTHER_VALUES.contains(&name.strip_suffix(FILE_SUFFIX).unwrap_or(name))
}

/// Whether Kubernetes or Docker generated the variable for a service or a linked container.
pub fn is_service_link(name: &str, value: &str) -> bool {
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
    keys.iter().find_map(|(key, shape)| {
        let suffix_key = find_below(shape, name.strip_prefix(&key.to_ascii_uppercase())?)?;
        Some(suffix_key.prefixed_with(Step::Name(key)))
    })
}

/// `rest` is the part of a variable's name that follows the name of a key with this shape.
fn find_below(shape: &Shape, rest: &str) -> Option<Key> {
    let scalar =
        |scalar: &Scalar, is_list| rest.is_empty().then_some(Key { path: Vec::new(), scalar: *scalar, is_list });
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
