//! The K2V items of a bucket.
//!
//! An item is written only if its set of values differs, and always with the destination's causality token. The write
//! therefore replaces exactly the values that were there, and repeating it creates no conflict. Items have no
//! times, so only the [ledger](crate::ledger) shows whether those values may be replaced.

use std::collections::{BTreeSet, VecDeque};

use futures_util::future::try_join;
use futures_util::{TryStreamExt, stream};
use hyper::Method;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::client::{Call, Client, DOCUMENT_MAX_BYTES};
use crate::error::{Error, Result};
use crate::job::Job;
use crate::ledger::Subject;
use crate::loss::Loss;
use crate::run::empty_source;

/// The most partition keys or items in a page.
const PAGE_ENTRIES: usize = 1000;
/// The largest page of several items. A larger one is requested again with fewer.
const PAGE_MAX_BYTES: usize = 3 << 20;
/// A batch is sent once it has this size.
const BATCH_BYTES: usize = 256 << 10;
/// The approximate size of a write without its keys, token and value.
const WRITE_BYTES: usize = 256;
/// The number of partition keys that are mirrored concurrently. Each holds two pages and a batch.
const PARTITIONS: usize = 6;

/// The K2V clients of the source and the destination, if their profiles have an endpoint.
pub(crate) type ItemClients = [Option<Client>; 2];

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Page {
    #[serde(alias = "partitionKeys")]
    pub(crate) items: VecDeque<Item>,
    pub(crate) more: bool,
    pub(crate) next_start: Option<String>,
}

/// An item, or a partition key in the index.
#[derive(Deserialize)]
pub(crate) struct Item {
    #[serde(alias = "pk")]
    pub(crate) sk: String,
    #[serde(default)]
    pub(crate) ct: Option<String>,
    /// The concurrent values in Base64; `None` is a tombstone.
    #[serde(default)]
    pub(crate) v: BTreeSet<Option<String>>,
}

impl Item {
    pub(crate) fn is_live(&self) -> bool {
        self.v.iter().any(Option::is_some)
    }

    /// Whether replacing this item with `original` would discard a value.
    fn has_other_value(&self, original: &Item) -> bool {
        self.v.difference(&original.v).any(Option::is_some)
    }
}

/// An entry of InsertBatch.
#[derive(Serialize)]
pub(crate) struct Write {
    pub(crate) pk: String,
    pub(crate) sk: String,
    pub(crate) ct: Option<String>,
    pub(crate) v: Option<String>,
}

/// Reads the items of a partition key, or else the index, in ascending order.
pub(crate) struct Cursor<'a> {
    pub(crate) client: &'a Client,
    pub(crate) bucket: &'a str,
    pub(crate) partition: Option<&'a str>,
    pub(crate) items: VecDeque<Item>,
    pub(crate) start: Option<String>,
    /// The exclusive end of a partition key's range.
    pub(crate) end: Option<String>,
    pub(crate) has_more: bool,
    pub(crate) limit: usize,
}

pub(crate) async fn fetch<T: DeserializeOwned>(client: &Client, call: Call) -> Result<T> {
    let reply = client.send(call).await?;
    serde_json::from_slice(&reply.body).map_err(|_| reply.malformed())
}

