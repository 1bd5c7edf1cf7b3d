//! Relates the bucket names of two stores, so that a run over all buckets neither repeats, merges nor silently omits one.

use trellis_s3api::settings::compatibility::Dialect;

use crate::bucket::Bucket;
use crate::client::Client;
use crate::error::{Error, Result};
use crate::loss::Loss;
use crate::settings::Stores;

/// Whether both stores have this bucket under another name too, which the run copies. Fails if that is proven only for the
/// destination, or if a migration would copy one of its buckets a second time. Only Trellis `keeps_times`.
pub(crate) fn is_alias(source: &Bucket, destination: &Bucket, keeps_times: bool, stores: Stores<'_>) -> Result<bool> {
    let session = &source.client.session;
    let [from, to] = [source, destination].map(|bucket| &bucket.client.profile.name);
    let name = &source.name;
    // Only Garage lists aliases, each with its bucket's creation time in milliseconds. The times of other stores can be too
    // coarse to identify a bucket.
    let created = stores.source.get(name).filter(|time| !time.is_empty());
    let created = created.filter(|_| source.dialect == Some(Dialect::Garage));
    let Some(own_name) = &destination.alias_of else {
        let twins = stores.source.iter().filter(|(other, time)| *other != name && Some(*time) == created);
        let twins: Vec<&String> = twins.map(|(other, _)| other).collect();
        if destination.exists || twins.is_empty() {
            return Ok(false);
        }
        // A second bucket would take the name that the next import needs for the alias.
        let is_migration = keeps_times && !session.options.backup;
        if is_migration && let Some(other) = twins.iter().find(|other| stores.destination.contains_key(**other)) {
            return Err(Error::Other(format!(
                "not copied, because it seems to be an alias of {other}, which {to} has without this alias; repeat \
                 `trellis import garage` and apply its file, or run `trellis mirror {from}/{name} {to}` for a separate bucket"
            )));
        }
        session.note_bucket(
            name,
            "Names that seem to be aliases of one bucket in the source become separate buckets, because the destination \
             has no such alias.",
        );
        return Ok(false);
    };
    if created.is_some() && created == stores.source.get(own_name) {
        session.note_bucket(own_name, "A bucket with the same aliases in both stores is copied only once.");
        return Ok(true);
    }
    Err(Error::Other(format!(
        "not copied, because it is an alias of {own_name} in {to}, but not in {from}, so two buckets might be merged; remove \
         the alias, or run `trellis mirror {from}/{name} {to}/{own_name}` if that is intended"
    )))
}

/// Names the buckets that only the destination lists, because the source may hide them from its key.
pub(crate) async fn report_unlisted(source: &Client, destination: &Client, stores: Stores<'_>) -> Result<()> {
    let session = &source.session;
    let names = stores.destination.keys().map(String::as_str);
    let unlisted: Vec<&str> = names.filter(|name| !stores.source.contains_key(*name)).collect();
    if unlisted.is_empty() {
        return Ok(());
    }
    // Garage has no key that sees everything. `trellis import` reads its admin API, and so creates even the hidden buckets.
    let is_migration = !session.options.backup && is_garage(source, stores).await?;
    let key = &source.profile.access_key;
    let note = format!(
        "Nothing is copied into a bucket of the destination that the key of {} does not list.",
        source.profile.name
    );
    for name in unlisted {
        if is_migration && !has_objects(destination, name).await? {
            let detail = format!(
                "the source does not list this bucket, which has no objects in the destination; if Garage has it, run \
                 `garage bucket allow --read --owner {name} --key {key}`"
            );
            session.lose(Loss::Buckets, name, None, detail);
        } else {
            session.note_bucket(name, &note);
        }
    }
    Ok(())
}

async fn is_garage(store: &Client, stores: Stores<'_>) -> Result<bool> {
    Ok(match stores.source.keys().next() {
        Some(name) => Box::pin(Bucket::open(store, name)).await?.dialect == Some(Dialect::Garage),
        None => store.profile.region == "garage",
    })
}

/// Whether a bucket is known to have objects.
async fn has_objects(store: &Client, name: &str) -> Result<bool> {
    let read = async { Bucket::open(store, name).await?.has_entries().await };
    match Box::pin(read).await {
        Err(error) if error.is_final_rejection() => Ok(false),
        result => result,
    }
}
