//! Listings of a versioned bucket ([`trellis_spec::version::page`]).

use std::collections::{BTreeMap, BTreeSet};

use futures_util::stream::FuturesUnordered;
use futures_util::{StreamExt, TryStreamExt, stream};
use trellis_env::boxed;
use trellis_env::seeded::NodeRules;
use trellis_link::Lane;
use trellis_spec::gate::Gate;
use trellis_spec::listing::abridge::Omissions;
use trellis_spec::listing::{Listing, ListingStep, ReplyFilter};
use trellis_spec::peer::{Call, CallReply, KeyRange};
use trellis_spec::quorum::ReplicaSets;
use trellis_spec::register::{Content, Fetch, Value};
use trellis_spec::row::{Object, Row, RowKey, Summary, VersionedKey};
use trellis_spec::search::Hit;
use trellis_spec::stamp::Stamp;
use trellis_spec::version::Listed;
use trellis_spec::version::page::{CurrentPage, KeyListing, list_unreadable, merge_snapshots, suspect_disagreeing};

use crate::coordinator::quorum::poll::Replies;
use crate::coordinator::routing::place::Spread;
use crate::coordinator::routing::route::is_redirection;
use crate::coordinator::rows::operations::ClusterError;
use crate::coordinator::versions::{KeyCommand, KeyOptions, KeyOutcome, KeyTarget};
use crate::coordinator::{Coordinator, REPAIR_BATCH_ROWS};
use crate::replica::cells::summary::summarize;
use crate::replica::rows::abridged::{Abridgement, omitted_in};
use crate::replica::rows::incomplete;
use crate::replica::rows::search::hit;
use crate::replica::versions::map_version;

/// A page of keys.
pub struct KeyPage<T> {
    /// The keys, in order. Deleted keys can be omitted.
    pub keys: Vec<(RowKey, T)>,
    /// The first key that was not examined; `None` at the end of the range.
    pub bound: Option<RowKey>,
    /// The gate, as the replicas reported it.
    pub gate: Gate,
}

/// How a listing treats a key that corruption keeps a quorum from reading.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OnCorruption {
    /// The listing fails. This is for callers that act on the metadata.
    Fail,
    /// The listing shows [placeholders](trellis_spec::listing::unreadable).
    ShowPlaceholders,
}

impl Coordinator {
    /// The current object of each key in a page of the range; `None` if the key has been deleted. A key that
    /// corruption makes unreadable has a placeholder.
    #[boxed]
    pub async fn list_current(&self, range: &KeyRange) -> Result<KeyPage<Option<Summary>>, ClusterError> {
        let page_in = |reply| {
            if let CallReply::Current(page) = reply { Some(page) } else { None }
        };
        let call = Call::ListCurrent(range.clone());
        self.merge_current(range, call, page_in, Some, summarize, OnCorruption::ShowPlaceholders).await
    }

    /// Like [`Self::list_current`], with the headers of each object.
    #[boxed]
    pub async fn list_current_heads(&self, range: &KeyRange) -> Result<KeyPage<Option<Hit>>, ClusterError> {
        let page_in = |reply| {
            let CallReply::CurrentHeads(page) = reply else {
                return None;
            };
            Some(page)
        };
        let call = Call::ListCurrentHeads(range.clone());
        let convert_row = |row: Row| row.object().map(hit);
        self.merge_current(range, call, page_in, convert_row, hit, OnCorruption::Fail).await
    }

    /// Merges the pages of a quorum, and reads the suspects. `convert_row` and `convert_object` convert the two kinds
    /// of result.
    async fn merge_current<V: Value, T>(
        &self,
        range: &KeyRange,
        call: Call,
        page_in: fn(CallReply) -> Option<CurrentPage<V>>,
        convert_row: fn(V) -> Option<T>,
        convert_object: fn(&Object) -> T,
        on_corruption: OnCorruption,
    ) -> Result<KeyPage<Option<T>>, ClusterError> {
        let (sets, pages) = self.gather_pages(range, call, page_in, |page| &mut page.scanned.bound).await?;
        let mut listing = Listing::<RowKey, V, NodeRules>::new(sets, ReplyFilter::All);
        let mut step = ListingStep::Wait;
        let mut gate = Gate::Open;
        let mut disagreeing = BTreeSet::new();
        for (node, page) in pages {
            if step == ListingStep::Wait {
                gate = gate.combined(page.scanned.gate.gate);
                disagreeing.extend(page.disagreeing);
                step = listing.on_scanned(node, page.scanned);
            }
        }
        let ListingStep::Done(mut page) = step else {
            return Err(ClusterError::NoQuorum);
        };
        suspect_disagreeing::<_, NodeRules>(&mut page, disagreeing);

        let reread = self.read_current(range, page.suspects, convert_object, on_corruption).await?;
        let rows = page.rows.into_iter().map(|(key, accepted)| match accepted.content {
            Content::Value(value) => (key, convert_row(value)),
            Content::Tombstone => (key, None),
        });
        let keys: BTreeMap<_, _> = rows.chain(reread).collect();
        let keys = keys.into_iter().collect();
        let bound = page.bound;
        Ok(KeyPage { keys, bound, gate })
    }

