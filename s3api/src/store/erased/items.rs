//! A store of K2V items behind a trait object.

use std::time::Duration;

use async_trait::async_trait;

use crate::bucket::BucketInfo;
use crate::error::StoreError;
use crate::store::items::{
    ChangesPage, Item, ItemKey, ItemStore, ItemWrite, KeyRange, PartitionCounts, PolledItem, RangePage,
};

macro_rules! erase {
    ($(fn $name:ident($($argument:ident: $type:ty),*) -> $output:ty;)*) => {
        /// The methods of [`ItemStore`], with boxed futures.
        #[async_trait]
        pub(crate) trait DynItemStore: Send + Sync {
            $(async fn $name(&self, $($argument: $type),*) -> $output;)*
        }

        #[async_trait]
        impl<S: ItemStore> DynItemStore for S {
            $(async fn $name(&self, $($argument: $type),*) -> $output {
                ItemStore::$name(self, $($argument),*).await
            })*
        }
    };
}

erase! {
    fn write_items(bucket: &BucketInfo, writes: Vec<ItemWrite>) -> Result<(), StoreError>;
    fn read_item(bucket: &BucketInfo, key: &ItemKey) -> Result<Option<Item>, StoreError>;
    fn read_items(
        bucket: &BucketInfo, partition: &str, range: &KeyRange, limit: usize
    ) -> Result<RangePage<Item>, StoreError>;
    fn read_live_items(
        bucket: &BucketInfo, partition: &str, range: &KeyRange, limit: usize
    ) -> Result<RangePage<Item>, StoreError>;
    fn read_index(
        bucket: &BucketInfo, range: &KeyRange, limit: usize
    ) -> Result<RangePage<PartitionCounts>, StoreError>;
    fn poll_item(bucket: &BucketInfo, key: &ItemKey, token: &str, timeout: Duration) -> Result<PolledItem, StoreError>;
    fn poll_range_in_pages(
        bucket: &BucketInfo, partition: &str, range: &KeyRange, marker: Option<&str>, timeout: Duration
    ) -> Result<Option<ChangesPage>, StoreError>;
}
