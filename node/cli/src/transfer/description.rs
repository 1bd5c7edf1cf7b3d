//! Builds and writes a file for `trellis apply`, with its secrets and a list of what it omits.

use std::fmt;
use std::fs::{DirBuilder, Permissions};
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::{Path, PathBuf};

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Serialize;
use serde_json::Value;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;
use trellis_env::secret_file;

use crate::terminal::output::{counted, quoted};

/// The first line of every generated file. Only a file that starts with it is replaced.
const HEADER: &str = "# Generated for `trellis apply`.";
const DIRECTORY_MODE: u32 = 0o700;
const FILE_NAME_ESCAPES: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_');
/// The end of the year 9999, the latest time that RFC 3339 can express.
const TIME_MAX_MS: u64 = 253_402_300_799_999;

/// The tables of a file, in order.
#[derive(Default)]
pub(super) struct Description {
    tables: Vec<Table>,
    omissions: Vec<String>,
}

/// A table such as `[[key]]`.
pub(super) struct Table {
    header: &'static str,
    fields: Vec<(String, Value)>,
    secrets: Vec<SecretField>,
}

struct SecretField {
    field: &'static str,
    file_name: String,
    value: String,
}

/// What was written.
#[derive(Serialize)]
pub(super) struct Summary {
    file: PathBuf,
    secrets: Option<PathBuf>,
    keys: u64,
    buckets: u64,
    policies: u64,
    omissions: Vec<String>,
}

impl Table {
    pub(super) fn new(header: &'static str) -> Table {
        Table { header, fields: Vec::new(), secrets: Vec::new() }
    }

    /// Adds a field, unless its value is null.
    pub(super) fn set(&mut self, field: &str, value: impl Into<Value>) -> &mut Table {
        let value = value.into();
        if !value.is_null() {
            self.fields.push((field.to_owned(), value));
        }
        self
    }

    /// Adds a field that names a file with the secret. `name` must be unique in the description.
    pub(super) fn set_secret(&mut self, field: &'static str, name: &str, value: &str) {
        self.secrets.push(SecretField {
            field,
            file_name: utf8_percent_encode(name, FILE_NAME_ESCAPES).to_string(),
            value: value.to_owned(),
        });
    }

    /// A `[[key]]` with this secret. Without one, `trellis apply` generates a secret when it creates the key.
    pub(super) fn key(name: &str, id: &str, secret: Option<&str>) -> Table {
        let mut table = Table::new("[[key]]");
        table.set("name", name).set("id", id);
        match secret {
            Some(secret) => table.set_secret("secret_file", id, secret),
            None => _ = table.set("generate_secret", true),
        }
        table
    }
}

impl Description {
    pub(super) fn add(&mut self, table: Table) {
        self.tables.push(table);
    }

    /// Records something that the file does not reproduce.
    pub(super) fn omit(&mut self, omission: impl Into<String>) {
        // Names from other stores must not end a comment or control the terminal.
        self.omissions.push(omission.into().replace(char::is_control, "\u{fffd}"));
    }

    pub(super) fn omissions(&self) -> &[String] {
        &self.omissions
    }

    /// The text of the file. `directory` is the path of the secrets, relative to the file.
    pub(super) fn render(&self, directory: &str) -> String {
        let mut lines = vec![HEADER.to_owned()];
        lines.extend(self.omissions.iter().map(|omission| format!("# Warning: {omission}")));
        lines.extend(["", "identify_keys_by_id = true"].map(str::to_owned));
        for table in &self.tables {
            lines.extend([String::new(), table.header.to_owned()]);
            let fields = table.fields.iter();
            lines.extend(fields.map(|(field, value)| format!("{field} = {}", toml_value(value))));
            for SecretField { field, file_name, .. } in &table.secrets {
                lines.push(format!("{field} = {}", toml_string(&format!("{directory}/{file_name}"))));
            }
        }
        lines.join("\n") + "\n"
    }

    /// The path and the content of each secret's file.
    pub(super) fn secret_files(&self, directory: &str) -> impl Iterator<Item = (String, String)> {
        let secrets = self.tables.iter().flat_map(|table| &table.secrets);
        secrets.map(move |secret| (format!("{directory}/{}", secret.file_name), secret.value.clone()))
    }

    /// Writes the secrets and then the file. Only their owner can read them.
    pub(super) fn write(&self, file: &Path) -> Result<Summary, String> {
        let directory = file.with_extension("secrets");
        let directory_name = directory.file_name().and_then(|name| name.to_str());
        let Some(directory_name) = directory_name.filter(|_| directory != file) else {
            return Err(format!("cannot write {}; choose a name like cluster.toml", quoted(file)));
        };
        check_replaceable(file)?;
        let secrets: Vec<&SecretField> = self.tables.iter().flat_map(|table| &table.secrets).collect();
        if !secrets.is_empty() {
            create_private_directory(&directory)
                .map_err(|error| format!("cannot create the directory {}: {error}", quoted(&directory)))?;
        }
        let write =
            |path: &Path, text: &str| secret_file::write(path, text.as_bytes()).map_err(|error| error.to_string());
        for secret in &secrets {
            write(&directory.join(&secret.file_name), &format!("{}\n", secret.value))?;
        }
        write(file, &self.render(directory_name))?;
        let count = |header: &str| self.tables.iter().filter(|table| table.header == header).count() as u64;
        Ok(Summary {
            file: file.to_owned(),
            keys: count("[[key]]"),
            buckets: count("[[bucket]]"),
            policies: count("[[policy]]"),
            secrets: (!secrets.is_empty()).then(|| directory.clone()),
            omissions: self.omissions.clone(),
        })
    }
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let keys = counted(self.keys, "key", "keys");
        let buckets = counted(self.buckets, "bucket", "buckets");
        let policies = counted(self.policies, "policy", "policies");
        write!(f, "Wrote {keys}, {buckets} and {policies} to {}.", quoted(&self.file))?;
        match &self.secrets {
            Some(directory) => write!(f, "\nThe directory {} contains unencrypted secrets.", quoted(directory)),
            None => Ok(()),
        }
    }
}