    /// Reads the current object of each key, which reconciles the key.
    async fn read_current<T>(
        &self,
        range: &KeyRange,
        keys: Vec<RowKey>,
        convert: fn(&Object) -> T,
        on_corruption: OnCorruption,
    ) -> Result<BTreeMap<RowKey, Option<T>>, ClusterError> {
        let reads = stream::iter(keys).map(|key| async move {
            let outcome = match self.run_on_key(range, &key, KeyCommand::Get(Fetch::Metadata)).await {
                Err(ClusterError::Corrupt) if on_corruption == OnCorruption::ShowPlaceholders => {
                    return Ok((key, Some(convert(&self.placeholder()))));
                }
                outcome => outcome?,
            };
            let KeyOutcome::Found(current) = outcome else {
                return Err(ClusterError::NoQuorum);
            };
            Ok((key, current.and_then(|version| version.body.object().map(convert))))
        });
        reads.buffer_unordered(REPAIR_BATCH_ROWS).try_collect().await
    }

    /// The versions of each key in a page of the range. For its first key, only versions below `below` are listed. The
    /// page ends with the first key whose listing has a bound.
    #[boxed]
    pub async fn list_versions(
        &self,
        range: &KeyRange,
        below: Option<Stamp>,
        on_corruption: OnCorruption,
    ) -> Result<KeyPage<Listed<Summary>>, ClusterError> {
        let call = Call::ListVersions { range: range.clone(), below };
        let page_in = |reply| {
            let CallReply::Versions { page, gate } = reply else {
                return None;
            };
            Some((page, gate))
        };
        let (_, pages) = self.gather_pages(range, call, page_in, |(page, _)| &mut page.bound).await?;
        let gate = pages.values().fold(Gate::Open, |combined, (_, gate)| combined.combined(*gate));
        let pages = pages.into_values().map(|(page, _)| page).collect();
        let (keys, bound) = merge_snapshots::<_, NodeRules>(pages, (&range.from, below), range.limit);

        let listings = stream::iter(keys).map(|(KeyListing { key, window, listed }, snapshots)| async move {
            if let Some(listed) = listed {
                return Ok((key, listed));
            }
            let outcome = match self.run_on_key(range, &key, KeyCommand::List(window)).await {
                Err(ClusterError::Corrupt) if on_corruption == OnCorruption::ShowPlaceholders => {
                    let placeholder = summarize(&self.placeholder());
                    return Ok((key, list_unreadable::<_, NodeRules>(&snapshots, window, &placeholder)));
                }
                outcome => outcome?,
            };
            let KeyOutcome::Listed(listed) = outcome else {
                return Err(ClusterError::NoQuorum);
            };
            let versions = listed.versions.into_iter();
            let listed = Listed {
                versions: versions.map(|version| map_version(version, |object| summarize(&object))).collect(),
                current: listed.current,
                bound: listed.bound,
            };
            Ok((key, listed))
        });
        let mut keys: Vec<_> = listings.buffer_unordered(REPAIR_BATCH_ROWS).try_collect().await?;
        keys.sort_unstable_by(|(left, _), (right, _)| left.cmp(right));
        if let Some(last_index) = keys.iter().position(|(_, listed)| listed.bound.is_some()) {
            keys.truncate(last_index + 1);
        }
        Ok(KeyPage { keys, bound, gate })
    }

    pub(super) async fn run_on_key(
        &self,
        range: &KeyRange,
        key: &[u8],
        command: KeyCommand,
    ) -> Result<KeyOutcome, ClusterError> {
        let bucket = range.bucket;
        let shard = range.shard;
        let key = key.to_vec();
        let gate = range.gate;
        let key = VersionedKey { bucket, shard, key };
        let options = KeyOptions {
            // The page has already shown that the key's versions differ.
            is_contended: matches!(command, KeyCommand::List(_)),
            ..KeyOptions::default()
        };
        self.run_key(&KeyTarget { key, gate }, command, options).await.outcome
    }

    /// The pages of a quorum, all under one view and shard map. `bound_of` gives access to the bound of a page, which
    /// must not be beyond the end of the shard.
    async fn gather_pages<T>(
        &self,
        range: &KeyRange,
        call: Call,
        page_in: impl Fn(CallReply) -> Option<T>,
        bound_of: fn(&mut T) -> &mut Option<RowKey>,
    ) -> Result<(ReplicaSets, Replies<T>), ClusterError> {
        let mut place = self.place_key(range.bucket, &range.from, Spread::Majorities);
        let mut deadline = self.deadline_at(&place);
        let mut abridgement = Some(&Abridgement::DeadRows);
        'place: loop {
            abridgement = abridgement.filter(|_| place.can_omit_dead_rows());
            let mut calls = FuturesUnordered::new();
            let mut pages = Replies::new();
            for member in place.sets.members() {
                let pending_reply = self.call_abridged(&place, member, Lane::Control, call.clone(), abridgement);
                calls.push(async move { (member, pending_reply.await) });
            }
            let end = place.key_end().filter(|end| end.starts_with(&range.prefix)).cloned();
            let mut error = ClusterError::NoQuorum;
            let mut omissions = Omissions::default();
            loop {
                let (member, (reply, body)) = tokio::select! {
                    biased;
                    received = calls.next() => received.ok_or(error)?,
                    () = &mut deadline => return Err(error),
                };
                error = error.after_rejection(&body);
                if is_redirection(&reply)
                    && let Some(new_place) =
                        self.redirect(&place, &range.bucket.currents_from(&range.from), &reply).await
                {
                    place = new_place;
                    continue 'place;
                }
                let reply = incomplete::page_in(&body).unwrap_or(reply);
                let Some(mut page) = page_in(reply) else { continue };
                if !omissions.admit::<NodeRules>(omitted_in(&body)) {
                    abridgement = None;
                    continue 'place;
                }
                let bound = bound_of(&mut page);
                *bound = bound.take().into_iter().chain(end.clone()).min();
                pages.insert(member, page);
                let is_counted = |member| pages.contains_key(&member);
                if place.sets.has_quorum(is_counted) {
                    return Ok((place.sets, pages));
                }
            }
        }
    }
}
