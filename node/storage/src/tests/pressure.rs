//! Tests of backpressure when batches arrive faster than the disk can write them.

use super::subjects::{open_engine, small_config};
use super::{block_on, put};
use crate::RowsError;
use crate::engine::Engine;
use crate::memory::SimDisk;

/// The result of `ready`, or `None` if it would wait.
fn ready(engine: &Engine) -> Option<Result<(), RowsError>> {
    block_on(async {
        tokio::select! {
            biased;
            ready = engine.ready() => Some(ready),
            () = std::future::ready(()) => None,
        }
    })
}

#[test]
fn ready_waits_asynchronously_at_memory_limit() {
    let (engine, _) = open_engine(&SimDisk::new(), small_config()).unwrap();
    let mut applied = 0;
    while ready(&engine).is_some() {
        engine.apply(vec![put(format!("key{applied}"), vec![1; 1 << 20])]).unwrap();
        applied += 1;
    }
    assert_eq!(applied, 32, "each batch is slightly larger than 1 MiB");
    // A caller that does not await `ready` is accepted up to the hard limit.
    engine.apply(vec![put("one more", "")]).unwrap();
    let result = std::thread::scope(|scope| {
        let waiter = scope.spawn(|| block_on(engine.ready()));
        engine.write_step();
        engine.index_step();
        waiter.join().unwrap()
    });
    assert!(result.is_ok() && ready(&engine).is_some());
    engine.abandon();
    assert!(matches!(ready(&engine), Some(Err(RowsError::Closed(_)))));
}

#[test]
fn memory_waiter_gets_error_when_store_closes() {
    let (engine, _) = open_engine(&SimDisk::new(), small_config()).unwrap();
    while ready(&engine).is_some() {
        engine.apply(vec![put("key", vec![1; 1 << 20])]).unwrap();
    }
    std::thread::scope(|scope| {
        let waiter = scope.spawn(|| block_on(engine.ready()));
        engine.fail("injected failure");
        assert!(matches!(waiter.join().unwrap(), Err(RowsError::Closed(_))));
    });
}
