//! Reads and validates the secrets and documents that the file of `trellis apply` contains or refers to. The
//! *documents* of a bucket are its policy and its CORS, lifecycle and website configurations.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use aws_lc_rs::rand::{SecureRandom, SystemRandom};
use serde_json::Value;
use trellis_admin::{bucket_name, check_key_id, check_key_secret};
use trellis_env::secret_file;
use trellis_identity::trusted_keys;
use trellis_s3api::bucket::{AccessKey, Secret};
use trellis_s3api::front::document::{Document, Kind};
use trellis_s3api::object::hex;
use trellis_store::NewKey;

use super::federation::FederationInputs;
use super::policies::PolicyInputs;
use crate::declared::{DeclaredBucket, DeclaredKey, DeclaredState, DocumentSource};

/// The declared documents of a bucket. `None` removes one.
pub(super) type DeclaredDocuments = BTreeMap<Kind, Option<Document>>;

/// The secrets and documents that the file declares, read and validated.
#[derive(Debug, Default)]
pub(super) struct Inputs {
    /// The declared ID and secret of each key that has them, by the name of the key.
    pub(super) credentials: BTreeMap<String, NewKey>,
    /// The documents of each bucket that declares any, by the name of the bucket.
    pub(super) documents: BTreeMap<String, DeclaredDocuments>,
    pub(super) policies: PolicyInputs,
    pub(super) federation: FederationInputs,
}

impl Inputs {
    /// Reads all inputs. Relative paths are resolved against `directory`.
    pub(super) fn read(declared: &DeclaredState, directory: &Path) -> Result<Inputs, String> {
        let mut inputs = Inputs {
            policies: PolicyInputs::read(declared, directory)?,
            federation: FederationInputs::read(declared, directory)?,
            ..Inputs::default()
        };
        for key in &declared.key {
            let new_key = credentials(key, directory).map_err(|problem| format!("key {}: {problem}", key.name))?;
            inputs.credentials.extend(new_key.map(|new_key| (key.name.clone(), new_key)));
        }
        for bucket in &declared.bucket {
            let parsed =
                documents(bucket, directory).map_err(|problem| format!("bucket {}: {problem}", bucket.name))?;
            if !parsed.is_empty() {
                inputs.documents.insert(bucket.name.clone(), parsed);
            }
        }
        Ok(inputs)
    }

    /// The names and IDs by which the file refers to keys: as owners, grantees, principals, users and sources of inheritance.
    pub(super) fn key_references(&self, declared: &DeclaredState) -> BTreeSet<String> {
        let mut references = BTreeSet::new();
        for bucket in &declared.bucket {
            references.insert(bucket.owner.clone());
            references.extend(bucket.read.iter().chain(&bucket.write).flatten().cloned());
        }
        for key in &declared.key {
            references.extend(key.user.iter().chain(&key.inherits_from).cloned());
        }
        for policy in self.documents.values().filter_map(|documents| documents.get(&Kind::Policy)?.as_ref()) {
            references.extend(policy.principals.iter().cloned());
        }
        // The plan of a role reports an invalid trust policy.
        references.extend(self.federation.trust_policies.values().flat_map(|policy| trusted_keys(policy)).flatten());
        references.remove("");
        references
    }

    /// Whether a policy of any kind contains this ID, in any case.
    pub(super) fn has_id_in_policy(&self, id: &str) -> bool {
        let of_buckets = self.documents.values().filter_map(|documents| documents.get(&Kind::Policy)?.as_ref());
        let mut texts = (of_buckets.map(|policy| policy.text.clone()))
            .chain(self.policies.texts())
            .chain(self.federation.trust_policies.values().cloned());
        texts.any(|text| text.to_uppercase().contains(id))
    }
}

fn credentials(key: &DeclaredKey, directory: &Path) -> Result<Option<NewKey>, String> {
    if key.has_secret == Some(false) {
        if key.secret_file.is_some() || key.generate_secret {
            return Err("a key with `has_secret = false` cannot have `secret_file` or `generate_secret`".to_owned());
        }
        return key.id.as_deref().map_or(Ok(()), check_key_id).map(|()| None);
    }
    let (id, secret) = match (&key.id, &key.secret_file, key.generate_secret) {
        (None, None, false) => return Ok(None),
        (Some(id), Some(file), false) => (id, read_secret(&directory.join(file))?),
        (Some(id), None, true) => (id, random_secret()?),
        _ => {
            return Err(
                "specify both `id` and `secret_file`, or `id` and `generate_secret`, or none of them".to_owned()
            );
        }
    };
    check_key_id(id)?;
    Ok(Some(NewKey { id: AccessKey(id.clone()), secret: Secret(secret) }))
}

