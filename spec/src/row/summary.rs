//! The fields of an object that listings return.

use alloc::string::String;

use serde::{Deserialize, Serialize};

use crate::register::Value;

/// The part of an object's row that a listing returns.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Summary {
    /// `Last-Modified`, milliseconds since the Unix epoch.
    pub modified_ms: u64,
    /// The size in bytes.
    pub size: u64,
    /// The ETag, without quotes.
    pub etag: String,
    /// The algorithm and type of the object's checksum, as numeric codes that are the same on all nodes.
    pub checksum: Option<(u8, u8)>,
    /// The storage class; `None` for the standard class.
    pub storage_class: Option<String>,
}

impl Value for Summary {
    fn head(&self) -> Self {
        self.clone()
    }

    fn into_head(self) -> Self {
        self
    }

    fn is_whole(&self) -> bool {
        true
    }
}
