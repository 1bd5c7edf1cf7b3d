//! Restores a lost block with the files from the disks of failed nodes.

use bytes::Bytes;
use futures_util::future::join_all;
use trellis_env::{blocking, boxed};
use trellis_link::Lane;
use trellis_spec::peer::CallReply;
use trellis_spec::quorum::NodeId;
use trellis_spec::row::{BlockName, Placement};
use trellis_spec::share::Pieces;
use trellis_storage::Block;
use trellis_storage::fragment::{FragmentFile, common_prefix};

use crate::blocks::block_store::{BlockState, VerifiedBlock};
use crate::coordinator::Coordinator;
use crate::coordinator::blocks::{BlockError, BlockFailure};
use crate::coordinator::routing::place::Place;
use crate::replica::handover::HandoverRequest;
use crate::replica::shares::ShareRequest;
use crate::wire::decode;

/// The result of [`import_block`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Imported {
    /// The block was lost, and is stored again.
    Restored,
    /// The block is readable, or no object uses it.
    NotNeeded,
    /// The files and the cluster together have too few fragments.
    TooFewFragments,
    /// None of the files is intact.
    Corrupt,
}

/// Restores a block if it is lost. `files` are the uncompressed contents of its copies or fragments, and `name` is the
/// name of any of them.
#[boxed]
pub async fn import_block(
    coordinator: &Coordinator,
    name: BlockName,
    files: Vec<Bytes>,
) -> Result<Imported, BlockError> {
    let Some((name, copy, fragments)) = blocking::run(|| intact_files(name, files)) else {
        return Ok(Imported::Corrupt);
    };
    let place = coordinator.place(&Placement::Block(name));
    let mut owners = place.sets.members();
    owners.retain(|node| coordinator.is_connected(*node));
    let states = join_all(owners.iter().map(|node| coordinator.inspect_block(*node, &place, name))).await;
    let mut intact = Pieces::NONE;
    for (node, state) in owners.iter().zip(&states) {
        // A file can be corrupt without its owner knowing, and an operator deletes the objects that stay lost.
        if let Some(state) = state {
            let verified = verified_pieces(coordinator, *node, &place, state).await;
            intact = intact | verified.unwrap_or(Pieces::NONE);
        }
        if intact.decodes() {
            return Ok(Imported::NotNeeded);
        }
    }
    let states: Vec<_> = states.into_iter().flatten().collect();
    if states.iter().all(|state| state.references.is_empty()) {
        let have_all_replied = states.len() == place.sets.members().len();
        return have_all_replied.then_some(Imported::NotNeeded).ok_or(BlockError::NoQuorum);
    }
    let data = match copy {
        Some(data) => data,
        None => match coordinator.rebuild_block(&place, name, fragments).await.map_err(BlockFailure::from) {
            Ok((block, _)) => block.into_data(),
            Err(failure) if failure.error == BlockError::Missing => return Ok(Imported::TooFewFragments),
            Err(failure) => return Err(failure.error),
        },
    };
    let stores = owners.into_iter().map(|node| {
        let call = coordinator.call_share(node, &place, name, ShareRequest::Restore, data.clone());
        coordinator.calls.transfer(node, Lane::Bulk, coordinator.block_timeout(), call)
    });
    let replies: Vec<CallReply> = join_all(stores).await.into_iter().flatten().map(|(reply, _)| reply).collect();
    // One copy suffices, because the repair supplies the other owners from it.
    match (replies.contains(&CallReply::Stored), replies.contains(&CallReply::Full)) {
        (true, _) => Ok(Imported::Restored),
        (false, true) => Err(BlockError::Full),
        (false, false) => Err(BlockError::NoQuorum),
    }
}

/// The pieces that an owner has read and found intact. `None` if it has no reference to the block, or does
/// not reply.
async fn verified_pieces(coordinator: &Coordinator, node: NodeId, place: &Place, state: &BlockState) -> Option<Pieces> {
    let request = HandoverRequest::Verify(state.references.first()?.block, state.references.clone());
    let reply = coordinator.call_handover(node, place, request, Bytes::new()).await?;
    decode(&reply).ok().map(|verified: VerifiedBlock| verified.pieces)
}

/// The hash of the block, and its intact copy and fragments; `None` if there are none.
fn intact_files(name: BlockName, files: Vec<Bytes>) -> Option<(BlockName, Option<Bytes>, Vec<Bytes>)> {
    let matches = |block: BlockName| common_prefix(&block) == common_prefix(&name);
    let mut block = None;
    let mut fragments = Vec::new();
    for content in files {
        if let Some(file) = FragmentFile::parse(&content).filter(|file| matches(file.block) && file.is_intact()) {
            block = Some(file.block);
            fragments.push(content);
        } else if let Some(copy) = Some(Block::from_data(content)).filter(|copy| matches(copy.name())) {
            return Some((copy.name(), Some(copy.into_data()), fragments));
        }
    }
    Some((block?, None, fragments))
}
