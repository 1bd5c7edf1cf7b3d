//! Searches a bucket for the objects that match a filter ([`trellis_spec::search`]).
//!
//! In each *round*, the replicas evaluate the filter on the next range of keys. The range is divided into *sections*. A
//! section on whose rows no majority agrees is *disputed*, and is read as ordinary listing pages instead. Replicas also
//! report the bucket's [gate](trellis_spec::gate), which shows whether the bucket has been deleted or has versioning.

use std::time::Duration;

use futures_util::{StreamExt, stream};
use trellis_cluster::{ClusterError, KeyPage, hit};
use trellis_env::boxed;
use trellis_s3api::bucket::BucketInfo;
use trellis_s3api::error::StoreError;
use trellis_s3api::store::search::{FoundObject, Search, SearchPage};
use trellis_spec::gate::{Gate, GateState};
use trellis_spec::row::RowKey;
use trellis_spec::search::{Hit, Section};

use super::scan::listed_object;
use crate::common::index::BucketIndex;
use crate::data::object::{Objects, attributes};
use crate::read_failed;

/// After this time, a search starts no further round or page, and returns its matches so far.
const SEARCH_TIME: Duration = Duration::from_secs(1);
/// The number of disputed sections that are read concurrently.
const SECTION_CONCURRENCY: usize = 16;

/// One call of a search.
struct Searcher<'a> {
    objects: &'a Objects,
    bucket: &'a BucketInfo,
    search: &'a Search,
    deadline: Duration,
}

/// The matches from the start of a section, or of several consecutive ones.
struct Matches {
    objects: Vec<FoundObject>,
    /// The first key that was not examined; `None` at the end of the range.
    next: Option<RowKey>,
    /// The gate, as the replicas reported it.
    gate: Gate,
}

impl Objects {
    /// One page of the current objects that match a filter.
    #[boxed]
    pub async fn search(&self, bucket: &BucketInfo, search: &Search) -> Result<SearchPage, StoreError> {
        let env = &self.coordinator.env;
        let searcher = Searcher { objects: self, bucket, search, deadline: env.clock.monotonic() + SEARCH_TIME };
        let limit = Duration::from_millis(self.coordinator.limits.scan_deadline_ms);
        let page = env.timeout(limit, searcher.run()).await;
        page.map_err(|_| StoreError::Unavailable("the search timed out".to_owned()))?
    }
}

