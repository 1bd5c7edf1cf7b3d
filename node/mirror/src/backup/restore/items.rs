//! Restores K2V items. A write has the target's causality token, so it replaces exactly the values that were read.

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
        let total: u64 = ranges
            .iter()
            .copied()
            .flatten()
            .map(|segment| segment.label.objects)
            .sum();
        let Some(client) = client else {
            if total > 0 {
                let profile = &job.destination.client.profile.name;
                job.lose(
                    Loss::K2v,
                    None,
                    format!("the bucket has items, but the profile {profile} has no k2v_endpoint_url"),
                );
            }
            return Ok(());
        };
        job.session.start_phase(&job.source.name, Phase::Items, total);
        for range in ranges {
            let writes = stream::iter(self.read::<StoredItem>(range).await?).map(|item| write_item(job, client, item));
            writes
                .buffer_unordered(job.options().concurrency as usize)
                .try_collect::<()>()
                .await?;
        }
        Ok(())
    }
}

async fn write_item(job: &Job, client: &Client, item: StoredItem) -> Result<()> {
    let existing = read_item(job, client, &item).await?;
    let (token, values) = existing.map(|existing| (existing.ct, existing.v)).unwrap_or_default();
    job.session.progress().done += 1;
    if values == item.values {
        return Ok(());
    }
    if !job.options().overwrites() && values.difference(&item.values).any(Option::is_some) {
        job.conflict(
            Some(&item.partition),
            &format!("K2V item with the sort key {:?}", item.sort_key),
        );
        return Ok(());
    }
    let write = |v| Write {
        pk: item.partition.clone(),
        sk: item.sort_key.clone(),
        ct: token.clone(),
        v,
    };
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
