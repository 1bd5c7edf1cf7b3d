//! The next steps after a backup has been denied access, or has run out of space.

use crate::backup::Backup;
use crate::client::Client;
use crate::error::Error;

/// If the source has denied a request in this bucket, names the changes that admit the backup.
///
/// The response does not reveal the rule, and a policy that denies the backup usually also denies reading the policy. The
/// backup never retries with another key or endpoint, because only the bucket's owner may make an exception to a `Deny`.
pub(super) fn note_denial(client: &Client, bucket: &str, error: &Error) {
    // A response to HEAD has no code.
    if !(error.has_status(&[403]) && error.has_code(&["AccessDenied", ""])) {
        return;
    }
    let profile = &client.profile;
    let exemption = serde_json::json!({"aws:userid": profile.access_key});
    let alternative = if client.endpoint.is_https {
        String::new()
    } else {
        format!(
            " If the policy only requires TLS, you can instead use https:// endpoints in the profile {}.",
            profile.name
        )
    };
    client.session.note(&format!(
        "The backup was denied access to the bucket {bucket}. If its policy has a Deny, the owner can exempt the backup's key by \
         adding \"StringNotEquals\": {exemption} to the Condition of that statement, or the ID of that key's user if it has \
         one.{alternative} Without a Deny, allow the key s3:Get* and s3:List*."
    ));
}

impl Backup {
    /// After a run has run out of space, reports if deleting old snapshots cannot help.
    pub(super) async fn note_capacity(&self) {
        let Ok(list) = self.repository.snapshots().await else {
            return;
        };
        let contents = match list.snapshots.len() + list.unreadable.len() {
            0 => "the first snapshot",
            1 => "its only snapshot and the changes since then",
            _ => return,
        };
        // One unfinished run is this one. A prune can free the space of the others.
        let start = match list.unfinished {
            0 | 1 => "The destination",
            _ => "If the backup still fails after a prune, the destination",
        };
        self.note(&format!(
            "{start} is too small for {contents}. Enlarge it, or back up less, for example with --exclude."
        ));
    }
}
