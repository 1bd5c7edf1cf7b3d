//! Reads and validates the secrets and documents that a description contains or refers to.

use std::collections::BTreeMap;
use std::path::Path;

use serde_json::Value;
use trellis_admin::{bucket_name, check_key_id, check_key_secret};
use trellis_env::{secret_file, text};
use trellis_s3api::bucket::{AccessKey, Secret};
use trellis_s3api::front::document::{Document, Kind};
use trellis_store::NewKey;

use super::file::{DocumentSource, WantedBucket, WantedKey, WantedState};

/// The declared documents of a bucket. `None` removes one.
pub(super) type DeclaredDocuments = BTreeMap<Kind, Option<Document>>;

#[derive(Debug, Default)]
pub(super) struct Inputs {
    /// By the name of the key.
    pub(super) credentials: BTreeMap<String, NewKey>,
    /// By the name of the bucket, if it declares any.
    pub(super) documents: BTreeMap<String, DeclaredDocuments>,
}

impl Inputs {
    /// Relative paths are resolved against `directory`.
    pub(super) fn read(wanted: &WantedState, directory: &Path) -> Result<Inputs, String> {
        let mut inputs = Inputs::default();
        for key in &wanted.key {
            let read = credentials(key, directory).map_err(|problem| format!("key {}: {problem}", key.name))?;
            inputs.credentials.extend(read.map(|read| (key.name.clone(), read)));
        }
        for bucket in &wanted.bucket {
            let read = documents(bucket, directory).map_err(|problem| format!("bucket {}: {problem}", bucket.name))?;
            if !read.is_empty() {
                inputs.documents.insert(bucket.name.clone(), read);
            }
        }
        Ok(inputs)
    }
}

fn credentials(key: &WantedKey, directory: &Path) -> Result<Option<NewKey>, String> {
    let (id, file) = match (&key.id, &key.secret_file) {
        (None, None) => return Ok(None),
        (Some(id), Some(file)) => (id, directory.join(file)),
        (Some(_), None) | (None, Some(_)) => return Err("specify both `id` and `secret_file`, or neither".to_owned()),
    };
    check_key_id(id)?;
    let secret = secret_file::read_provided(&file)?;
    check_key_secret(&secret).map_err(|problem| format!("{}: {problem}", file.display()))?;
    Ok(Some(NewKey {
        id: AccessKey(id.clone()),
        secret: Secret(secret),
    }))
}

fn documents(bucket: &WantedBucket, directory: &Path) -> Result<DeclaredDocuments, String> {
    let sources = [
        (Kind::Policy, &bucket.policy),
        (Kind::Cors, &bucket.cors),
        (Kind::Lifecycle, &bucket.lifecycle),
        (Kind::Website, &bucket.website),
    ];
    let mut declared = DeclaredDocuments::new();
    for (kind, source) in sources {
        let setting = kind.setting().name();
        let (origin, text) = match source {
            None => continue,
            Some(DocumentSource::Inline(table)) if table.is_empty() => {
                declared.insert(kind, None);
                continue;
            }
            Some(DocumentSource::Inline(table)) => (setting.to_owned(), Ok(json_object(table).to_string())),
            Some(DocumentSource::Text(text)) if text.trim_start().starts_with(['{', '<']) => {
                (setting.to_owned(), Ok(text.clone()))
            }
            Some(DocumentSource::Text(file)) => {
                let path = directory.join(file);
                let bytes = std::fs::read(&path).map_err(|error| format!("cannot read the file: {error}"));
                (
                    format!("{setting}: {}", path.display()),
                    bytes.and_then(|bytes| text::decode(&bytes)),
                )
            }
        };
        let name = bucket_name(&bucket.name).map_err(|error| error.to_string())?;
        // The generated IDs of lifecycle rules depend on the text, and must not depend on its line endings.
        let parse = |text: String| {
            kind.parse(&name, &text.replace("\r\n", "\n"))
                .map_err(|error| error.message)
        };
        let document = text.and_then(parse).map_err(|problem| format!("{origin}: {problem}"))?;
        declared.insert(kind, Some(document));
    }
    Ok(declared)
}

fn json_object(table: &toml::Table) -> Value {
    table.iter().map(|(name, value)| (name.clone(), json(value))).collect()
}

fn json(value: &toml::Value) -> Value {
    match value {
        toml::Value::String(text) => text.as_str().into(),
        toml::Value::Integer(number) => (*number).into(),
        toml::Value::Float(number) => (*number).into(),
        toml::Value::Boolean(flag) => (*flag).into(),
        toml::Value::Datetime(time) => time.to_string().into(),
        toml::Value::Array(items) => items.iter().map(json).collect(),
        toml::Value::Table(table) => json_object(table),
    }
}
