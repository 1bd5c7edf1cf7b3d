//! Sends K2V requests, checks the form of their responses, and records them in the histories of their items. The
//! [parent module](super) defines the K2V terms.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use trellis_s3api::store::items::{Item, ItemKey, ItemWrite, KeyRange, PartitionCounts, PolledItem, RangePage};

use super::log::{decode, encode};
use super::{Backend, Failure, Log, SORT_KEYS, item_key};
use crate::history::items::{Operation, Poll, Span, View};

/// Sends requests through a backend, and records them in a log. Any number of clients can share a session.
pub(crate) struct Session<'a, B> {
    pub(super) backend: B,
    pub(super) log: &'a Log,
}

/// A causality token, and the response that it came from.
#[derive(Clone)]
pub(super) struct Token {
    text: String,
    pub(super) view: View,
}

/// An insert of a new value, or a delete.
pub(super) struct Change {
    pub(super) key: ItemKey,
    pub(super) token: Option<Token>,
    pub(super) is_delete: bool,
}

/// The state of a client that polls a range repeatedly.
pub(super) struct Subscription {
    partition: String,
    range: KeyRange,
    marker: Option<String>,
    /// What the polls last showed of each sort key.
    views: BTreeMap<&'static str, View>,
}

impl Subscription {
    pub(super) fn new(partition: &str, range: KeyRange) -> Self {
        Subscription { partition: partition.to_owned(), range, marker: None, views: BTreeMap::new() }
    }
}

impl<'a, B: Backend> Session<'a, B> {
    pub(crate) fn new(backend: B, log: &'a Log) -> Self {
        Session { backend, log }
    }

    pub(super) async fn write(&self, changes: Vec<Change>) -> Result<(), Failure> {
        let value = |change: &Change| (!change.is_delete).then(|| self.log.new_value());
        let values: Vec<Option<u64>> = changes.iter().map(value).collect();
        let writes = changes.iter().zip(&values).map(|(change, value)| ItemWrite {
            key: change.key.clone(),
            token: change.token.as_ref().map(|token| token.text.clone()),
            value: value.map(encode),
        });
        let (span, result) = self.send("write", self.backend.write(writes.collect())).await;
        if matches!(result, Err(Failure::NotSent(_))) {
            return result;
        }
        for (change, value) in changes.into_iter().zip(values) {
            self.log.count(match (&result, value, &change.token) {
                (Err(_), ..) => "k2v: a write had an unknown outcome",
                (Ok(()), None, _) => "k2v: an item was deleted",
                (Ok(()), Some(_), Some(_)) => "k2v: a value was inserted with a token",
                (Ok(()), Some(_), None) => "k2v: a value was inserted without a token",
            });
            let operation = Operation::Write {
                span,
                value,
                token: change.token.map(|token| token.view),
                is_acknowledged: result.is_ok(),
            };
            self.log.record(change.key, "write", operation);
        }
        result
    }

    /// Reads an item, and returns its token unless it is absent.
    pub(super) async fn read(&self, key: &ItemKey) -> Result<Option<Token>, Failure> {
        let (span, item) = self.send("read", self.backend.read(key.clone())).await;
        let item = item?;
        self.log.count(match item.as_ref().map_or(0, |item| item.values.len()) {
            0 => "k2v: a read found no item",
            1 => "k2v: a read returned one value",
            _ => "k2v: a read returned concurrent values",
        });
        Ok(self.record_item(key, "read", span, item.as_ref()))
    }

    /// Reads one page of a range.
    pub(super) async fn read_range(
        &self,
        partition: &str,
        range: &KeyRange,
        limit: usize,
    ) -> Result<RangePage<Token>, Failure> {
        let request = self.backend.read_range(partition.to_owned(), range.clone(), limit);
        let (span, page) = self.send("range", request).await;
        let page = page?;
        let covered = self.check_page(&page, range, limit);
        self.check_sort_keys(&page.entries, &covered);
        self.log.count(match (&page.next, range.reverse) {
            (Some(_), _) => "k2v: a range had several pages",
            (None, true) => "k2v: a range was read in reverse",
            (None, false) => "k2v: a range was read",
        });
        let token = |sort: &str| {
            let token = self.record_item(&item_key(partition, sort), "range", span, find(&page.entries, sort))?;
            Some((sort.to_owned(), token))
        };
        let entries = sort_keys(&covered).filter_map(token).collect();
        Ok(RangePage { entries, next: page.next })
    }

    /// Reads one page of the index. Its counts can be checked only when no client is writing.
    pub(super) async fn read_index(
        &self,
        range: &KeyRange,
        limit: usize,
    ) -> Result<RangePage<PartitionCounts>, Failure> {
        let (_, page) = self.send("index", self.backend.read_index(range.clone(), limit)).await;
        let page = page?;
        self.check_page(&page, range, limit);
        self.log.count("k2v: the index was read");
        Ok(page)
    }

