//! Listings across the keys of a versioned bucket (model-checked as claims C11 and V4).
//!
//! Both listings take one round trip for keys that are consistent on a quorum. Any other key is read with an
//! [`Operation`](super::Operation), which reconciles it.
//!
//! A key's *current row* holds a copy of its current version; see the [parent module](super).

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::cmp::Reverse;

use serde::{Deserialize, Serialize};

use super::message::Snapshot;
use super::reconcile::{Plan, plan};
use super::row::{Version, VersionId, version_in};
use super::window::{Listed, Window};
use crate::flaw::{Flaw, Rules};
use crate::listing::unreadable::is_stand_in;
use crate::listing::{Page, Scanned};
use crate::register::Value;
use crate::row::{RowKey, Summary};
use crate::stamp::Stamp;

/// One replica's page of current versions, keyed by object key.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct CurrentPage<V = Summary> {
    /// Each key's current row or, in its absence, its null version. Among summaries, a delete marker is a tombstone.
    pub scanned: Scanned<RowKey, V>,
    /// The keys whose current row does not [agree](super::KeyRows::agrees) with their version rows.
    pub disagreeing: Vec<RowKey>,
}

/// Adds the keys on which any replica of the quorum reported disagreement to the suspects of a merged page.
pub fn suspect_disagreeing<V, R: Rules>(page: &mut Page<RowKey, V>, disagreeing: BTreeSet<RowKey>) {
    if R::has_flaw(Flaw::DeletedVersionUnreported) {
        return;
    }
    let mut suspects = disagreeing;
    suspects.retain(|key| page.bound.as_ref().is_none_or(|bound| key < bound));
    suspects.extend(core::mem::take(&mut page.suspects));
    page.suspects = suspects.into_iter().collect();
}

/// One replica's page of versions.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct VersionsPage<P> {
    /// The keys that have rows, in order. Only the snapshot of the last key can be incomplete.
    pub keys: Vec<(RowKey, Snapshot<P>)>,
    /// The first key that was not examined; `None` if the scan reached the end of the range.
    pub bound: Option<RowKey>,
}

/// The versions of one key according to a quorum.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyListing<P> {
    /// The object key.
    pub key: RowKey,
    /// The versions that were requested.
    pub window: Window,
    /// The versions, or `None` if the key must be listed with [`Command::List`](super::Command::List).
    pub listed: Option<Listed<P>>,
}

/// Merges the pages of a quorum up to the smallest bound, which it also returns. `start` is the key at which the scan
/// started, and the stamp below which its versions were requested.
pub fn merge_versions<P: Value, R: Rules>(
    pages: Vec<VersionsPage<P>>,
    start: (&[u8], Option<Stamp>),
    limit: u32,
) -> (Vec<KeyListing<P>>, Option<RowKey>) {
    let (keys, bound) = merge_snapshots::<P, R>(pages, start, limit);
    (keys.into_iter().map(|(listing, _)| listing).collect(), bound)
}

/// A key's listing, and its snapshot in each page of the quorum.
pub type MergedKey<P> = (KeyListing<P>, Vec<Snapshot<P>>);

/// Like [`merge_versions`], but keeps the snapshots for [`list_unreadable`].
pub fn merge_snapshots<P: Value, R: Rules>(
    pages: Vec<VersionsPage<P>>,
    (first, below): (&[u8], Option<Stamp>),
    limit: u32,
) -> (Vec<MergedKey<P>>, Option<RowKey>) {
    let bound = pages.iter().filter_map(|page| page.bound.clone()).min();
    let replicas = pages.len();
    let mut keys: BTreeMap<RowKey, Vec<Snapshot<P>>> = BTreeMap::new();
    for (key, snapshot) in pages.into_iter().flat_map(|page| page.keys) {
        if bound.as_ref().is_none_or(|bound| key < *bound) || R::has_flaw(Flaw::MergeBeyondBound) {
            keys.entry(key).or_default().push(snapshot);
        }
    }
    let listing = |(key, mut snapshots): (RowKey, Vec<Snapshot<P>>)| {
        snapshots.resize_with(replicas, || Snapshot {
            current: None,
            versions: BTreeMap::new(),
            agrees: true,
            bound: None,
        });
        let below = below.filter(|_| key == first);
        let window = Window { below, limit };
        let is_intact = !snapshots.iter().any(Snapshot::has_stand_in);
        let listed = match is_intact.then(|| plan::<P, R>(&snapshots, window)) {
            Some(Plan::Consistent(listed)) => Some(listed),
            Some(Plan::Repair(_)) | None => None,
        };
        (KeyListing { key, window, listed }, snapshots)
    };
    (keys.into_iter().map(listing).collect(), bound)
}

impl<P> Snapshot<P> {
    /// Whether any of these rows is [corrupt](crate::listing::unreadable).
    pub fn has_stand_in(&self) -> bool {
        self.current.iter().chain(self.versions.values()).any(is_stand_in)
    }
}

/// The versions that a client's listing shows for a key that corruption keeps a quorum from reconciling (claim
/// `lost-rows`). Every version that may exist is listed, with `placeholder` as its payload unless all snapshots agree.
pub fn list_unreadable<P: Value, R: Rules>(snapshots: &[Snapshot<P>], window: Window, placeholder: &P) -> Listed<P> {
    let version = |id: &VersionId| {
        let rows = || snapshots.iter().map(|snapshot| snapshot.versions.get(id));
        let known = rows().find_map(version_in);
        let is_confirmed = rows().all(|row| version_in(row) == known) || R::has_flaw(Flaw::UnconfirmedVersionListed);
        if let Some(known) = known.filter(|known| is_confirmed && known.is_live()) {
            return Some(known.clone());
        }
        // The position of the null version is not part of its ID.
        let currents = snapshots.iter().map(|snapshot| snapshot.current.as_ref());
        let copies = rows().chain(currents).filter_map(version_in);
        let newest = copies.filter(|copy| copy.id == *id).map(|copy| copy.stamp).max();
        (known.is_some() || rows().flatten().any(is_stand_in)).then(|| Version {
            id: *id,
            stamp: id.stamp().or(newest).unwrap_or_default(),
            ..Version::legacy(placeholder.clone())
        })
    };
    let ids: BTreeSet<_> = snapshots.iter().flat_map(|snapshot| snapshot.versions.keys()).collect();
    let bound = snapshots.iter().filter_map(|snapshot| snapshot.bound).max();
    let mut versions: Vec<_> = ids.into_iter().filter_map(version).collect();
    versions.retain(|version| window.covers(bound, version.stamp));
    versions.sort_by_key(|version| Reverse(version.stamp));
    let newest = versions.first().filter(|_| window.below.is_none());
    Listed { current: newest.map(|version| version.stamp), versions, bound }
}
