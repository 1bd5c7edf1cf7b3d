//! The conformance suite for stores, against the store in memory.

use trellis_s3api::bucket::AccessKey;
use trellis_s3api_testing::conformance::{run_all, run_versioning};
use trellis_s3api_testing::memory::MemoryStore;

#[tokio::test]
async fn memory_implements_versioning_and_object_lock() {
    let store = MemoryStore::new().with_key("key", "secret");
    assert_eq!(run_versioning(&store, &AccessKey("key".to_owned())).await, []);
}

#[tokio::test]
async fn memory_store_passes_the_conformance_suite() {
    let store = MemoryStore::new().with_key("key", "secret");
    assert_eq!(run_all(&store, &AccessKey("key".to_owned())).await, []);
}