impl<'a> Cursor<'a> {
    pub(crate) fn new(client: &'a Client, bucket: &'a str, partition: Option<&'a str>, exists: bool) -> Cursor<'a> {
        Cursor {
            client,
            bucket,
            partition,
            items: VecDeque::new(),
            start: None,
            end: None,
            has_more: exists,
            limit: PAGE_ENTRIES,
        }
    }

    /// Reads pages until there is an item or the range ends.
    pub(crate) async fn fill(&mut self) -> Result<()> {
        while self.items.is_empty() && self.has_more {
            match self.page().await {
                Err(Error::TooLarge(_)) if self.limit > 1 => self.limit = self.limit.div_ceil(8),
                Err(error) => return Err(error),
                Ok(page) if page.more && (page.next_start.is_none() || page.next_start == self.start) => {
                    return Err(Error::Other("a K2V range is truncated, but cannot be continued".to_owned()));
                }
                Ok(page) => {
                    let values = page.items.iter().flat_map(|item| item.v.iter().flatten());
                    if values.map(String::len).sum::<usize>() < PAGE_MAX_BYTES / 4 {
                        self.limit = (2 * self.limit).min(PAGE_ENTRIES);
                    }
                    (self.items, self.has_more, self.start) = (page.items, page.more, page.next_start);
                }
            }
        }
        Ok(())
    }

    async fn page(&self) -> Result<Page> {
        let Some(partition) = self.partition else {
            let call = Call::new("ReadIndex", Method::GET, self.bucket).query("limit", &self.limit.to_string());
            return fetch(self.client, call.optional("start", self.start.as_deref())).await;
        };
        let search = json!([{
            "partitionKey": partition,
            "start": self.start,
            "end": self.end,
            "limit": self.limit,
            "tombstones": true,
        }]);
        let call = Call::new("ReadBatch", Method::POST, self.bucket).query("search", "").body(search.to_string());
        let max_bytes = if self.limit == 1 { DOCUMENT_MAX_BYTES } else { PAGE_MAX_BYTES };
        let [page]: [Page; 1] = fetch(self.client, call.response_max_bytes(max_bytes)).await?;
        Ok(page)
    }
}

/// The next key of two cursors, with its item in the source and in the destination.
async fn next_pair([source, destination]: &mut [Cursor<'_>; 2]) -> Result<Option<(String, [Option<Item>; 2])>> {
    try_join(source.fill(), destination.fill()).await?;
    let keys = [source.items.front(), destination.items.front()];
    let Some(key) = keys.into_iter().flatten().map(|item| &item.sk).min().cloned() else {
        return Ok(None);
    };
    let items = [source, destination].map(|cursor| match cursor.items.front() {
        Some(item) if item.sk == key => cursor.items.pop_front(),
        Some(_) | None => None,
    });
    Ok(Some((key, items)))
}

impl Job {
    pub(crate) async fn mirror_items(&self, clients: &ItemClients) -> Result<()> {
        let missing_endpoint = |client: &Client, state: &str| {
            let detail = format!("the bucket {state}, but the profile {} has no k2v_endpoint_url", client.profile.name);
            self.lose(Loss::K2v, None, detail);
        };
        let Some(source) = &clients[0] else {
            match self.source.has_items {
                Some(true) => missing_endpoint(&self.source.client, "has had items"),
                None if self.source.may_have_k2v() => missing_endpoint(&self.source.client, "may have items"),
                None if !self.source.is_minio() && !self.source.is_amazon() => {
                    let note = "K2V items were not examined, because the source's profile has no k2v_endpoint_url.";
                    self.session.note(note);
                }
                Some(false) | None => {}
            }
            return Ok(());
        };
        let mut index = Cursor::new(source, &self.source.name, None, true);
        index.fill().await?;
        let Some(destination) = &clients[1] else {
            if !index.items.is_empty() {
                missing_endpoint(&self.destination.client, "has items");
            }
            return Ok(());
        };
        let mut copies = Cursor::new(destination, &self.destination.name, None, self.destination.exists);
        copies.fill().await?;
        let options = self.options();
        if index.items.is_empty() && !copies.items.is_empty() && options.delete && !options.allow_empty_source {
            return Err(empty_source("bucket has no K2V items"));
        }
        let partitions = stream::try_unfold([index, copies], |mut cursors| async move {
            let pair = next_pair(&mut cursors).await?;
            Ok::<_, Error>(pair.map(|(partition, _)| (partition, cursors)))
        });
        let mirror = |partition: String| async move {
            match self.mirror_partition([source, destination], &partition).await {
                Err(error @ Error::Unavailable(_)) => return Err(error),
                Err(error) => self.fail(Some(&partition), error.to_string()),
                Ok(()) => {}
            }
            Ok(())
        };
        partitions.try_for_each_concurrent(PARTITIONS, mirror).await
    }

    async fn mirror_partition(&self, [source, destination]: [&Client; 2], partition: &str) -> Result<()> {
        let options = self.options();
        let mut cursors = [
            Cursor::new(source, &self.source.name, Some(partition), true),
            Cursor::new(destination, &self.destination.name, Some(partition), self.destination.exists),
        ];
        // The writes of each item, which are sent together.
        let mut batch = Vec::<Vec<Write>>::new();
        let mut batch_bytes = 0;
        while let Some((sort_key, [original, copy])) = next_pair(&mut cursors).await? {
            self.session.progress().done += 1;
            let subject = Subject::Item(partition, &sort_key);
            let values = match (original.filter(Item::is_live), &copy) {
                (Some(original), Some(copy)) if original.v == copy.v => {
                    self.record_copy(subject, Some(&(&copy.v, &copy.ct)));
                    continue;
                }
                (Some(original), Some(copy))
                    if !self.may_replace_item(subject, copy) && copy.has_other_value(&original) =>
                {
                    self.conflict(Some(partition), &format!("K2V item with the sort key {sort_key:?}"));
                    continue;
                }
                (Some(original), _) => original.v,
                (None, Some(copy)) if copy.is_live() && options.delete => {
                    if !self.may_replace_item(subject, copy) {
                        self.conflict(Some(partition), &format!("K2V item with the sort key {sort_key:?}"));
                        self.session.count(|counts| counts.extra += 1);
                        continue;
                    }
                    BTreeSet::from([None])
                }
                (None, copy) => {
                    let is_extra = copy.as_ref().is_some_and(Item::is_live);
                    self.session.count(|counts| counts.extra += u64::from(is_extra));
                    continue;
                }
            };
            self.record_attempt(subject, Some(&values));
            let token = copy.and_then(|copy| copy.ct);
            let write =
                |v: Option<String>| Write { pk: partition.to_owned(), sk: sort_key.clone(), ct: token.clone(), v };
            let writes: Vec<Write> = values.into_iter().map(write).collect();
            batch_bytes +=
                writes.iter().map(|write| WRITE_BYTES + write.v.as_ref().map_or(0, String::len)).sum::<usize>();
            batch.push(writes);
            if batch_bytes >= BATCH_BYTES {
                self.write_items(destination, &std::mem::take(&mut batch)).await?;
                batch_bytes = 0;
            }
        }
        self.write_items(destination, &batch).await
    }

    /// Only the causality token shows that a client has written the same values again. The response to a write has none,
    /// so the ledger has only the values until a later run reads the item.
    fn may_replace_item(&self, subject: Subject<'_>, item: &Item) -> bool {
        self.may_replace(subject, Some(&(&item.v, &item.ct))) || self.may_replace(subject, Some(&item.v))
    }

    pub(crate) async fn write_items(&self, client: &Client, batch: &[Vec<Write>]) -> Result<()> {
        if batch.is_empty() || self.insert(client, batch).await?.is_none() {
            return Ok(());
        }
        // One invalid item makes a store reject the whole batch.
        for item in batch {
            if let Some(error) = self.insert(client, std::slice::from_ref(item)).await? {
                self.lose(Loss::K2v, Some(&item[0].pk), format!("sort key {:?}: {error}", item[0].sk));
            }
        }
        Ok(())
    }

    /// Sends a batch, and returns the error if the destination cannot store it.
    async fn insert(&self, client: &Client, batch: &[Vec<Write>]) -> Result<Option<Error>> {
        let options = self.options();
        if !options.dry_run {
            let writes: Vec<&Write> = batch.iter().flatten().collect();
            let call = Call::new("InsertBatch", Method::POST, &self.destination.name).body(json!(writes).to_string());
            match client.send(call).await {
                Err(error) if error.is_unauthenticated() => return Err(error),
                Err(error) if error.has_status(&[400, 413]) || error.is_invalid_key() => return Ok(Some(error)),
                result => drop(result?),
            }
        }
        for writes in batch {
            let values: Vec<&Option<String>> = writes.iter().map(|write| &write.v).collect();
            self.record_copy(Subject::Item(&writes[0].pk, &writes[0].sk), Some(&values));
            let is_deletion = writes.iter().all(|write| write.v.is_none());
            self.session.count(|counts| *(if is_deletion { &mut counts.deleted } else { &mut counts.items }) += 1);
            if options.dry_run && options.verify && !is_deletion {
                self.fail(Some(&writes[0].pk), format!("the K2V item with the sort key {:?} differs", writes[0].sk));
            }
        }
        Ok(None)
    }
}
