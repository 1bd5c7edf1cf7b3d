//! Synchronisation and log compaction.
//!
//! One invariant makes both safe: **every operation that was sent is in the log, or in a checkpoint that the checkpoint
//! item names.** Compaction publishes a checkpoint before it deletes entries, and a reader reads the log before the
//! checkpoint item. A reader that misses a deleted entry therefore finds its operation in a checkpoint, however long it
//! was offline.
//!
//! The log and the checkpoint item are K2V items (`docs/use/k2v.md`); [`crate::server`] describes their layout.

use std::collections::BTreeSet;

use crate::Result;
use crate::crypto::Id;
use crate::device::{Device, State, Task};
use crate::server::{Item, Server};

/// Sends the outbox in order, and returns the number of operations. A task stays queued until the server acknowledges
/// it.
pub(crate) async fn push(device: &Device, server: &Server) -> Result<usize> {
    let mut operations = 0;
    while let Some((position, task)) = device.next_task()? {
        match task {
            // The attachment is missing if it was removed before it was sent.
            Task::Upload(id) => {
                if let Some(bytes) = device.attachment(id)? {
                    server.put_object(id, bytes).await?;
                }
            }
            Task::Append(id, operation) => {
                server.append(id, &operation).await?;
                operations += 1;
            }
            Task::Delete(id) => server.delete_object(id).await?,
        }
        device.finish_task(position)?;
    }
    Ok(operations)
}

/// The data that a device has merged from the server.
pub(crate) struct PullResult {
    /// The titles of the notes that changed.
    pub(crate) titles: BTreeSet<String>,
    pub(crate) log: Vec<Item>,
    checkpoints: Item,
}

/// Merges log entries that were just read, and then the current checkpoints.
pub(crate) async fn pull(device: &Device, server: &Server, log: Vec<Item>) -> Result<PullResult> {
    let mut state = device.state()?;
    let before = state.notes.clone();
    for entry in &log {
        // An entry has several values if its sender retried.
        for operation in server.values(entry)? {
            state.notes.merge(operation);
        }
    }
    let checkpoints = merge_checkpoints(&mut state, server).await?;
    device.save(&state, &[])?;
    Ok(PullResult { titles: state.notes.differences(&before), log, checkpoints })
}

/// Merges every checkpoint that the checkpoint item names, and returns the item.
async fn merge_checkpoints(state: &mut State, server: &Server) -> Result<Item> {
    let mut missing = None;
    'read: loop {
        let item = server.checkpoints().await?;
        let ids: Vec<Id> = server.values(&item)?;
        if let Some(id) = missing.filter(|id| ids.contains(id)) {
            return Err(format!("checkpoint {id} is missing; run `notebook compact` on an up-to-date device").into());
        }
        for id in ids.iter().filter(|id| !state.checkpoints.contains(id)) {
            let Some(bytes) = server.get_object(*id).await? else {
                // Another device has replaced this checkpoint since the item was read.
                missing = Some(*id);
                continue 'read;
            };
            state.notes.merge(postcard::from_bytes(&bytes)?);
        }
        state.checkpoints = ids;
        return Ok(item);
    }
}

/// Replaces the entries and checkpoints that were just pulled with one checkpoint. It needs no lock, and can be
/// interrupted at any point.
///
/// The causality tokens ensure that compaction replaces only the values that this device has merged. A concurrent
/// operation stays in the log. A concurrent checkpoint stays in the checkpoint item as a second value, until the next
/// compaction replaces both.
pub(crate) async fn compact(device: &Device, server: &Server, pulled: &PullResult) -> Result<()> {
    let mut state = device.state()?;
    let token = Some(pulled.checkpoints.token.as_str());
    state.checkpoints = vec![server.publish_checkpoint(&state.notes, token).await?];
    device.save(&state, &[])?;
    server.delete_entries(&pulled.log).await?;
    for replaced in server.values(&pulled.checkpoints)? {
        server.delete_object(replaced).await?;
    }
    Ok(())
}
