//! Checks that the fragments of a block suffice before background work downloads them. The repair of a lost block can be
//! repeated for months, and would otherwise download the remaining fragments each time.

use std::collections::BTreeSet;

use bytes::Bytes;
use futures_util::future::join_all;
use trellis_env::boxed;
use trellis_env::seeded::NodeRules;
use trellis_link::Lane;
use trellis_spec::peer::CallReply;
use trellis_spec::quorum::NodeId;
use trellis_spec::row::BlockName;
use trellis_spec::share::{Pieces, Share, read_rounds};
use trellis_storage::Block;

use super::fragments::{Holder, Shortfall};
use crate::blocks::block_store::BlockState;
use crate::coordinator::Coordinator;
use crate::coordinator::routing::place::Place;
use crate::replica::shares::ShareRequest;
use crate::wire::decode;

impl Coordinator {
    /// Like [`Self::rebuild_block`], but transfers no fragments of the owners if they are too few. `reported` is the number
    /// of owners that have just reported data of the block.
    #[boxed]
    pub(crate) async fn rebuild_if_possible<'a>(
        &'a self,
        place: &'a Place,
        name: BlockName,
        reported: usize,
    ) -> Result<(Block, Vec<NodeId>), Shortfall> {
        let holders = self.fragment_holders(place);
        let needed = holders.first().map_or(0, |holder| holder.fragment.code().data().into());
        let members = place.sets.members();
        let (owners, former): (Vec<Holder>, Vec<Holder>) =
            holders.iter().partition(|holder| members.contains(&holder.node));
        let mut files = Vec::new();
        if reported < needed
            && let Err(mut shortfall) = self.inspect_owners(place, name, &owners).await
        {
            // A former owner does not serve inspections, but rarely has a file.
            let offered: Pieces = former.iter().map(|holder| Share::Fragment(holder.fragment)).collect();
            if (shortfall.found | offered).decodes() {
                files = self.fetch_files(place, name, &former, &mut shortfall.found).await;
            }
            if !shortfall.found.decodes() {
                return Err(shortfall);
            }
        }
        self.rebuild_block(place, name, files).await
    }

    /// Fails unless the owners have enough files. Like a read, it is repeated in case of a concurrent conversion.
    async fn inspect_owners(&self, place: &Place, name: BlockName, owners: &[Holder]) -> Result<(), Shortfall> {
        let nodes = BTreeSet::from_iter(owners.iter().map(|holder| holder.node));
        let (mut responsive, offline): (Vec<NodeId>, _) = nodes.into_iter().partition(|node| self.is_connected(*node));
        let mut shortfall = Shortfall::default();
        shortfall.silent = offline;
        let inspect = |node| async move {
            let call = self.call_share(node, place, name, ShareRequest::Inspect, Bytes::new());
            (node, self.calls.transfer(node, Lane::Bulk, self.block_timeout(), call).await)
        };
        for _ in 0..read_rounds::<NodeRules>() {
            for (node, reply) in join_all(std::mem::take(&mut responsive).into_iter().map(inspect)).await {
                let Some((reply, body)) = reply else {
                    shortfall.silent.push(node);
                    continue;
                };
                match decode::<BlockState>(&body).ok().filter(|_| reply == CallReply::Stored) {
                    Some(state) => {
                        shortfall.found = shortfall.found | state.pieces;
                        responsive.push(node);
                    }
                    None => shortfall.record_error(node, &body),
                }
            }
            if shortfall.found.decodes() {
                return Ok(());
            }
        }
        Err(shortfall)
    }

    /// Fetches those fragments of these holders that are not among the pieces `found`, and adds them there.
    async fn fetch_files(&self, place: &Place, name: BlockName, holders: &[Holder], found: &mut Pieces) -> Vec<Bytes> {
        let mut files = Vec::new();
        for &Holder { node, fragment, .. } in holders {
            if found.decodes() || found.contains(Share::Fragment(fragment)) {
                continue;
            }
            let demand = self.scheduler.background(self.scheduler.expected_block_bytes());
            let reply = self.fetch_share(place, name, node, demand, ShareRequest::FetchFile(fragment));
            if let Some((CallReply::Block, file)) = reply.await {
                *found = *found | Share::Fragment(fragment).into();
                files.push(file);
            }
        }
        files
    }
}
