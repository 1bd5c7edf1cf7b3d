//! Gives the node's `credentials.env` the restored first key. The key that a new node has generated cannot use the restored
//! buckets.

use std::cmp::Reverse;
use std::path::Path;

use trellis_admin::Client;
use trellis_config::credentials;
use trellis_config::membership::joining::CREDENTIALS_FILE;
use trellis_mirror::backup::{Backup, Configuration};
use trellis_store::{KeySummary, NewKey};

use super::keys::{is_empty, is_first_key, is_usable, list_buckets, list_keys, unused_name};
use super::private_file::{self, PrivateFile};
use super::{configuration, local};
use crate::CliResult;
use crate::apply::deleted_keys::is_deleted;
use crate::mirror::Failure;
use crate::terminal::output::quoted;

const VARIABLES: [&str; 2] = ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"];

/// Updates the file if necessary, after the keys of the configuration have been restored.
pub(super) async fn update(backup: &Backup, files: &Configuration) {
    let path = local::FILES.directory.join(CREDENTIALS_FILE);
    if let Err(error) = try_update(backup, files, &path).await {
        backup.note(&format!(
            "{} may not have the restored first key, because it cannot be updated: {error}.",
            quoted(&path)
        ));
    }
}

async fn try_update(backup: &Backup, files: &Configuration, path: &Path) -> CliResult {
    let Some(file) = PrivateFile::open(path)? else {
        return Ok(());
    };
    let Some(current) = credentials::read(path)? else {
        return Ok(());
    };
    let Some((key, secret)) = replacement(&mut local::connect().await?, files, &current).await? else {
        return Ok(());
    };
    let is_taken = |name: &str| path.with_file_name(name).symlink_metadata().is_ok();
    let copy = path.with_file_name(unused_name(&format!("{CREDENTIALS_FILE}.before-restore"), is_taken));
    private_file::create(&copy, &file.text, file.owner)?;
    private_file::replace(path, &with_key(&file.text, &key.id, &secret), file.owner)?;
    backup.note(&format!(
        "{} now has the restored key {}. The previous file is {}.",
        quoted(path),
        key.name,
        quoted(&copy)
    ));
    Ok(())
}

/// The restored key and its secret that should take the place of `current`, if any.
async fn replacement(
    node: &mut Client,
    files: &Configuration,
    current: &NewKey,
) -> Result<Option<(KeySummary, String)>, Failure> {
    let mut secrets = configuration::secrets(files);
    let mut keys = list_keys(node).await?;
    let buckets = list_buckets(node).await?;
    let id = current.id.as_str();
    match keys.iter().find(|key| key.id == id) {
        Some(_) if secrets.contains_key(id) => {
            if is_usable(node, id, &current.secret.0).await? {
                return Ok(None);
            }
            keys.retain(|key| key.id == id);
        }
        // The operator has chosen this key, or has stored objects with it.
        Some(key) if !is_first_key(key) || buckets.iter().any(|bucket| bucket.owner == id && !is_empty(bucket)) => {
            return Ok(None);
        }
        // The file is for another cluster.
        None if !is_deleted(id, node).await? => return Ok(None),
        Some(_) | None => keys.retain(is_first_key),
    }
    // A cluster has several first keys if its variable has changed. The latest one has taken over the buckets.
    keys.sort_by_key(|key| Reverse(buckets.iter().filter(|bucket| bucket.owner == key.id).count()));
    for key in keys {
        if let Some(secret) = secrets.remove(&key.id)
            && is_usable(node, &key.id, &secret).await?
        {
            return Ok(Some((key, secret)));
        }
    }
    Ok(None)
}

/// The text of a file with another key. The endpoint and all other lines stay, because they describe this node.
fn with_key(text: &str, id: &str, secret: &str) -> String {
    let replace = |line: &str| {
        let assignment = line.split_once('=').map_or("", |(start, _)| start.trim_end());
        let name = assignment.trim_start().trim_start_matches("export ").trim_start();
        match VARIABLES.iter().zip([id, secret]).find(|(variable, _)| **variable == name) {
            Some((_, value)) => format!("{assignment}={}\n", credentials::shell_word(value)),
            None => format!("{line}\n"),
        }
    };
    text.lines().map(replace).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_key_changes_and_the_shell_does_not_interpret_it() {
        let text = "# AWS_ACCESS_KEY_ID=a\nexport AWS_ACCESS_KEY_ID=b\nAWS_SECRET_ACCESS_KEY = c\nAWS_REGION=home";
        assert_eq!(
            with_key(text, "app", "it's $(id)"),
            "# AWS_ACCESS_KEY_ID=a\nexport AWS_ACCESS_KEY_ID=app\nAWS_SECRET_ACCESS_KEY='it'\\''s $(id)'\nAWS_REGION=home\n"
        );
    }
}
