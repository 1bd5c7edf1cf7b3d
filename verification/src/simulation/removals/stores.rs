//! The wrappers of a node's stores, which report every change to the [check](Removals).

use std::future::poll_fn;

use bytes::Bytes;
use trellis_env::Boxed;
use trellis_spec::quorum::NodeId;
use trellis_storage::{
    Batch, Block, BlockName, BlockNames, Blocks, BlocksError, Compaction, MemoryBlocks, MemoryRows, Position, Rows,
    RowsError, SpaceClass, StorageFault, Urgency, Verification, Versioned, WriteAdmission, fragment,
};

use super::blocks::Access;
use super::{Removals, is_mirrored};

pub(in crate::simulation) struct WatchedRows {
    pub(in crate::simulation) rows: MemoryRows,
    pub(in crate::simulation) node: NodeId,
    pub(in crate::simulation) removals: Removals,
}

pub(in crate::simulation) struct WatchedBlocks {
    pub(in crate::simulation) blocks: MemoryBlocks,
    pub(in crate::simulation) node: NodeId,
    pub(in crate::simulation) removals: Removals,
}

impl Rows for WatchedRows {
    fn apply_within(&self, batch: Batch, class: SpaceClass) -> Result<Position, RowsError> {
        let mirrored = batch.iter().filter(|(key, _)| is_mirrored(key));
        let writes = Vec::from_iter(mirrored.map(|(key, change)| (key.clone(), change.clone().into_value())));
        let position = self.rows.apply_within(batch, class)?;
        self.removals.check_batch(self.node, &writes);
        Ok(position)
    }

    fn get(&self, key: &[u8]) -> Result<Versioned<Option<Bytes>>, RowsError> {
        self.rows.get(key)
    }

    fn scan(&self, from: &[u8], to: &[u8], limit: usize) -> Result<Versioned<Vec<(Bytes, Bytes)>>, RowsError> {
        self.rows.scan(from, to, limit)
    }

    fn keys(&self, from: &[u8], to: &[u8], limit: usize) -> Result<Versioned<Vec<Bytes>>, RowsError> {
        self.rows.keys(from, to, limit)
    }

    fn ready(&self) -> Boxed<'_, Result<(), RowsError>> {
        self.rows.ready()
    }

    fn starts(&self) -> u64 {
        self.rows.starts()
    }

    fn durable_so_far(&self) -> Position {
        self.rows.durable_so_far()
    }

    fn write_admission(&self) -> WriteAdmission {
        self.rows.write_admission()
    }

    fn fault(&self) -> Option<StorageFault> {
        self.rows.fault()
    }

    fn verify(&self, pass: &mut Verification) -> Result<Option<u64>, RowsError> {
        self.rows.verify(pass)
    }

    fn is_compaction_due(&self) -> bool {
        self.rows.is_compaction_due()
    }

    fn compact<'a>(&'a self, pass: &'a mut Compaction) -> Boxed<'a, Result<Option<u64>, RowsError>> {
        self.rows.compact(pass)
    }

    fn format(&self) -> u32 {
        self.rows.format()
    }

    fn enter_format(&self, format: u32) -> Result<(), RowsError> {
        self.rows.enter_format(format)
    }

    fn run_blocking(&self, job: Box<dyn FnOnce() + Send>) -> Boxed<'_, ()> {
        self.rows.run_blocking(job)
    }

    fn durable(&self, position: Position) -> Boxed<'_, Result<(), RowsError>> {
        self.rows.durable(position)
    }
}

impl WatchedBlocks {
    /// Runs an operation on a file, and records the access that its result shows, if any.
    fn record<'a, T: 'a>(
        &'a self,
        file: BlockName,
        operation: Boxed<'a, T>,
        access: fn(&T) -> Option<Access>,
    ) -> Boxed<'a, T> {
        Box::pin(async move {
            let result = operation.await;
            if let Some(access) = access(&result) {
                self.removals.state.lock().blocks.record_access(self.node, file, access);
            }
            result
        })
    }

    /// Runs a write that can destroy a file. Other tasks run while it waits, so the file is compared around each poll.
    async fn watch<T>(&self, file: BlockName, mut write: Boxed<'_, T>) -> T {
        let is_intact = || self.removals.has_intact_file(self.node, file);
        poll_fn(|context| {
            let was_intact = is_intact();
            let poll = write.as_mut().poll(context);
            if was_intact && !is_intact() {
                self.removals.check_file(self.node, file);
            }
            poll
        })
        .await
    }
}

impl Blocks for WatchedBlocks {
    fn remove(&self, name: BlockName) -> Boxed<'_, Result<(), BlocksError>> {
        let removal = Box::pin(self.watch(name, self.blocks.remove(name)));
        self.record(name, removal, |result| result.is_ok().then_some(Access::Removed))
    }

    fn put(&self, block: Block) -> Boxed<'_, Result<(), BlocksError>> {
        // The store does not hash data that the node claims to have verified.
        let name = block.name();
        if !self.removals.has_intact_file(self.node, name) || fragment::is_intact(name, block.data()) {
            let put = self.blocks.put(block);
            return self.record(name, put, |result| result.is_ok().then_some(Access::Stored));
        }
        self.removals.record_damaged_file(name);
        Box::pin(self.watch(name, self.blocks.put(block)))
    }

    fn name(&self, data: Bytes, urgency: Urgency) -> Boxed<'_, Result<Block, BlocksError>> {
        self.blocks.name(data, urgency)
    }

    fn get(&self, name: BlockName) -> Boxed<'_, Result<Option<Bytes>, BlocksError>> {
        self.record(name, self.blocks.get(name), |result| {
            matches!(result, Ok(None) | Err(BlocksError::Damaged { .. })).then_some(Access::NotFound)
        })
    }

    fn has(&self, name: BlockName) -> Boxed<'_, Result<bool, BlocksError>> {
        self.blocks.has(name)
    }

    fn size(&self, name: BlockName) -> Boxed<'_, Result<Option<u64>, BlocksError>> {
        self.record(name, self.blocks.size(name), |result| matches!(result, Ok(None)).then_some(Access::NotFound))
    }

    fn list(&self, after: Option<BlockName>, limit: usize) -> Boxed<'_, Result<BlockNames, BlocksError>> {
        self.blocks.list(after, limit)
    }

    fn check_open(&self) -> Result<(), BlocksError> {
        self.blocks.check_open()
    }

    fn accepts_blocks(&self) -> Boxed<'_, bool> {
        self.blocks.accepts_blocks()
    }

    fn is_disk_offline(&self) -> bool {
        self.blocks.is_disk_offline()
    }
}
