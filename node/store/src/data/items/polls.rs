//! Polls of K2V items and of ranges. A *marker* records which writes to a range a client has seen.

use std::sync::Arc;
use std::time::Duration;

use trellis_cluster::item_keys::{ItemRange, names_in};
use trellis_cluster::{ChangeCursor, ChangedItems, ChangesEnd};
use trellis_env::{Boxed, boxed};
use trellis_s3api::bucket::BucketInfo;
use trellis_s3api::error::StoreError;
use trellis_s3api::store::items::{ChangesPage, EMPTY_TOKEN, NextChanges, PageEnd, PolledItem};
use trellis_spec::causal::{DatedMarker, MARKER_CHARS_MAX, Token};
use trellis_spec::row::RowKey;

use super::{Items, item_of, parse_token};

/// The position of the next page of a range poll.
struct NextPage {
    items: Arc<Items>,
    bucket: BucketInfo,
    cursor: ChangeCursor,
}

impl Items {
    #[boxed]
    pub(super) async fn poll(
        &self,
        bucket: &BucketInfo,
        key: RowKey,
        token: &str,
        timeout: Duration,
    ) -> Result<PolledItem, StoreError> {
        let token = match token {
            EMPTY_TOKEN => Token::default(),
            token => parse_token(token)?,
        };
        let client = self.client();
        let result = client.poll(&key, token, timeout).await;
        Ok(match self.check_read(bucket, &client, result).await? {
            None => PolledItem::Unchanged,
            Some(siblings) if siblings.values().is_empty() => PolledItem::Purged,
            Some(siblings) => PolledItem::Changed(item_of(&siblings)),
        })
    }
}

impl NextChanges for NextPage {
    fn read(&self) -> Boxed<'_, Result<ChangesPage, StoreError>> {
        Box::pin(async move {
            let client = self.items.client();
            let result = client.read_changes(self.cursor.clone()).await;
            let changes = self.items.check_read(&self.bucket, &client, result).await?;
            page_of(&self.items, &self.bucket, changes)
        })
    }
}

#[boxed]
pub(super) async fn poll_range<'a>(
    items: &'a Arc<Items>,
    bucket: &'a BucketInfo,
    range: ItemRange,
    marker: Option<&'a str>,
    timeout: Duration,
) -> Result<Option<ChangesPage>, StoreError> {
    let invalid = |error| StoreError::InvalidRequest(format!("the seen marker is not valid: {error}"));
    let marker = marker.map(DatedMarker::decode).transpose().map_err(invalid)?;
    let client = items.client();
    let result = client.poll_range(&range, marker, timeout).await;
    let changes = items.check_read(bucket, &client, result).await?;
    changes.map(|changes| page_of(items, bucket, changes)).transpose()
}

fn page_of(items: &Arc<Items>, bucket: &BucketInfo, changes: ChangedItems) -> Result<ChangesPage, StoreError> {
    let end = match changes.end {
        ChangesEnd::Next(cursor) => {
            let items = Arc::clone(items);
            let bucket = bucket.clone();
            PageEnd::Next(Box::new(NextPage { items, bucket, cursor }))
        }
        ChangesEnd::Marker(marker) => PageEnd::Marker(marker.encode()),
    };
    if matches!(&end, PageEnd::Marker(marker) if marker.len() > MARKER_CHARS_MAX) {
        let reason = "a replica is still copying this partition key; retry later";
        return Err(StoreError::Unavailable(reason.to_owned()));
    }
    let items = (changes.items.iter()).map(|(key, siblings)| (names_in(key).1, item_of(siblings)));
    let items = items.collect();
    Ok(ChangesPage { items, end })
}
