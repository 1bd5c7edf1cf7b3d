//! The route of `trellis repair import-blocks`, which rebuilds one block with files from the disks of failed nodes.
//!
//! The command reads the files, because the node's service usually cannot access those disks.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use trellis_cluster::{Imported, import_block};
use trellis_env::boxed;
use trellis_storage::{BLOCK_MAX_BYTES, BlockName};

use crate::context::AdminContext;
use crate::error::AdminError;

/// The maximum size of a request: a copy and the fragments of all codes, in Base64.
pub(crate) const IMPORT_MAX_BYTES: usize = 11 * BLOCK_MAX_BYTES;

/// The files of one block.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct BlockImport {
    /// The name of any of the files: 64 hexadecimal digits.
    name: String,
    /// The uncompressed content of each file, in Base64.
    files: Vec<String>,
}

/// The result of importing a block.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum ImportOutcome {
    /// The block was missing, and has been stored again.
    Restored,
    /// The cluster can already read the block, or no object refers to it.
    NotNeeded,
    /// The files and the cluster together have too few fragments.
    TooFewFragments,
    /// The files do not match their hashes.
    Corrupt,
}

impl BlockImport {
    /// Encodes the files of a block.
    pub fn new<'a>(name: BlockName, files: impl Iterator<Item = &'a Vec<u8>>) -> Self {
        BlockImport {
            name: name.to_string(),
            files: files.map(|file| base64_simd::STANDARD.encode_to_string(file)).collect(),
        }
    }

    fn decode(self) -> Option<(BlockName, Vec<Bytes>)> {
        let decode = |file: String| base64_simd::STANDARD.decode_to_vec(file).ok().map(Bytes::from);
        BlockName::parse(&self.name).zip(self.files.into_iter().map(decode).collect())
    }
}

#[boxed]
pub(crate) async fn import(context: &AdminContext, request: BlockImport) -> Result<ImportOutcome, AdminError> {
    let (name, files) = request
        .decode()
        .ok_or_else(|| AdminError::invalid("`name` must have 64 hexadecimal digits, and `files` must be in Base64"))?;
    let imported = import_block(context.coordinator(), name, files).await;
    let imported = imported.map_err(|error| AdminError::unavailable(error.to_string()))?;
    Ok(match imported {
        Imported::Restored => ImportOutcome::Restored,
        Imported::NotNeeded => ImportOutcome::NotNeeded,
        Imported::TooFewFragments => ImportOutcome::TooFewFragments,
        Imported::Corrupt => ImportOutcome::Corrupt,
    })
}
