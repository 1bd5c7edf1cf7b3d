//! Searches by user metadata, and the objects that match.

use trellis_s3api::object::Metadata;
use trellis_s3api::query::Filter;
use trellis_s3api::store::ObjectStore;
use trellis_s3api::store::search::Search;

use super::Workload;
use crate::history::{Action, Entry, Outcome};
use crate::simulation::Feature;
use crate::simulation::clients::session::{ObjectPath, Session};
use crate::simulation::records::journal::scope;

const QUERY: &str = "`x-amz-meta-colour` = \"red\"";

/// The metadata of a new object, which depends only on its ETag. Half of the objects match the query.
pub(super) fn metadata(workload: &Workload, etag: &str) -> Metadata {
    let is_match = etag.bytes().fold(0, u8::wrapping_add).is_multiple_of(2);
    if is_match {
        workload.history().matching.insert(etag.to_owned());
    }
    let mut metadata = Metadata::default();
    let colour = if is_match { "red" } else { "blue" };
    metadata.user.insert("colour".to_owned(), colour.to_owned());
    metadata
}

/// Requests one page, which starts at the bucket's first key or right after the given one.
pub(super) async fn page(workload: &Workload, session: &Session, node: usize, path: &ObjectPath) -> Outcome {
    let world = &workload.world;
    let bucket = path.bucket.clone();
    let scope = scope(&path.bucket);
    let call = world.journal.now();
    let after = *world.sim.pick(&["", path.key.as_str()]);
    let search = Search {
        prefix: String::new(),
        from: format!("{after}\0"),
        limit: *world.sim.pick(&[1, 3, 1000, 1000]),
        filter: Some(Filter::parse(QUERY).expect("the query is valid")),
    };
    let response =
        session.send(node, |store| async move { store.search(&store.bucket(&bucket.name).await?, search).await });
    let outcome = session.read_outcome(response.await.map(|page| {
        let entries = page.objects.iter().map(|object| Entry {
            key: format!("{scope}{}", object.listed.key),
            value: object.listed.etag.as_str().to_owned(),
        });
        let entries: Vec<_> = entries.collect();
        let until = page.next.map(|next| last_key_before(&next));
        world.counters.add("reads: a search found an object", entries.len());
        if !entries.is_empty() {
            world.journal.record_use(Feature::Search, &path.bucket);
        }
        let until = until.map(|key| format!("{scope}{key}"));
        Outcome::Page { entries, until }
    }));
    let after = format!("{scope}{after}");
    let prefix = scope;
    let index = (world.journal).record(session.number, call, Action::List { prefix, after }, outcome.clone());
    workload.history().searches.insert(index);
    outcome
}

/// A string that sorts before `position`, but after every key of the workload that precedes `position`. This works
/// because the keys are ASCII.
fn last_key_before(position: &str) -> String {
    let mut key = position.to_owned();
    if let Some(lower) = key.pop().and_then(|last| char::from_u32(u32::from(last).checked_sub(1)?)) {
        key.extend([lower, char::MAX]);
    }
    key
}
