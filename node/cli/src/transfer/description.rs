//! Builds and writes a file for `trellis apply`, with its secrets and a list of what it omits.

use std::fmt;
use std::fs::{DirBuilder, Permissions};
use std::io::ErrorKind;
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::{Path, PathBuf};

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Serialize;
use serde_json::Value;
use trellis_env::secret_file;

use crate::declared::{
    DeclaredBucket, DeclaredEncryptionKey, DeclaredGroup, DeclaredKey, DeclaredLayout, DeclaredNode, DeclaredPolicy,
    DeclaredProvider, DeclaredRole, DeclaredState,
};
use crate::terminal::output::{counted, quoted};

/// The first line of every generated file. Only a file that starts with it is replaced.
const HEADER: &str = "# Generated for `trellis apply`.";
const DIRECTORY_MODE: u32 = 0o700;
const FILE_NAME_ESCAPES: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_');

/// The tables of a file, in order.
#[derive(Clone, Default)]
pub(super) struct Description {
    tables: Vec<Table>,
    /// The name and the content of each secret's file.
    secrets: Vec<(String, String)>,
    omissions: Vec<String>,
    comments: Vec<String>,
}

/// A table such as `[[key]]`.
#[derive(Clone)]
struct Table {
    header: &'static str,
    fields: Vec<(String, Value)>,
}

/// A declaration that is written as one table.
pub(super) trait Section: Serialize {
    const HEADER: &str;
    /// The names of the first fields, separated by spaces. They keep the exports of different releases comparable. All other
    /// fields follow in alphabetical order, so a new one needs no entry. The files of secrets come last.
    const ORDER: &str = "name";
}

impl Section for DeclaredPolicy {
    const HEADER: &str = "[[policy]]";
}

impl Section for DeclaredGroup {
    const HEADER: &str = "[[group]]";
}

impl Section for DeclaredProvider {
    const HEADER: &str = "[[provider]]";
    const ORDER: &str = "name client_secret_file";
}

impl Section for DeclaredRole {
    const HEADER: &str = "[[role]]";
    const ORDER: &str =
        "name id trust_policy max_duration_s create_buckets operator rate expires disabled policies groups inline";
}

impl Section for DeclaredKey {
    const HEADER: &str = "[[key]]";
    const ORDER: &str = "name id generate_secret bucket independent create_buckets operator rate expires disabled \
                         policies groups inline";
}

impl Section for DeclaredEncryptionKey {
    const HEADER: &str = "[[encryption_key]]";
}

impl Section for DeclaredBucket {
    const HEADER: &str = "[[bucket]]";
    const ORDER: &str = "name owner read write public block_public_access aliases quota content_addressed allow_delete \
                         versioning object_lock default_retention redundancy consistency policy cors website";
}

impl Section for DeclaredLayout {
    const HEADER: &str = "[layout]";
    const ORDER: &str = "replication_factor zone_redundancy";
}

impl Section for DeclaredNode {
    const HEADER: &str = "[[node]]";
    const ORDER: &str = "name zone witness";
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

impl Description {
    /// Adds a table for each declaration.
    pub(super) fn add_state(&mut self, state: &DeclaredState) {
        let DeclaredState {
            identify_keys_by_id,
            encryption_key,
            policy,
            group,
            key,
            provider,
            role,
            bucket,
            layout,
            node,
        } = state;
        assert!(identify_keys_by_id, "every generated file has this setting");
        policy.iter().for_each(|policy| self.add(policy));
        group.iter().for_each(|group| self.add(group));
        provider.iter().for_each(|provider| self.add(provider));
        role.iter().for_each(|role| self.add(role));
        key.iter().for_each(|key| self.add(key));
        encryption_key.iter().for_each(|key| self.add(key));
        bucket.iter().for_each(|bucket| self.add(bucket));
        if *layout != DeclaredLayout::default() {
            self.add(layout);
        }
        node.iter().for_each(|node| self.add(node));
    }

    pub(super) fn add<S: Section>(&mut self, declaration: &S) {
        self.add_in_order(declaration, S::ORDER);
    }

    /// Adds a table with `order` in place of [`Section::ORDER`].
    pub(super) fn add_in_order<S: Section>(&mut self, declaration: &S, order: &str) {
        let Ok(Value::Object(fields)) = serde_json::to_value(declaration) else {
            panic!("a declaration is a struct, and its paths are ASCII");
        };
        let mut fields: Vec<(String, Value)> = fields.into_iter().filter(|(_, value)| !value.is_null()).collect();
        fields.sort_by_cached_key(|(field, _)| {
            let position = order.split(' ').position(|name| name == field);
            (names_secret(field), position.unwrap_or(usize::MAX), field.clone())
        });
        self.tables.push(Table { header: S::HEADER, fields });
    }

    /// Adds a file with a secret, and returns the value for the field that names it. `name` must be unique in the description.
    pub(super) fn add_secret(&mut self, name: &str, secret: &str) -> PathBuf {
        let file_name = utf8_percent_encode(name, FILE_NAME_ESCAPES).to_string();
        self.secrets.push((file_name.clone(), secret.to_owned()));
        file_name.into()
    }

    /// Records something that the file does not reproduce.
    pub(super) fn omit(&mut self, omission: impl Into<String>) {
        self.omissions.push(printable(&omission.into()));
    }

    /// Adds a line to the header.
    pub(super) fn comment(&mut self, line: &str) {
        self.comments.push(printable(line));
    }

    pub(super) fn omissions(&self) -> &[String] {
        &self.omissions
    }

