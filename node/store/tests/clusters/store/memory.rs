//! How far an upload reads ahead of the blocks that have been stored.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use trellis_cluster::Limits;
use trellis_env::simulation::Simulation;
use trellis_link::simulated::{Faults, SimulatedNetwork};
use trellis_locks::Mutex;
use trellis_s3api::body::Body;
use trellis_s3api::bucket::BucketName;
use trellis_s3api::store::{ObjectStore, PutObject};
use trellis_spec::layout::initial;
use trellis_storage::{MemoryBlockDisk, MemoryDisk};

use super::start;
use crate::fixtures::{key, member, origin};

const BLOCK_BYTES: usize = 1 << 18;
const BLOCKS: u8 = 6;

/// The number of blocks that an upload reads before the first is on disk, if the node has memory for `memory_blocks`.
fn blocks_read_ahead(memory_blocks: usize) -> usize {
    Simulation::run(1, |simulation| async move {
        let limits = Limits {
            block_bytes: BLOCK_BYTES,
            blocks_in_flight_bytes: memory_blocks * BLOCK_BYTES,
            ..Limits::default()
        };
        let network = SimulatedNetwork::new(&simulation, Faults::none());
        let layout = initial(vec![member(1)], 1, 16).unwrap();
        let disks = (&MemoryDisk::new(), &MemoryBlockDisk::new());
        let store = start(&network, &simulation.node("one"), &limits, &layout, &member(1), disks);
        let origin = origin();
        let name = BucketName::parse("large").unwrap();
        let bucket = store.create_bucket(&origin, &name, None).await.unwrap();

        let times = Arc::new(Mutex::new(Vec::new()));
        let read_times = times.clone();
        let blocks = stream::iter(0..BLOCKS).map(move |number| {
            read_times.lock().push(simulation.now());
            Ok(Bytes::from(vec![number; BLOCK_BYTES]))
        });
        let size = u64::from(BLOCKS) * BLOCK_BYTES as u64;
        let key = key("large");
        let body = Body::from_stream(Box::pin(blocks), size);
        let request = store.put_object(&origin, &bucket, &key, PutObject::default(), body);
        assert_eq!(request.await.unwrap().info.size, size);

        let times = times.lock();
        times.iter().filter(|time| **time == times[0]).count()
    })
}

#[test]
fn upload_stops_reading_while_block_memory_is_exhausted() {
    assert_eq!([1, 2, 64].map(blocks_read_ahead), [1, 2, usize::from(BLOCKS)]);
}
