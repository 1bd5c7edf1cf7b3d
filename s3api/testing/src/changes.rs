//! The complete result of a K2V range poll, which a store returns in pages.

use trellis_s3api::error::StoreError;
use trellis_s3api::store::items::{ChangesPage, Item, PageEnd};

/// The result of polling a range.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RangeChanges {
    /// The items of all pages.
    pub items: Vec<(String, Item)>,
    /// The marker for the next poll.
    pub marker: String,
}

/// Waits for a poll, and reads all pages of its result. Returns `None` if the timeout expires.
pub async fn all_changes(
    poll: impl Future<Output = Result<Option<ChangesPage>, StoreError>>,
) -> Result<Option<RangeChanges>, StoreError> {
    let Some(mut page) = poll.await? else { return Ok(None) };
    let mut items = Vec::new();
    loop {
        items.append(&mut page.items);
        page = match page.end {
            PageEnd::Next(next) => next.read().await?,
            PageEnd::Marker(marker) => return Ok(Some(RangeChanges { items, marker })),
        };
    }
}
