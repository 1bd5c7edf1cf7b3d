//! Reads the K2V items of a bucket. They have no change tokens, so every run reads all of them.

use std::collections::{BTreeSet, VecDeque};

use hyper::Method;
use trellis_env::Boxed;
use trellis_s3api::store::items::ITEM_KEY_MAX_BYTES;

use super::catalogue::{Listing, PartialGroups};
use crate::backup::entry::StoredItem;
use crate::client::{Call, Client};
use crate::error::{Error, Result};
use crate::items::{Cursor, Item};

/// The retries of the first request, whose failure is more likely a wrong endpoint than an outage.
const FIRST_RETRIES: u32 = 2;

/// Fails early if nothing responds at the K2V endpoint.
pub(super) async fn check_endpoint(client: &Client, bucket: &str) -> Result<()> {
    let call = Call::new("ReadIndex", Method::GET, bucket).query("limit", "1");
    match client.send_with_retries(call, FIRST_RETRIES).await {
        Err(Error::Unavailable(cause)) => Err(Error::Other(format!(
            "{cause}; check k2v_endpoint_url in the profile, or remove it if the cluster has no K2V port"
        ))),
        Ok(_) | Err(_) => Ok(()),
    }
}

pub(super) struct Items<'a> {
    client: &'a Client,
    bucket: &'a str,
    index: Cursor<'a>,
    partition: String,
    page: VecDeque<StoredItem>,
    /// The start and the size of the partition's next page, if there is one.
    next_page: Option<(Option<String>, usize)>,
}

impl<'a> Items<'a> {
    pub(super) fn new(client: &'a Client, bucket: &'a str) -> Items<'a> {
        Items {
            client,
            bucket,
            index: Cursor::new(client, bucket, None, true),
            partition: String::new(),
            page: VecDeque::new(),
            next_page: None,
        }
    }

    /// Reads the next page of items, and returns whether there was one.
    async fn read_page(&mut self) -> Result<bool> {
        if self.next_page.is_none() {
            self.index.fill().await?;
            let Some(entry) = self.index.items.pop_front() else {
                return Ok(false);
            };
            self.partition = entry.sk;
        }
        let mut cursor = Cursor::new(self.client, self.bucket, Some(&self.partition), true);
        if let Some(next_page) = self.next_page.take() {
            (cursor.start, cursor.limit) = next_page;
        }
        let cause = read_until_corruption(&mut cursor).await?;
        let item = |sort_key, values, error| StoredItem { partition: self.partition.clone(), sort_key, values, error };
        let live = cursor.items.into_iter().filter(Item::is_live);
        self.page = live.map(|live| item(live.sk, live.v, None)).collect();
        self.next_page = cursor.has_more.then_some((cursor.start, cursor.limit));
        if let Some(sort_key) = cursor.end.filter(|_| !cursor.has_more) {
            self.client.session.fail(self.bucket, Some(&self.partition), cause.clone());
            self.next_page = Some((Some(successor(&sort_key)), cursor.limit));
            self.page.push_back(item(sort_key, BTreeSet::new(), Some(cause)));
        }
        Ok(true)
    }
}

/// Reads a page. If it would include a corrupt item, sets the cursor's end to that item, and returns the cause.
async fn read_until_corruption(cursor: &mut Cursor<'_>) -> Result<String> {
    let mut cause = String::new();
    while let Err(error) = cursor.fill().await {
        let is_in_range =
            |key: &String| cursor.start.as_ref() <= Some(key) && cursor.end.as_ref().is_none_or(|end| key < end);
        match error.corrupt_item().map(|item| item.sort_key).filter(is_in_range) {
            Some(sort_key) => {
                cursor.has_more = cursor.start.as_deref().unwrap_or_default() != sort_key;
                cursor.end = Some(sort_key);
                cause = error.to_string();
            }
            // A long response is aborted without naming the item.
            None if cursor.limit > 1 && matches!(error, Error::Unavailable(_)) => cursor.limit = 1,
            None => return Err(error),
        }
    }
    Ok(cause)
}

/// The first possible sort key after this one.
fn successor(key: &str) -> String {
    let mut next = key.to_owned();
    let last = (key.len() >= ITEM_KEY_MAX_BYTES).then(|| next.pop()).flatten();
    next.push(last.and_then(|last| (last..=char::MAX).nth(1)).unwrap_or('\0'));
    next
}

impl Listing for Items<'_> {
    type Record = StoredItem;

    async fn next_group(&mut self) -> Result<Option<Vec<StoredItem>>> {
        while self.page.is_empty() && self.read_page().await? {}
        Ok(self.page.pop_front().map(|item| vec![item]))
    }

    fn complete(
        &self,
        listed: Vec<StoredItem>,
        base: Vec<StoredItem>,
        _: PartialGroups<StoredItem>,
    ) -> Boxed<'static, Result<Vec<StoredItem>>> {
        let is_copied = listed != base && listed[0].error.is_none();
        self.client.session.count(|counts| counts.items += u64::from(is_copied));
        Box::pin(std::future::ready(Ok(listed)))
    }
}