    /// Polls an item, and returns whether it changed.
    pub(super) async fn poll_item(&self, key: &ItemKey, token: &Token, timeout: Duration) -> Result<bool, Failure> {
        let request = self.backend.poll_item(key.clone(), token.text.clone(), timeout);
        let (span, polled) = self.send("item poll", request).await;
        let (event, item) = match polled? {
            PolledItem::Changed(item) => ("k2v: an item poll returned a change", Some(item)),
            PolledItem::Purged => ("k2v: an item poll found its item purged", None),
            PolledItem::Unchanged => {
                let poll = Poll::Item;
                let view = token.view.clone();
                self.log.count("k2v: an item poll timed out");
                self.log.record(key.clone(), "item poll", Operation::Unchanged { span, poll, view });
                return Ok(false);
            }
        };
        self.log.count(event);
        let new_token = self.record_item(key, "item poll", span, item.as_ref());
        if new_token.is_some_and(|new_token| new_token.text == token.text) {
            self.report(format!("a poll of {key:?} returned its own token"));
        }
        Ok(true)
    }

    /// Polls a range, and returns whether the response contained any item.
    pub(super) async fn poll_range(&self, subscription: &mut Subscription, timeout: Duration) -> Result<bool, Failure> {
        let Subscription { partition, range, marker, views } = subscription;
        let request = self.backend.poll_range(partition.clone(), range.clone(), marker.clone(), timeout);
        let (span, changes) = self.send("range poll", request).await;
        let changes = changes?;
        self.log.count(match (&changes, &marker) {
            (None, _) => "k2v: a range poll timed out",
            (Some(_), None) => "k2v: a range poll returned its first marker",
            // The response only renews the marker.
            (Some(changes), Some(_)) if changes.items.is_empty() => "k2v: a range poll timed out",
            (Some(_), Some(_)) => "k2v: a range poll returned changes",
        });
        let items = changes.as_ref().map_or(&[][..], |changes| &changes.items);
        self.check_sort_keys(items, range);
        for sort in sort_keys(range) {
            let key = item_key(partition, sort);
            let item = find(items, sort);
            let operation = match (item, views.get(sort)) {
                (None, Some(view)) => Operation::Unchanged { span, poll: Poll::Range, view: view.clone() },
                (Some(_), _) | (None, None) => {
                    let view = self.view(&key, span, item);
                    views.insert(sort, view.clone());
                    Operation::Read(view)
                }
            };
            self.log.record(key, "range poll", operation);
        }
        if let Some(changes) = &changes {
            *marker = Some(changes.marker.clone());
        }
        Ok(!items.is_empty())
    }

    pub(super) fn report(&self, description: String) {
        self.log.report(self.backend.now(), description);
    }

    async fn send<T>(
        &self,
        name: &str,
        request: impl Future<Output = Result<T, Failure>>,
    ) -> (Span, Result<T, Failure>) {
        let start = self.backend.now();
        let result = request.await;
        match &result {
            Ok(_) => {}
            Err(Failure::NotSent(_) | Failure::Unknown(_)) => self.log.count("k2v: a request failed"),
            Err(failure @ Failure::Unexpected(_)) => self.report(format!("K2V {name}: {failure}")),
        }
        let end = self.backend.now();
        (Span { start, end }, result)
    }

    fn record_item(&self, key: &ItemKey, request: &'static str, span: Span, item: Option<&Item>) -> Option<Token> {
        let view = self.view(key, span, item);
        self.log.record(key.clone(), request, Operation::Read(view.clone()));
        let text = item?.token.clone();
        Some(Token { text, view })
    }

    fn view(&self, key: &ItemKey, span: Span, item: Option<&Item>) -> View {
        let contents = item.map_or(&[][..], |item| &item.values);
        let values: BTreeSet<u64> = contents.iter().flatten().filter_map(decode).collect();
        let has_tombstone = contents.contains(&None);
        if item.is_some() && (contents.is_empty() || contents.len() != values.len() + usize::from(has_tombstone)) {
            self.report(format!("{key:?} has no, repeated or corrupt values: {contents:?}"));
        }
        View { span, values, has_tombstone }
    }

    /// Checks the keys of a page, and returns the part of the range that it covers.
    fn check_page<T>(&self, page: &RangePage<T>, range: &KeyRange, limit: usize) -> KeyRange {
        let mut covered = range.clone();
        if let Some(next) = page.next.as_ref().filter(|next| is_before_end(range, next)) {
            covered.end = Some(next.clone());
        }
        let keys: Vec<&String> = page.entries.iter().map(|(key, _)| key).collect();
        let is_sorted = keys.is_sorted_by(|first, second| if range.reverse { first > second } else { first < second });
        if !is_sorted || keys.len() > limit || !keys.iter().all(|key| covered.contains(key)) {
            let next = &page.next;
            self.report(format!(
                "a page of {range:?} with the limit {limit} has the keys {keys:?}, and continues at {next:?}"
            ));
        }
        covered
    }

    fn check_sort_keys(&self, items: &[(String, Item)], range: &KeyRange) {
        if let Some((sort, _)) = items.iter().find(|(sort, _)| !sort_keys(range).any(|expected| expected == sort)) {
            self.report(format!("the sort key {sort:?} is outside {range:?}, or was never written"));
        }
    }
}

fn is_before_end(range: &KeyRange, key: &str) -> bool {
    let end = range.end.as_deref();
    end.is_none_or(|end| if range.reverse { key > end } else { key < end })
}

fn sort_keys(range: &KeyRange) -> impl Iterator<Item = &'static str> {
    SORT_KEYS.into_iter().filter(|sort| range.contains(sort))
}

fn find<'a>(items: &'a [(String, Item)], sort: &str) -> Option<&'a Item> {
    items.iter().find(|(key, _)| key == sort).map(|(_, item)| item)
}
