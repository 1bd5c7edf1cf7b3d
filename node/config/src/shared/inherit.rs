//! Writes inherited settings to the configuration file of a new node, as ordinary keys that the operator can edit.

use std::fs::File;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use rustix::fs::stat;
use serde_json::Value;

use trellis_cluster::events::WebhookConfig;
use trellis_env::ownership::inherit_owner;
use trellis_env::secret_file::{self, SecretFileError};

use super::{SharedSettings, SharedWebhook};
use crate::variables::Variables;

/// Why the configuration file was not written.
#[derive(Debug, thiserror::Error)]
pub enum InheritError {
    #[error(transparent)]
    File(#[from] SecretFileError),
    #[error("{0} is not valid TOML; `trellis config check` shows the error")]
    Syntax(PathBuf),
    #[error("cannot add the cluster's setting {key} to {path}; copy it from the configuration of another node")]
    Key { path: PathBuf, key: String },
}

/// Writes `text` to the configuration file `path`, together with those of `settings` that it does not define. The files
/// of webhooks are written to the same directory. Files with secrets get the owner of the data directory.
pub fn write_config(
    path: &Path,
    text: &str,
    settings: &SharedSettings,
    data_dir: &Path,
    variables: &Variables,
) -> Result<(), InheritError> {
    let write_private = |path: &Path, text: &str| -> Result<(), SecretFileError> {
        secret_file::write(path, text.as_bytes())?;
        inherit_owner(File::open(path).map_err(secret_file::io_error(path))?, || stat(data_dir));
        Ok(())
    };
    let original: toml::Table = text.parse().map_err(|_| InheritError::Syntax(path.to_owned()))?;
    let key_error = |key: &str| InheritError::Key { path: path.to_owned(), key: key.to_owned() };
    let mut text = format!("{}\n", text.trim_end());
    for (key, value) in settings.custom_values() {
        if lookup(&original, key).is_none() {
            text = with_key(&text, key, value).ok_or_else(|| key_error(key))?;
        }
    }
    let mut is_private = std::fs::metadata(path).is_ok_and(|file| file.permissions().mode() & 0o004 == 0);
    // Variables address webhooks by position, so they could send an inherited token to another URL.
    if !variables.has_prefix("TRELLIS_WEBHOOK_") {
        for webhook in settings.webhooks.iter().filter(|webhook| !has_webhook(&original, &webhook.name)) {
            let (table, files) = webhook_table(webhook).ok_or_else(|| key_error("webhook"))?;
            text = Some(text + &table)
                .filter(|text| text.parse::<toml::Table>().is_ok())
                .ok_or_else(|| key_error("webhook"))?;
            for (name, content) in files {
                write_private(&path.with_file_name(name), content)?;
            }
            // The URL can contain a secret.
            is_private = true;
        }
    }
    if is_private {
        write_private(path, &text)?
    } else {
        secret_file::write_public(path, &text)?
    }
    Ok(())
}

/// The value of a key such as `s3.region`.
fn lookup<'a>(root: &'a toml::Table, key: &str) -> Option<&'a toml::Value> {
    let (tables, name) = key.rsplit_once('.')?;
    let table = tables.split('.').try_fold(root, |table, name| table.get(name)?.as_table())?;
    table.get(name)
}

fn has_webhook(root: &toml::Table, name: &str) -> bool {
    let mut webhooks = root.get("webhook").and_then(toml::Value::as_array).into_iter().flatten();
    webhooks.any(|webhook| webhook.get("name").and_then(toml::Value::as_str) == Some(name))
}

/// Adds a key to a TOML document without reformatting it. TOML allows a table to be defined only once, so the key goes
/// below the table's header, into a new table, or to the top if dotted keys define the table. JSON scalars are valid TOML.
fn with_key(text: &str, key: &str, value: &Value) -> Option<String> {
    let (table, name) = key.rsplit_once('.')?;
    let header = format!("[{table}]");
    let assignment = format!("{name} = {value}\n");
    let below_header = text.split_inclusive('\n').map(|line| {
        if line.replace(' ', "").starts_with(&header) { format!("{line}{assignment}") } else { line.to_owned() }
    });
    let candidates = [
        below_header.collect::<String>(),
        format!("{text}\n{header}\n{assignment}"),
        format!("{table}.{assignment}{text}"),
    ];
    let has_key = |text: &String| text.parse().is_ok_and(|root: toml::Table| lookup(&root, key).is_some());
    candidates.into_iter().find(has_key)
}

/// The `[[webhook]]` table, and the name and content of each file that it refers to. `None` if the webhook is invalid.
fn webhook_table(webhook: &SharedWebhook) -> Option<(String, Vec<(String, &str)>)> {
    let SharedWebhook { name, url, .. } = webhook;
    // The name becomes part of file names.
    let defaults = WebhookConfig::parse(&format!("{name}={url}")).ok().filter(|parsed| parsed.name == *name)?;
    let mut keys: Vec<(&str, Value)> = vec![("name", name.as_str().into()), ("url", url.as_str().into())];
    let mut files = Vec::new();
    for (key, suffix, content) in [
        ("authorization_file", "authorization", &webhook.authorization),
        ("ca_file", "ca.pem", &webhook.ca_certificates),
    ] {
        if let Some(content) = content {
            let file = format!("webhook-{name}.{suffix}");
            keys.push((key, file.as_str().into()));
            files.push((file, content.as_str()));
        }
    }
    // A file that is too large to copy is probably the system's, which the new machine has too.
    if let (Some(file), None) = (&webhook.ca_file, &webhook.ca_certificates) {
        keys.push(("ca_file", file.to_string_lossy().into()));
    }
    if webhook.queue_max != defaults.queue_max {
        keys.push(("queue_max", webhook.queue_max.into()));
    }
    let lines: String = keys.iter().map(|(key, value)| format!("{key} = {value}\n")).collect();
    Some((format!("\n[[webhook]]\n{lines}"), files))
}