    /// The text of the file. `directory` is the path of the secrets, relative to the file.
    pub(super) fn render(&self, directory: &str) -> String {
        let mut lines = vec![HEADER.to_owned()];
        lines.extend(self.comments.iter().map(|comment| format!("# {comment}")));
        lines.extend(self.omissions.iter().map(|omission| format!("# Warning: {omission}")));
        lines.extend(["", "identify_keys_by_id = true"].map(str::to_owned));
        for table in &self.tables {
            lines.extend([String::new(), table.header.to_owned()]);
            for (field, value) in &table.fields {
                let value = match value.as_str() {
                    Some(file_name) if names_secret(field) => toml_string(&format!("{directory}/{file_name}")),
                    Some(_) | None => toml_value(value),
                };
                lines.push(format!("{field} = {value}"));
            }
        }
        lines.join("\n") + "\n"
    }

    /// The path and the content of each secret's file.
    pub(super) fn secret_files(&self, directory: &str) -> impl Iterator<Item = (String, String)> {
        self.secrets.iter().map(move |(file_name, secret)| (format!("{directory}/{file_name}"), secret.clone()))
    }

    /// Writes the secrets and then the file. Only their owner can read them.
    pub(super) fn write(&self, file: &Path) -> Result<Summary, String> {
        let (directory, directory_name) = secrets_directory(file)?;
        check_replaceable(file)?;
        if !self.secrets.is_empty() {
            create_private_directory(&directory)
                .map_err(|error| format!("cannot create the directory {}: {error}", quoted(&directory)))?;
        }
        let write =
            |path: &Path, text: &str| secret_file::write(path, text.as_bytes()).map_err(|error| error.to_string());
        for (file_name, secret) in &self.secrets {
            write(&directory.join(file_name), &format!("{secret}\n"))?;
        }
        write(file, &self.render(&directory_name))?;
        let count = |header: &str| self.tables.iter().filter(|table| table.header == header).count() as u64;
        Ok(Summary {
            file: file.to_owned(),
            keys: count(DeclaredKey::HEADER),
            buckets: count(DeclaredBucket::HEADER),
            policies: count(DeclaredPolicy::HEADER),
            secrets: (!self.secrets.is_empty()).then(|| directory.clone()),
            omissions: self.omissions.clone(),
        })
    }

    /// Writes only the file. It uses the secrets that were written with `sibling`, which is in the same directory.
    pub(super) fn write_beside(&self, file: &Path, sibling: &Path) -> Result<(), String> {
        let (_, directory_name) = secrets_directory(sibling)?;
        check_replaceable(file)?;
        secret_file::write(file, self.render(&directory_name).as_bytes()).map_err(|error| error.to_string())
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

/// Names from other stores must not end a comment or control the terminal.
fn printable(text: &str) -> String {
    text.replace(char::is_control, "\u{fffd}")
}

/// The path and the name of the directory for the secrets of a file.
fn secrets_directory(file: &Path) -> Result<(PathBuf, String), String> {
    let directory = file.with_extension("secrets");
    let name = directory.file_name().and_then(|name| name.to_str()).filter(|_| directory != file).map(str::to_owned);
    let name = name.ok_or_else(|| format!("cannot write {}; choose a name like cluster.toml", quoted(file)))?;
    Ok((directory, name))
}

/// The declarations in the generated file that is about to be replaced, if there is one.
pub(super) fn read_earlier(file: &Path) -> Result<DeclaredState, String> {
    check_replaceable(file)?;
    let declared = match std::fs::read(file) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(DeclaredState::default()),
        result => result.map_err(|error| error.to_string()).and_then(|bytes| DeclaredState::parse(&bytes)),
    };
    declared.map_err(|problem| format!("cannot read the names in {}; correct or delete it: {problem}", quoted(file)))
}

/// Protects a file that was written by hand, and anything that is not a regular file.
pub(super) fn check_replaceable(file: &Path) -> Result<(), String> {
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

/// Whether a field has the name of a secret's file. A generated file refers to no other files.
fn names_secret(field: &str) -> bool {
    field.ends_with("_file")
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
    use crate::transfer::identity::imported_key;

    impl Section for Value {
        const HEADER: &str = "[layout]";
    }

    #[test]
    fn any_text_survives_as_a_value_a_field_name_and_a_comment() {
        for text in ["", "a\"b", "\"'''", "\"'", "'\"", "\n\"", "\"\r\n", "\\\"\t", "\u{7f}\u{0}ü", "a\n[[key]]"] {
            let mut description = Description::default();
            let value = json!({ text: [text, 1, true, {}] });
            description.add(&json!({ "value": value, "absent": null }));
            description.omit(text);
            description.comment(text);
            assert_eq!(description.parsed()["layout"], json!({ "value": value }));
            assert!(description.parsed()["key"].is_null());
        }
    }

    /// The file has tables that 0.6.0 has exported.
    #[test]
    fn stored_export_is_written_again_unchanged() {
        let stored = include_str!("export.toml");
        let mut description = Description::default();
        description.add_state(&toml::from_str(&stored.replace("cluster.secrets/", "")).unwrap());
        assert_eq!(description.render("cluster.secrets"), stored);
    }

    #[test]
    fn field_that_the_order_omits_is_still_written() {
        let mut description = Description::default();
        description.add(&json!({ "a_file": "f", "b": 1, "c": 2, "name": "n" }));
        let text = description.render("dir");
        assert!(text.ends_with("[layout]\nname = \"n\"\nb = 1\nc = 2\na_file = \"dir/f\"\n"), "{text}");
    }

    #[test]
    fn secrets_are_private_and_only_generated_files_are_replaced() {
        let home = tempfile::tempdir().unwrap();
        let mut description = Description::default();
        let key = imported_key("app", "..a", "hidden secret", &mut description);
        description.add(&key);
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
