//! Sends the listings and searches of the [versioned workload](super), and records each page for the keys that it
//! covers.

use std::ops::Bound;

use trellis_s3api::query::Filter;
use trellis_s3api::store::ObjectStore;
use trellis_s3api::store::scan::Scan;
use trellis_s3api::store::search::Search;
use trellis_s3api::store::versions::{ListedVersion, VersionBound, VersionScan};

use super::requests::{Requester, id_of, stamp_of};
use crate::history::versions::{Action, Content, Id, Outcome, Window};
use crate::simulation::Feature;
use crate::simulation::clients::session::{ObjectPath, require_metadata};

impl Requester {
    /// Lists the objects with a prefix page by page, and records each page for those of `paths` that it covers. Returns
    /// whether the listing reached its end.
    pub(super) async fn list_objects(&self, node: usize, paths: &[ObjectPath], prefix: &str, limit: usize) -> bool {
        let mut after = Some(String::new());
        while let (Some(from), Some(first)) = (after, paths.first()) {
            let start = self.log.now();
            let scan = Scan { prefix: prefix.to_owned(), from: Bound::Excluded(from.clone()), limit, until: None };
            let Ok(page) = self
                .send(node, first, |request| async move {
                    let page = request.store.scan(&request.bucket, scan).await?;
                    require_metadata(&page.entries).map(|()| page)
                })
                .await
            else {
                return false;
            };
            let is_covered = |key: &String| *key > from && page.resume.as_ref().is_none_or(|last| key <= last);
            for path in paths.iter().filter(|path| path.key.starts_with(prefix) && is_covered(&path.key)) {
                let entry = page.entries.iter().find(|entry| entry.key.as_str() == path.key);
                let etag = entry.map(|entry| entry.etag.as_str().to_owned());
                self.record(path, start, Action::ListObjects, Ok(Outcome::Current(etag)));
            }
            after = page.resume;
        }
        true
    }

    /// Like [`Self::list_objects`] with a search, whose filter every object matches. It requests only the first page.
    pub(super) async fn search(&self, node: usize, paths: &[ObjectPath], prefix: &str, limit: usize) -> bool {
        let (start, Some(first)) = (self.log.now(), paths.first()) else {
            return true;
        };
        let search = Search {
            prefix: prefix.to_owned(),
            from: String::new(),
            limit,
            filter: Some(Filter::parse("size > 0").expect("the query is valid")),
        };
        let page = self.send(node, first, |request| async move { request.store.search(&request.bucket, search).await });
        let Ok(page) = page.await else { return false };
        let is_covered = |key: &String| key.starts_with(prefix) && page.next.as_ref().is_none_or(|next| key < next);
        for path in paths.iter().filter(|path| is_covered(&path.key)) {
            let mut objects = page.objects.iter().map(|object| &object.listed);
            let found = objects.find(|object| object.key.as_str() == path.key);
            if found.is_some() {
                self.session.world.counters.count("versions: a search found an object");
                self.session.world.journal.record_use(Feature::Search, &path.bucket);
            }
            let etag = found.map(|object| object.etag.as_str().to_owned());
            self.record(path, start, Action::ListObjects, Ok(Outcome::Current(etag)));
        }
        true
    }

    /// Like [`Self::list_objects`] for versions, with each page from the next node. Returns all entries if the listing
    /// reached its end.
    pub(super) async fn list_versions(
        &self,
        node: usize,
        paths: &[ObjectPath],
        prefix: &str,
        limit: usize,
    ) -> Option<Vec<ListedVersion>> {
        let mut entries_so_far = Vec::new();
        let mut next = Some(VersionBound::Key(Bound::Unbounded));
        let mut nodes = (0..self.session.world.cluster.len()).cycle().skip(node);
        while let Some(from) = next {
            let start = self.log.now();
            let scan = VersionScan::new(prefix.to_owned(), from.clone(), limit);
            let page = self.send(nodes.next()?, paths.first()?, |request| async move {
                let page = request.store.scan_versions(&request.bucket, scan).await?;
                require_metadata(page.entries.iter().filter_map(|entry| entry.object.as_ref())).map(|()| page)
            });
            let page = page.await.ok()?;
            for path in paths.iter().filter(|path| path.key.starts_with(prefix)) {
                if let Some(window) = window(&path.key, &from, page.resume.as_ref()) {
                    let entries = page.entries.iter().filter(|entry| entry.key.as_str() == path.key);
                    let outcome = Outcome::Versions(entries.map(listed_version).collect());
                    self.record(path, start, Action::ListVersions(window), Ok(outcome));
                }
            }
            entries_so_far.extend(page.entries);
            next = page.resume;
        }
        Some(entries_so_far)
    }
}

/// The versions of `key` that a page covers, if any.
fn window(key: &str, from: &VersionBound, resume: Option<&VersionBound>) -> Option<Window> {
    // For a bound of the page, returns whether it precedes all versions of the key and, if it lies among them, the
    // number of the version that it follows.
    let position = |bound: &VersionBound| match bound {
        VersionBound::Key(Bound::Unbounded) => (true, None),
        VersionBound::Key(Bound::Included(other)) => (other.as_str() <= key, None),
        VersionBound::Key(Bound::Excluded(other)) => (other.as_str() < key, None),
        VersionBound::After(other, id) => (other.as_str() < key, stamp_of(id).filter(|_| other == key)),
    };
    let (starts_before, below) = position(from);
    let (ends_before, down_to) = resume.map_or((false, None), position);
    ((starts_before || below.is_some()) && !ends_before).then_some(Window { below, down_to })
}

fn listed_version(entry: &ListedVersion) -> (Id, Content, bool) {
    let etag = entry.object.as_ref().map(|object| object.etag.as_str().to_owned());
    (id_of(&entry.version), etag.map_or(Content::Marker, Content::Object), entry.is_latest)
}