impl Searcher<'_> {
    async fn run(&self) -> Result<SearchPage, StoreError> {
        let Search { prefix, limit, .. } = self.search;
        let buckets = &self.objects.buckets;
        let mut from = prefix.max(&self.search.from).clone().into_bytes();
        let mut versioning = buckets.versioning(self.bucket).await?.map(|state| state.gate);
        let mut page = SearchPage::default();
        while from.starts_with(prefix.as_bytes()) {
            let max_matches = limit.saturating_sub(page.objects.len());
            let round = self.round(versioning, &from, max_matches).await.map_err(read_failed)?;
            if !buckets.check_unversioned_read(self.bucket, round.gate).await? && versioning.is_none() {
                versioning = Some(self.objects.versions.state(self.bucket).await?.gate);
                continue;
            }
            page.objects.extend(round.objects);
            let Some(next) = round.next else { break };
            // A shard boundary can fall within a UTF-8 character, but a page must end at a valid string.
            if let Ok(next) = std::str::from_utf8(&next)
                && (page.objects.len() >= *limit || self.is_past_deadline())
            {
                page.next = Some(next.to_owned());
                break;
            }
            from = next;
        }
        page.truncate(*limit);
        Ok(page)
    }

    /// The matches of one round, as far as its sections could be read in time. `versioning` is the gate of a versioned
    /// bucket.
    async fn round(
        &self,
        versioning: Option<GateState>,
        from: &[u8],
        max_matches: usize,
    ) -> Result<Matches, ClusterError> {
        let index = BucketIndex::of(self.bucket);
        let range = index.keys(versioning.unwrap_or_default(), &self.search.prefix, from.to_vec(), max_matches);
        let round = match &self.search.filter {
            Some(filter) => self.objects.coordinator.search(&range, filter.as_str()).await?,
            None => None,
        };
        let Some(round) = round else {
            return self.read_section(versioning, range.from, None, max_matches).await;
        };
        let sections = stream::iter(round.sections).map(|Section { from, end, matches }| async move {
            let is_disputed = matches.is_none();
            let matches = match matches {
                Some(hits) => Matches {
                    objects: hits.into_iter().filter_map(|(key, hit)| self.found_object(key, hit)).collect(),
                    next: end.clone(),
                    gate: Gate::Open,
                },
                None => Box::pin(self.read_section(versioning, from, end.clone(), max_matches)).await?,
            };
            let ends_round = is_disputed && (matches.next != end || self.is_past_deadline());
            Ok::<_, ClusterError>((ends_round, matches))
        });
        let mut sections = sections.buffered(SECTION_CONCURRENCY);
        let mut total = Matches::starting_at(range.from, round.gate);
        while let Some(section) = sections.next().await {
            let (ends_round, matches) = section?;
            total.append(matches);
            if ends_round || total.objects.len() >= max_matches {
                break;
            }
        }
        Ok(total)
    }

    /// Reads pages until `end`, the deadline or `max_matches` matches. It reads at least one, so that a search always
    /// advances.
    async fn read_section(
        &self,
        versioning: Option<GateState>,
        from: RowKey,
        end: Option<RowKey>,
        max_matches: usize,
    ) -> Result<Matches, ClusterError> {
        let is_in_section = |key: &RowKey| end.as_ref().is_none_or(|end| key < end);
        let is_match = |object: &FoundObject| self.search.filter.as_ref().is_none_or(|filter| filter.matches(object));
        let mut total = Matches::starting_at(from, Gate::Open);
        while let Some(from) = total.next.clone().filter(is_in_section) {
            let page = self.read_page(versioning, from, end.as_ref()).await?;
            let hits = page.keys.into_iter().filter(|(key, _)| is_in_section(key));
            let objects = hits.filter_map(|(key, hit)| self.found_object(key, hit?));
            total.append(Matches {
                objects: objects.filter(is_match).collect(),
                next: page.bound.filter(is_in_section).or_else(|| end.clone()),
                gate: page.gate,
            });
            if total.objects.len() >= max_matches || self.is_past_deadline() {
                break;
            }
        }
        Ok(total)
    }

    /// An ordinary listing page of rows without their bodies, in which rows that differ between replicas have been
    /// repaired. In a versioned bucket, it can extend beyond `end`.
    async fn read_page(
        &self,
        versioning: Option<GateState>,
        from: RowKey,
        end: Option<&RowKey>,
    ) -> Result<KeyPage<Option<Hit>>, ClusterError> {
        let coordinator = &self.objects.coordinator;
        let index = BucketIndex::of(self.bucket);
        let prefix = &self.search.prefix;
        let limit = coordinator.limits.scan_max_rows;
        if let Some(gate) = versioning {
            return coordinator.list_current_heads(&index.keys(gate, prefix, from, limit)).await;
        }
        let mut span = index.span(index.objects_from(prefix.as_bytes()), limit);
        span.from = index.objects_from(&from);
        span.to = end.map_or(span.to, |end| index.objects_from(end));
        let listing = coordinator.list_live_rows(&span).await?;
        let object_key = |row: &RowKey| index.object_key(row).map(<[u8]>::to_vec);
        let live = listing.page.live();
        Ok(KeyPage {
            keys: live.filter_map(|(row, value)| Some((object_key(row)?, value.object().map(hit)))).collect(),
            bound: listing.page.bound.as_ref().and_then(object_key),
            gate: listing.gate,
        })
    }

    fn found_object(&self, key: RowKey, hit: Hit) -> Option<FoundObject> {
        Some(FoundObject {
            listed: listed_object(String::from_utf8(key).ok()?, hit.summary, &self.objects.envelopes.etags)?,
            metadata: attributes::to_metadata(&hit.headers),
        })
    }

    fn is_past_deadline(&self) -> bool {
        self.objects.coordinator.env.clock.monotonic() >= self.deadline
    }
}

impl Matches {
    fn starting_at(from: RowKey, gate: Gate) -> Matches {
        let objects = Vec::new();
        let next = Some(from);
        Matches { objects, next, gate }
    }

    fn append(&mut self, mut later: Matches) {
        self.objects.append(&mut later.objects);
        self.next = later.next;
        self.gate = self.gate.combined(later.gate);
    }
}
