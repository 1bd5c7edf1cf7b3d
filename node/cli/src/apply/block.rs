//! The public access block of a declared bucket.

use trellis_admin::{Client, ClientError, NewPublicAccessBlock, routes};
use trellis_s3api::access::PublicAccessBlock;

use super::plan::CurrentState;
use crate::declared::DeclaredBucket;

/// Reads the block of an existing bucket.
pub(super) async fn read(node: &mut Client, bucket: &str) -> Result<PublicAccessBlock, ClientError> {
    let configuration = node.send(routes::GetConfiguration { bucket }).await?;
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
    match block {
        PublicAccessBlock::ALL => node.send(routes::BlockPublicAccess { bucket }).await?,
        PublicAccessBlock::NONE => node.send(routes::UnblockPublicAccess { bucket }).await?,
        _ => {
            let settings = block.names().into_iter().map(str::to_owned).collect();
            node.call(routes::SetPublicAccessBlock { bucket }, &NewPublicAccessBlock { settings }).await?
        }
    };
    Ok(())
}
