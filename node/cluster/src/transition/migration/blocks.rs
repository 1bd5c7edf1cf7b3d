//! Drives [`trellis_spec::block::Pulling`] for one partition of blocks.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use trellis_link::Lane;
use trellis_spec::block::{Data, Pulled};
use trellis_spec::peer::{Answer, Call};
use trellis_spec::quorum::NodeId;
use trellis_spec::row::{BlockName, BlockReference, VersionId};
use trellis_storage::{Block, BlocksError};

use super::gap::Gap;
use super::{Interrupted, Purpose, Scope, Syncing};
use crate::blocks::keeper::{Keeper, KeeperError};
use crate::common::amount::Amount;
use crate::coordinator::quorum::watched::{self, WatchedPulling};
use crate::gc::blocks::is_dead;
use crate::health::lacking::is_named;
use crate::inventory::lost::Lost;
use crate::replica::Payload;

/// References of one page.
const PAGE_REFERENCES: u32 = 500;
/// Blocks fetched at a time, for each partition that is synced.
const BLOCKS_AT_A_TIME: usize = 4;

/// A reference that some source told of, and who has its data.
struct Wanted {
    reference: BlockReference,
    holders: Vec<NodeId>,
}

impl<S: Scope> Syncing<'_, S> {
    /// From the references to what follows.
    pub async fn blocks(&self) -> Result<S::Outcome, Interrupted> {
        let (mut pulling, wanted) = self.pull_references().await?;
        let (mut missing, mut lost, mut first) = (BTreeSet::new(), Lost::default(), None);
        let mut fetches = futures_util::stream::iter(wanted.into_values())
            .map(|wanted| self.adopt(wanted))
            .buffer_unordered(BLOCKS_AT_A_TIME);
        while let Some(adopted) = fetches.next().await {
            if let Some(gap) = adopted? {
                missing.insert(gap.reference.block);
                if gap.silent.is_empty() && gap.failing.is_empty() {
                    lost.add(&gap.reference);
                }
                first = first.or(Some(gap));
            }
            self.check_view()?;
        }
        let is_synced = pulling.on(&missing);
        if let Some(gap) = first {
            let why = gap.explain(self.coordinator, S::PURPOSE, missing.len()).await;
            return Err(Interrupted::BlockMissing { why, lost });
        }
        if !is_synced {
            return Err(Interrupted::Unreached);
        }
        self.check_view()?;
        Ok(self.scope.outcome(self.sources.announcement()))
    }

    /// The references of a majority of every older active set, all under one view.
    async fn pull_references(
        &self,
    ) -> Result<(WatchedPulling<'_>, BTreeMap<(BlockName, VersionId), Wanted>), Interrupted> {
        let recorder = self.coordinator.replica.recorder();
        let mut pulling = watched::pulling(recorder, &self.place, self.sources.pulled_sets());
        let mut wanted: BTreeMap<(BlockName, VersionId), Wanted> = BTreeMap::new();
        let pulls = self.sources.pulled().into_iter();
        let mut pulls: FuturesUnordered<_> = pulls.map(|node| self.pull_all_of(node)).collect();
        while !pulling.is_complete() {
            let (node, pulled) = pulls.next().await.ok_or(Interrupted::Unreached)?;
            let Some(pulled) = pulled else {
                self.check_view()?;
                continue;
            };
            for Pulled { reference, data } in &pulled {
                let known = wanted
                    .entry((reference.block, reference.version))
                    .or_insert_with(|| Wanted {
                        reference: reference.clone(),
                        holders: Vec::new(),
                    });
                if *data == Data::Verified {
                    known.holders.push(node);
                }
            }
            pulling.on((node, pulled));
        }
        Ok((pulling, wanted))
    }

    /// All references of one source; nothing if it does not answer.
    async fn pull_all_of(&self, node: NodeId) -> (NodeId, Option<Vec<Pulled>>) {
        let (mut all, mut after) = (Vec::new(), None);
        loop {
            let call = Call::PullReferences {
                extent: self.scope.extent(),
                after,
                limit: PAGE_REFERENCES,
            };
            match self.ask(node, call).await {
                Some((Answer::References { found, next }, _)) => {
                    all.extend(found);
                    match next.filter(|next| after.as_ref().is_none_or(|after| after < next)) {
                        Some(next) => after = Some(next),
                        None => return (node, Some(all)),
                    }
                }
                Some(_) | None => return (node, None),
            }
        }
    }

    /// Takes a reference in, with its data where they are not here yet. Says what is missing.
    async fn adopt(&self, wanted: Wanted) -> Result<Option<Gap>, Interrupted> {
        let Wanted { reference, holders } = wanted;
        let (keeper, partition, name) = (self.keeper(), self.place.partition, reference.block);
        // In this order: data that are referred to stay.
        let refers = keeper.refers(partition, &reference)?;
        let is_here = keeper.data(name).await == Data::Verified;
        if refers && is_here || !refers && self.is_given_up(&reference).await {
            return Ok(None);
        }
        // Data left from an earlier layout may be deleted before the reference holds them: then they are fetched.
        if is_here && keeper.keep(partition, reference.clone(), None).await? == Answer::Stored {
            return Ok(None);
        }
        // Nothing is fetched that could not be stored.
        keeper.check_open()?;
        if !keeper.has_room() {
            return Err(Interrupted::Full);
        }
        // Then those whose answer was not waited for: what a holder has may have rotted. Of those that are away it is known
        // that they would be waited for in vain.
        let mut others = self.sources.pulled();
        others.retain(|node| *node != self.coordinator.me() && !holders.contains(node));
        let mut silent = self
            .coordinator
            .replica
            .repairs()
            .contact
            .away(|node| others.contains(&node));
        others.retain(|node| !silent.contains(node));
        let (nearest, others) = (
            self.coordinator.nearest_first(holders),
            self.coordinator.nearest_first(others),
        );
        let (has_holders, mut failing) = (!nearest.is_empty(), Vec::new());
        for holder in nearest.into_iter().chain(others) {
            let data = match self.ask(holder, Call::FetchBlock(name)).await {
                Some((Answer::Block, data)) => data,
                Some((Answer::NoBlock, _)) => continue,
                Some(_) => {
                    failing.push(holder);
                    continue;
                }
                None => {
                    silent.push(holder);
                    continue;
                }
            };
            let bytes = data.len();
            let kept = keeper
                .keep(partition, reference.clone(), Some(Block::received(name, data)))
                .await;
            match kept {
                Ok(Answer::Stored) => {
                    self.copied(Amount::block(bytes as u64)).await;
                    return Ok(None);
                }
                Ok(Answer::Full) => return Err(Interrupted::Full),
                Ok(_) => {}
                // Nor would what the next one has.
                Err(error @ KeeperError::Blocks(BlocksError::Away { .. } | BlocksError::Closed(_))) => {
                    return Err(Interrupted::Keeper(error));
                }
                Err(error) => tracing::warn!(%error, ?holder, "cannot store a block fetched from a peer"),
            }
        }
        // Holders may have deleted them since they were asked for references.
        if is_dead(self.coordinator, &reference).await {
            return Ok(None);
        }
        // The reference alone is legal. Data that nobody of a majority has were never acknowledged, unless a disk lost them:
        // then the row names them, and a node that does not answer may still have them. A repair has to know of every
        // such loss.
        keeper.keep(partition, reference.clone(), None).await?;
        let may_others_have_it = !silent.is_empty() || !failing.is_empty();
        let is_missing = has_holders
            || match S::PURPOSE {
                Purpose::Repair => may_others_have_it || is_named(self.coordinator, &reference).await,
                Purpose::Transition => may_others_have_it && is_named(self.coordinator, &reference).await,
            };
        if is_missing && !has_holders {
            tracing::warn!(
                %name, owner = ?reference.owner,
                "no reachable node has a referenced block; waiting until the other nodes respond or are declared \
                 lost, or the object is deleted or overwritten"
            );
        }
        Ok(is_missing.then_some(Gap {
            reference,
            silent,
            failing,
        }))
    }

    /// Was the reference dropped here, for its version is dead?
    async fn is_given_up(&self, reference: &BlockReference) -> bool {
        S::PURPOSE == Purpose::Repair && is_dead(self.coordinator, reference).await
    }

    async fn ask(&self, node: NodeId, call: Call) -> Option<(Answer, Bytes)> {
        let envelope = self.place.envelope(call);
        let called = self.coordinator.call(node, Lane::Bulk, envelope, Payload::Nothing);
        self.coordinator.env.timeout(self.step_limit(), called).await.ok()
    }

    fn keeper(&self) -> Keeper {
        self.coordinator.replica.keeper().clone()
    }
}
