//! Reads the K2V items of a bucket. They have no change tokens, so every run reads all of them.

use std::collections::VecDeque;

use hyper::Method;
use trellis_env::Boxed;

use super::catalogue::Listing;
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
    page: VecDeque<Item>,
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
        cursor.fill().await?;
        self.next_page = cursor.has_more.then_some((cursor.start, cursor.limit));
        self.page = cursor.items;
        self.page.retain(Item::is_live);
        Ok(true)
    }
}

impl Listing for Items<'_> {
    type Record = StoredItem;

    async fn next_group(&mut self) -> Result<Option<Vec<StoredItem>>> {
        while self.page.is_empty() && self.read_page().await? {}
        Ok(self.page.pop_front().map(|item| {
            vec![StoredItem {
                partition: self.partition.clone(),
                sort_key: item.sk,
                values: item.v,
            }]
        }))
    }

    fn complete(&self, listed: Vec<StoredItem>, base: Vec<StoredItem>) -> Boxed<'static, Result<Vec<StoredItem>>> {
        self.client
            .session
            .count(|counts| counts.items += u64::from(listed != base));
        Box::pin(std::future::ready(Ok(listed)))
    }
}
