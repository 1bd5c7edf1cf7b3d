//! The rules of content-addressed buckets that do not depend on a request. In such a bucket, every key ends in the
//! SHA-256 of its object.

use super::consistency::ContentAddressing;
use super::lifecycle::Lifecycle;
use super::{Setting, Settings};
use crate::error::StoreError;
use crate::object::{ObjectKey, unhex};

/// The length of a SHA-256 in hexadecimal digits.
const HASH_DIGITS: usize = 64;

/// The SHA-256 that a key ends in; `None` unless its last 64 characters are lower-case hexadecimal digits.
pub fn hash_in(key: &ObjectKey) -> Option<[u8; 32]> {
    let key = key.as_str();
    let digits = key.get(key.len().checked_sub(HASH_DIGITS)?..)?;
    unhex(digits).filter(|_| !digits.bytes().any(|digit| digit.is_ascii_uppercase()))
}

impl ContentAddressing {
    /// The settings of a new bucket with this configuration.
    pub fn settings(&self) -> Settings {
        let settings = Settings::default().changed(&self.change());
        settings.expect("one small document is within the size limit")
    }
}

impl Settings {
    /// Whether the bucket is content-addressed and does not allow deletion.
    pub fn forbids_deletion(&self) -> bool {
        self.content_addressing().is_some_and(|addressing| !addressing.allow_delete)
    }

    /// The part of [`Settings::check_transition`] that concerns content addressing.
    pub(super) fn check_content_addressing(&self, next: &Settings) -> Result<(), StoreError> {
        let invalid = |text: &str| Err(StoreError::InvalidBucketState(text.to_owned()));
        if self.get(Setting::ContentAddressing) != next.get(Setting::ContentAddressing) {
            return invalid("Content addressing is fixed when a bucket is created. Create a new bucket instead.");
        }
        let is_versioned = next.get(Setting::Versioning).or(next.get(Setting::ObjectLock)).is_some();
        if is_versioned && next.content_addressing().is_some() {
            return invalid(
                "A content-addressed bucket cannot have versioning or Object Lock, because each key has only one \
                 possible content. Use an ordinary bucket for these features.",
            );
        }
        if next.forbids_deletion() && next.lifecycle().is_some_and(expires_objects) {
            return invalid(
                "This content-addressed bucket does not allow deletion, so lifecycle rules cannot expire its objects. \
                 Remove the expiration, or use a bucket that was created with --allow-delete.",
            );
        }
        Ok(())
    }
}

fn expires_objects(lifecycle: &Lifecycle) -> bool {
    let rules = lifecycle.rules();
    rules.iter().any(|rule| rule.enabled && rule.expiration.is_some())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::settings::SettingsChange;

    #[test]
    fn key_must_end_in_64_lower_case_hex_digits() {
        let hash = |key: String| hash_in(&ObjectKey::parse(key).unwrap());
        let digits = "ab".repeat(32);
        for prefix in ["", "blobs/", "sha256:", "00", "é"] {
            assert_eq!(hash(format!("{prefix}{digits}")), Some([0xab; 32]), "{prefix}");
        }
        let short = &digits[1..];
        for key in [
            short.to_owned(),
            format!("é{short}"),
            format!("+{short}"),
            digits.to_uppercase(),
            format!("{digits}.png"),
            format!("{digits}\n"),
        ] {
            assert_eq!(hash(key.clone()), None, "{key}");
        }
    }

    #[test]
    fn content_addressing_cannot_be_added_changed_or_removed() {
        let [permanent, deletable] = [false, true].map(|allow_delete| ContentAddressing { allow_delete }.settings());
        let all = [Settings::default(), permanent, deletable];
        for before in &all {
            let tags = SettingsChange::from([(Setting::Tagging, Some("a=b".to_owned()))]);
            for after in &all {
                let result = before.check_transition(&after.changed(&tags).unwrap());
                assert_eq!(result.is_ok(), before == after, "{before:?} to {after:?}");
            }
        }
    }
}
