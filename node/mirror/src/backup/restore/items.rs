//! Restores K2V items. A write has the target's causality token, so it replaces exactly the values that were read.

use std::collections::BTreeSet;

use futures_util::{StreamExt, TryStreamExt, stream};
use hyper::Method;
use serde_json::json;

use super::Restore;
use crate::backup::entry::StoredItem;
use crate::client::{Call, Client};
use crate::error::Result;
use crate::items::{Item, Page, Write, fetch};
use crate::job::Job;
use crate::loss::Loss;
use crate::report::Phase;

impl Restore {
    pub(super) async fn write_items(&self, job: &Job, client: Option<&Client>) -> Result<()> {
        let ranges = self.ranges::<StoredItem>(&job.source.name);
        let total: u64 = ranges.iter().copied().flatten().map(|segment| segment.label.objects).sum();
        let Some(client) = client else {
            if total > 0 {
                let detail =
                    "the bucket has items, but the target has no K2V endpoint (k2v_endpoint_url, if it is a profile)";
                job.lose(Loss::K2v, None, detail.to_owned());
            }
            return Ok(());
        };
        job.session.start_phase(&job.source.name, Phase::Items, total);
        for range in ranges {
            let mut items = self.read::<StoredItem>(range).await?;
            for item in items.extract_if(.., |item| item.error.is_some()) {
                let cause = item.error.unwrap_or_default();
                let detail = format!("the backup could not read a K2V item: {cause}");
                self.context.report_missing(&job.source.name, Some(&item.partition), detail);
            }
            let writes = stream::iter(items).map(|item| write_item(job, client, item));
            writes.buffer_unordered(job.options().concurrency as usize).try_collect::<()>().await?;
        }
        Ok(())
    }
}

async fn write_item(job: &Job, client: &Client, item: StoredItem) -> Result<()> {
    let (token, values) = match read_item(job, client, &item).await {
        Ok(Some(existing)) => (existing.ct, Some(existing.v)),
        Ok(None) => (None, Some(BTreeSet::new())),
        Err(error) => (Some(error.corrupt_item().ok_or(error)?.token), None),
    };
    job.session.progress().done += 1;
    if values.as_ref() == Some(&item.values) {
        return Ok(());
    }
    let has_other_value = values.as_ref().is_none_or(|values| values.difference(&item.values).any(Option::is_some));
    if !job.options().overwrites() && has_other_value {
        let state = if values.is_some() { "" } else { "unreadable " };
        let subject = format!("{state}K2V item with the sort key {:?}", item.sort_key);
        job.conflict(Some(&item.partition), &subject);
        return Ok(());
    }
    let write = |v| Write { pk: item.partition.clone(), sk: item.sort_key.clone(), ct: token.clone(), v };
    let writes: Vec<Write> = item.values.into_iter().map(write).collect();
    job.write_items(client, &[writes]).await
}

async fn read_item(job: &Job, client: &Client, item: &StoredItem) -> Result<Option<Item>> {
    // A dry run does not create the bucket.
    if !job.destination.exists {
        return Ok(None);
    }
    let search =
        json!([{"partitionKey": item.partition, "start": item.sort_key, "singleItem": true, "tombstones": true}]);
    let call = Call::new("ReadBatch", Method::POST, &job.destination.name).query("search", "");
    let [mut page]: [Page; 1] = fetch(client, call.body(search.to_string())).await?;
    Ok(page.items.pop_front())
}
