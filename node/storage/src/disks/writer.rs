//! The threads that store new blocks on one disk. Disks share none, so one that hangs does not delay the others.
//!
//! A pool compresses each block, and compares it with any existing file. On ext4 and XFS, one thread then takes all
//! waiting blocks, without a timer, and stores them as a [group](BlockDir::commit_group). It asks for the commit of their
//! references only when the files are written, so that one flush covers both. On other file systems, the pool stores
//! each block by itself.

use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread::{Builder, JoinHandle};

use tokio::runtime::Runtime;
use tokio::sync::{Semaphore, oneshot};

use super::pool::{Pool, Unfinished};
use crate::blocks::directory::{BlockDir, NewBlock};
use crate::blocks::{Block, BlocksError};
use crate::rows::Commit;

/// The maximum number of blocks that are written at once, as a group or by the threads of the pool. It exceeds the
/// number of cores because they mostly wait for the disk.
pub(super) const WRITES_MAX: usize = 24;

/// Stores the new blocks of one disk. Dropping it waits for all its threads.
pub(super) struct DiskWriter {
    pool: Pool,
    /// Limits the memory of compressed blocks to the current group and the next one.
    slots: Semaphore,
    queue: Option<Sender<(NewBlock, Request)>>,
    thread: Option<JoinHandle<()>>,
}

/// The request that waits for a queued block.
struct Request {
    dir: Arc<BlockDir>,
    reference: Option<Commit>,
    reply: oneshot::Sender<Result<(), BlocksError>>,
}

impl DiskWriter {
    pub(super) fn new() -> io::Result<Self> {
        let (queue, waiting) = channel();
        let pool = Pool::new("blocks-write", WRITES_MAX)?;
        let thread = Builder::new().name("blocks-commit".to_owned()).spawn(move || write_groups(&waiting))?;
        Ok(Self { pool, slots: Semaphore::new(2 * WRITES_MAX), queue: Some(queue), thread: Some(thread) })
    }

    /// The pool, for other work that waits for this disk.
    pub(super) fn pool(&self) -> &Pool {
        &self.pool
    }

    /// Stores a verified block in `dir`, which is on this disk. It gets its name only when `reference` is durable.
    pub(super) async fn put(
        &self,
        dir: Arc<BlockDir>,
        block: Block,
        reference: Option<&Commit>,
    ) -> Result<(), BlocksError> {
        if !dir.shares_flushes() {
            await_reference(reference).await?;
            return self.pool.run(move || dir.put(&block)).await?;
        }
        let slot = self.slots.acquire().await.map_err(|_| Unfinished)?;
        let queue = self.queue.clone().ok_or(Unfinished)?;
        let (reply, result) = oneshot::channel();
        let request = Request { dir, reference: reference.cloned(), reply };
        let enqueue = move || {
            match request.dir.prepare_put(&block) {
                // If the thread has stopped, this drops the request, which fails it.
                Ok(Some(new_block)) => drop(queue.send((new_block, request))),
                done => drop(request.reply.send(done.map(drop))),
            };
        };
        self.pool.run(enqueue).await?;
        result.await.map_err(|_| Unfinished)??;
        drop(slot);
        // A block that was already stored has not been in a group.
        await_reference(reference).await
    }
}

impl Drop for DiskWriter {
    fn drop(&mut self) {
        self.queue = None;
        // The thread catches the panics of its groups.
        let _ = self.thread.take().map(JoinHandle::join);
    }
}

async fn await_reference(reference: Option<&Commit>) -> Result<(), BlocksError> {
    let Some(reference) = reference else { return Ok(()) };
    Ok(reference.durable().await?)
}

fn write_groups(waiting: &Receiver<(NewBlock, Request)>) {
    let runtime = tokio::runtime::Builder::new_current_thread().build();
    let runtime = runtime.expect("a runtime without drivers acquires no resources");
    while let Ok(first) = waiting.recv() {
        // A panic drops the requests, which fails them.
        let _ = catch_unwind(AssertUnwindSafe(|| write_group(&runtime, first, waiting)));
    }
}

fn write_group(runtime: &Runtime, (block, request): (NewBlock, Request), waiting: &Receiver<(NewBlock, Request)>) {
    let dir = request.dir.clone();
    let mut blocks = vec![block];
    let mut requests = vec![request];
    let mut files = Vec::new();
    // Blocks that arrive while the files are written still join the group. Otherwise, clients would form two groups that
    // take turns, with twice the flushes.
    loop {
        for (block, request) in waiting.try_iter().take(WRITES_MAX - requests.len()) {
            assert!(Arc::ptr_eq(&request.dir, &dir), "a disk is not opened again while a request refers to it");
            blocks.push(block);
            requests.push(request);
        }
        if blocks.is_empty() {
            break;
        }
        files.extend(dir.write_files(std::mem::take(&mut blocks)));
    }
    let results = dir.commit_group(files, |index| runtime.block_on(requests[index].await_reference()));
    for (request, result) in requests.into_iter().zip(results) {
        // The caller may have been cancelled.
        let _ = request.reply.send(result);
    }
}

impl Request {
    /// Waits for the reference, unless the caller has been cancelled. That caller no longer holds the block's lock, and
    /// a stalled commit log must not keep the node from stopping.
    async fn await_reference(&mut self) -> Result<(), BlocksError> {
        tokio::select! {
            biased;
            () = self.reply.closed() => Err(Unfinished.into()),
            durable = await_reference(self.reference.as_ref()) => durable,
        }
    }
}