fn read_secret(file: &Path) -> Result<String, String> {
    let secret = secret_file::read_provided(file)?;
    check_key_secret(&secret).map_err(|problem| format!("{}: {problem}", file.display()))?;
    Ok(secret)
}

/// A secret like those that nodes generate.
pub(super) fn random_secret() -> Result<String, String> {
    let mut bytes = [0; 20];
    let result = SystemRandom::new().fill(&mut bytes);
    result.map_err(|_| "the operating system provides no random numbers")?;
    Ok(hex(&bytes))
}

fn documents(bucket: &DeclaredBucket, directory: &Path) -> Result<DeclaredDocuments, String> {
    let sources = [
        (Kind::Policy, &bucket.policy),
        (Kind::Cors, &bucket.cors),
        (Kind::Lifecycle, &bucket.lifecycle),
        (Kind::Website, &bucket.website),
    ];
    let mut parsed_documents = DeclaredDocuments::new();
    for (kind, source) in sources {
        let setting = kind.setting().name();
        let (origin, text) = match source {
            None => continue,
            Some(DocumentSource::Inline(table)) if table.is_empty() => {
                parsed_documents.insert(kind, None);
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
                    bytes.and_then(|bytes| trellis_text::decode(&bytes).map_err(|error| error.to_string())),
                )
            }
        };
        let name = bucket_name(&bucket.name).map_err(|error| error.to_string())?;
        // The generated IDs of lifecycle rules depend on the text, and must not depend on its line endings.
        let parse = |text: String| kind.parse(&name, &text.replace("\r\n", "\n")).map_err(|error| error.message);
        let document = text.and_then(parse).map_err(|problem| format!("{origin}: {problem}"))?;
        parsed_documents.insert(kind, Some(document));
    }
    Ok(parsed_documents)
}

pub(super) fn json_object(table: &toml::Table) -> Value {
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

#[cfg(test)]
mod tests {
    use super::*;

    /// The stored text of the bucket's documents.
    fn stored(settings: &str) -> Result<String, String> {
        let declared = DeclaredState::parse(format!("[[bucket]]\nname = 'logs'\nowner = 'a'\n{settings}").as_bytes())?;
        let documents = Inputs::read(&declared, Path::new(""))?.documents.into_values().flatten();
        Ok(documents.filter_map(|(_, document)| Some(document?.text)).collect())
    }

    fn rule(filter: &str, expiration: &str) -> Result<String, String> {
        stored(&format!("[[bucket.lifecycle.Rules]]\nStatus = 'Enabled'\nFilter.{filter}\nExpiration.{expiration}"))
    }

    #[test]
    fn unquoted_text_is_stored_as_written_or_rejected() {
        for literal in ["2024", "-1", "true", "2024-10-01", "2024-10-01T10:00:00Z"] {
            let text = rule(&format!("Prefix = {literal}"), "Days = 1").unwrap();
            assert!(text.contains(&format!("<Prefix>{literal}</Prefix>")), "{text}");
        }
        for literal in ["2024.10", "2024_10", "0x10", "0o17", "+49", "-0", "1e3", "inf", "2024-10-01 10:00:00"] {
            let error = rule(&format!("Prefix = {literal}"), "Days = 1").unwrap_err();
            let location = format!("line 6: bucket.lifecycle.Rules.Filter.Prefix = {literal} would be read as");
            assert!(error.contains(&location), "{error}");
        }
    }

    #[test]
    fn numbers_and_times_can_have_any_unambiguous_spelling() {
        let text = rule("ObjectSizeGreaterThan = 1_000_000", "Date = 2040-01-01 00:00:00Z").unwrap();
        assert!(text.contains(">1000000<") && text.contains(">2040-01-01T00:00:00"), "{text}");
        assert!(rule("Prefix = 'a'", "Days = 1.000").is_err());
        stored("quota = { objects = 1_000_000 }").unwrap();
    }

    #[test]
    fn list_in_place_of_a_table_does_not_reset_a_setting() {
        for setting in ["quota", "consistency"] {
            let error = stored(&format!("{setting} = []")).unwrap_err();
            assert!(error.contains("must be a table"), "{error}");
        }
    }
}
