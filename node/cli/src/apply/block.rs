//! The public access block of a declared bucket.

use serde::{Deserialize, Deserializer, de};
use serde_json::Value;
use trellis_admin::{BucketConfiguration, Client, ClientError, NewPublicAccessBlock};
use trellis_s3api::access::PublicAccessBlock;

use super::file::DeclaredBucket;
use super::plan::CurrentState;

/// Parses `true` for all settings, `false` for none, or the names of some.
pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<PublicAccessBlock>, D::Error> {
    #[derive(Deserialize)]
    #[serde(untagged, expecting = "expected true, false or a list such as [\"IgnorePublicAcls\"]")]
    enum Declared {
        All(bool),
        Named(Vec<String>),
    }
    let block = match Declared::deserialize(deserializer)? {
        Declared::All(true) => PublicAccessBlock::ALL,
        Declared::All(false) => PublicAccessBlock::NONE,
        Declared::Named(names) => PublicAccessBlock::from_names(&names).map_err(de::Error::custom)?,
    };
    Ok(Some(block))
}

/// Reads the block of an existing bucket.
pub(super) async fn read(node: &mut Client, bucket: &str) -> Result<PublicAccessBlock, ClientError> {
    let configuration: BucketConfiguration = node.get(&format!("/v1/buckets/{bucket}/configuration")).await?;
    let names = configuration.public_access_block;
    Ok(PublicAccessBlock::from_fn(|name| names.iter().any(|set| set == name)))
}

/// The block to set, if the file declares another one than the bucket has or will be created with.
pub(super) fn plan(bucket: &DeclaredBucket, current: &CurrentState) -> Result<Option<PublicAccessBlock>, String> {
    let Some(declared) = bucket.block_public_access else {
        return Ok(None);
    };
    let existing = current.blocks.get(&bucket.name).copied();
    // The search for public objects skips the ACLs that the current block overrides.
    let revives_acls = existing.is_some_and(|existing| existing.ignore_acls) && !declared.ignore_acls;
    if revives_acls && bucket.public == Some(false) {
        return Err(
            "`public = false` cannot be checked while `block_public_access` removes IgnorePublicAcls, which can \
                    publish existing objects; keep that setting, or first apply the file without `public`"
                .to_owned(),
        );
    }
    Ok((declared != existing.unwrap_or(PublicAccessBlock::NEW_BUCKET)).then_some(declared))
}

/// Replaces the block of a bucket.
pub(super) async fn write(node: &mut Client, bucket: &str, block: PublicAccessBlock) -> Result<(), ClientError> {
    let path = format!("/v1/buckets/{bucket}/public-access-block");
    let _: Value = match block {
        PublicAccessBlock::ALL => node.post(&path, &()).await?,
        PublicAccessBlock::NONE => node.delete_for(&path).await?,
        _ => {
            let settings = block.names().into_iter().map(str::to_owned).collect();
            let request = NewPublicAccessBlock { settings };
            node.post(&format!("{path}/settings"), &request).await?
        }
    };
    Ok(())
}
