//! The header `x-amz-transition-default-minimum-object-size` of a lifecycle configuration.

use crate::http::error::{Code, S3Error};

const TRANSITION_MIN_BYTES: u64 = 128 << 10;

/// The XML comment that follows the stored document if the value is not the default. Older releases ignore the comment,
/// and drop it when they replace the rules.
const COMMENT: &str = "<!--varies_by_storage_class-->";

/// Which objects are too small for transitions unless a rule has its own size filter.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum MinimumSize {
    #[default]
    AllStorageClasses,
    VariesByStorageClass,
}

impl MinimumSize {
    /// Parses the value of the header.
    pub(crate) fn parse(name: &str) -> Result<MinimumSize, S3Error> {
        let all = [MinimumSize::AllStorageClasses, MinimumSize::VariesByStorageClass];
        all.into_iter().find(|size| size.name() == name).ok_or_else(|| {
            let [first, second] = all.map(MinimumSize::name);
            let text = format!("Invalid TransitionDefaultMinimumObjectSize found: {name}. Use {first} or {second}.");
            S3Error::with(Code::InvalidRequest, text)
        })
    }

    /// The value of the header.
    pub(crate) fn name(self) -> &'static str {
        match self {
            MinimumSize::AllStorageClasses => "all_storage_classes_128K",
            MinimumSize::VariesByStorageClass => "varies_by_storage_class",
        }
    }

    /// Whether an object of `size` bytes is large enough for a transition to `class`.
    pub(super) fn admits(self, size: u64, class: &str) -> bool {
        let is_archive = matches!(class, "GLACIER" | "DEEP_ARCHIVE");
        size >= TRANSITION_MIN_BYTES || (self == MinimumSize::VariesByStorageClass && is_archive)
    }

    /// The text to store for a document and this value.
    pub(crate) fn append_to(self, document: String) -> String {
        match self {
            MinimumSize::AllStorageClasses => document,
            MinimumSize::VariesByStorageClass => document + COMMENT,
        }
    }

    /// The inverse of [`append_to`](Self::append_to).
    pub(crate) fn split(stored: &str) -> (&str, MinimumSize) {
        match stored.strip_suffix(COMMENT) {
            Some(document) => (document, MinimumSize::VariesByStorageClass),
            None => (stored, MinimumSize::AllStorageClasses),
        }
    }
}
