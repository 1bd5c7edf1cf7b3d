//! The kinds of data that a mirror may be unable to preserve.

use std::fmt;

use serde::{Serialize, Serializer};

/// Something that the source has and the destination does not get. A user accepts it by its name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Loss {
    Buckets,
    Versions,
    OlderVersions,
    ModificationTimes,
    Keys,
    UnlistedKeys,
    Headers,
    Metadata,
    Tags,
    Acls,
    Locks,
    Encryption,
    CustomerKeys,
    StorageClasses,
    Checksums,
    Parts,
    Annotations,
    BucketSettings,
    K2v,
    Repositories,
    Integrity,
    Conflicts,
}

impl Loss {
    /// All losses, in the order of a report.
    pub const ALL: [Loss; 22] = [
        Loss::Buckets,
        Loss::Versions,
        Loss::OlderVersions,
        Loss::ModificationTimes,
        Loss::Keys,
        Loss::UnlistedKeys,
        Loss::Headers,
        Loss::Metadata,
        Loss::Tags,
        Loss::Acls,
        Loss::Locks,
        Loss::Encryption,
        Loss::CustomerKeys,
        Loss::StorageClasses,
        Loss::Checksums,
        Loss::Parts,
        Loss::Annotations,
        Loss::BucketSettings,
        Loss::K2v,
        Loss::Repositories,
        Loss::Integrity,
        Loss::Conflicts,
    ];

    /// The name in `--accept-loss` and in reports.
    pub fn name(self) -> &'static str {
        self.texts().0
    }

    /// One sentence that states the loss.
    pub fn description(self) -> &'static str {
        self.texts().1
    }

    fn texts(self) -> (&'static str, &'static str) {
        match self {
            Loss::Buckets => {
                ("buckets", "Buckets may be missing, because Garage lists only those that the key has been granted.")
            }
            Loss::Versions => ("versions", "The destination keeps only the current version."),
            Loss::OlderVersions => (
                "older-versions",
                "Versions are missing below one that the destination already has, and cannot be inserted.",
            ),
            Loss::ModificationTimes => (
                "modification-times",
                "Objects have the time of the copy. Only Trellis keeps times, and only for an operator key.",
            ),
            Loss::Keys => ("keys", "The destination rejects, changes or does not list these keys."),
            Loss::UnlistedKeys => (
                "unlisted-keys",
                "A listing may omit keys, which are then missing. MinIO omits a/b/c if a/b is also a key.",
            ),
            Loss::Headers => ("headers", "Headers such as Content-Type differ."),
            Loss::Metadata => ("metadata", "User metadata differs."),
            Loss::Tags => ("tags", "Object tags are not copied."),
            Loss::Acls => ("acls", "ACLs or object owners are not copied."),
            Loss::Locks => ("locks", "Object Lock, retention periods or legal holds are not copied."),
            Loss::Encryption => ("encryption", "Objects are not encrypted as they are in the source."),
            Loss::CustomerKeys => {
                ("customer-keys", "Objects with SSE-C are not copied without their key. Pass it with --sse-c-key-file.")
            }
            Loss::StorageClasses => ("storage-classes", "Storage classes differ."),
            Loss::Checksums => ("checksums", "The destination does not store the checksums of these objects."),
            Loss::Parts => ("parts", "Part boundaries differ, and so do the ETags."),
            Loss::Annotations => ("annotations", "Object annotations are not copied."),
            Loss::BucketSettings => ("bucket-settings", "Bucket settings are not copied."),
            Loss::K2v => ("k2v", "K2V items are not copied."),
            Loss::Repositories => (
                "repositories",
                "A snapshot of all buckets omits the files of backup repositories, or two clusters would fill each other.",
            ),
            Loss::Integrity => {
                ("integrity", "The content in the source does not match its ETag or checksum, and may be corrupt.")
            }
            Loss::Conflicts => (
                "conflicts",
                "The destination has data that may not have come from the source, and keeps it. --overwrite replaces it.",
            ),
        }
    }

    /// Parses a name. The error lists all names.
    pub fn parse(text: &str) -> Result<Loss, String> {
        let name = text.trim().to_ascii_lowercase().replace('_', "-");
        let loss = Loss::ALL.into_iter().find(|loss| loss.name() == name);
        loss.ok_or_else(|| format!("expected one of {}", Loss::ALL.map(Loss::name).join(", ")))
    }
}

impl fmt::Display for Loss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl Serialize for Loss {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.name())
    }
}