/// Protects a file that was written by hand, and anything that is not a regular file.
fn check_replaceable(file: &Path) -> Result<(), String> {
    let Ok(metadata) = file.symlink_metadata() else {
        return Ok(());
    };
    let is_generated = metadata.is_file() && std::fs::read(file).is_ok_and(|text| text.starts_with(HEADER.as_bytes()));
    if is_generated {
        Ok(())
    } else {
        Err(format!("{} exists and is not a readable export or import; choose another name", quoted(file)))
    }
}

fn create_private_directory(path: &Path) -> std::io::Result<()> {
    if !path.symlink_metadata().is_ok_and(|metadata| metadata.is_dir()) {
        DirBuilder::new().mode(DIRECTORY_MODE).create(path)?;
    }
    std::fs::set_permissions(path, Permissions::from_mode(DIRECTORY_MODE))
}

/// Formats milliseconds since the Unix epoch as the value of `expires`.
pub(super) fn format_time(unix_ms: u64) -> String {
    let time = OffsetDateTime::UNIX_EPOCH + std::time::Duration::from_millis(unix_ms.min(TIME_MAX_MS));
    time.format(&Rfc3339).expect("the year has four digits")
}

/// Formats a JSON value as TOML on one line, apart from multi-line strings. Null fields are omitted.
fn toml_value(value: &Value) -> String {
    match value {
        Value::String(text) => toml_string(text),
        Value::Array(items) => format!("[{}]", items.iter().map(toml_value).collect::<Vec<_>>().join(", ")),
        Value::Object(fields) => {
            let field = |(name, value): (&String, &Value)| {
                let is_bare = !name.is_empty() && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
                let name = if is_bare { name.clone() } else { basic_string(name) };
                format!(" {name} = {}", toml_value(value))
            };
            let fields: Vec<String> = fields.iter().filter(|(_, value)| !value.is_null()).map(field).collect();
            format!("{{{} }}", fields.join(","))
        }
        Value::Null | Value::Bool(_) | Value::Number(_) => value.to_string(),
    }
}

/// Writes JSON and XML documents without escapes if TOML allows that.
fn toml_string(text: &str) -> String {
    let needs_escapes = text.contains("'''") || text.starts_with('\n') || text.ends_with('\'');
    let has_controls = text.contains(|c: char| c.is_control() && c != '\n' && c != '\t');
    if text.contains(['"', '\n']) && !needs_escapes && !has_controls {
        format!("'''{text}'''")
    } else {
        basic_string(text)
    }
}

/// TOML has the escapes of JSON, and also requires one for DEL.
fn basic_string(text: &str) -> String {
    Value::from(text).to_string().replace('\u{7f}', "\\u007f")
}

#[cfg(test)]
impl Description {
    /// The tables of the file, parsed again.
    pub(super) fn parsed(&self) -> Value {
        toml::from_str(&self.render("secrets")).unwrap()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn any_text_survives_as_a_value_a_field_name_and_a_comment() {
        for text in ["", "a\"b", "\"'''", "\"'", "'\"", "\n\"", "\"\r\n", "\\\"\t", "\u{7f}\u{0}ü", "a\n[[key]]"] {
            let mut description = Description::default();
            let mut table = Table::new("[layout]");
            let value = json!({ text: [text, 1, true, {}] });
            table.set("value", value.clone()).set("absent", Value::Null);
            description.add(table);
            description.omit(text);
            assert_eq!(description.parsed()["layout"], json!({ "value": value }));
            assert!(description.parsed()["key"].is_null());
        }
    }

    #[test]
    fn secrets_are_private_and_only_generated_files_are_replaced() {
        let home = tempfile::tempdir().unwrap();
        let mut description = Description::default();
        description.add(Table::key("app", "..a", Some("hidden")));
        let path = |name: &str| home.path().join(name);
        let mode = |name: &str| path(name).metadata().unwrap().permissions().mode() & 0o777;
        for _ in 0..2 {
            assert!(description.write(&path("a.toml")).is_ok());
        }
        assert_eq!(["a.toml", "a.secrets", "a.secrets/%2E%2Ea"].map(mode), [0o600, 0o700, 0o600]);
        assert!(!std::fs::read_to_string(path("a.toml")).unwrap().contains("hidden"));

        std::fs::write(path("mine.toml"), "[[key]]").unwrap();
        assert!(description.write(&path("mine.toml")).is_err() && !path("mine.secrets").exists());
        assert!(description.write(&path("b.secrets")).is_err());
    }
}
