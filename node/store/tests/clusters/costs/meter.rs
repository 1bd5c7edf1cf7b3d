//! Charges messages and reads to the worker or request that causes them, on whichever node they happen.
//!
//! Each task has an *account*. The tasks that it spawns inherit the account, and its requests carry it to their peers.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use trellis_env::tags::table::BLOCK_REFERENCES;
use trellis_env::{Boxed, Spawn};
use trellis_link::{Lane, LinkError, Message, Network, PeerId, Progress, Service, Traffic};
use trellis_locks::Mutex;
use trellis_storage::{Batch, Compaction, Position, Rows, RowsError, SpaceClass, Verification, Versioned};
use trellis_storage::{Block, BlockName, BlockNames, Blocks, BlocksError, Urgency};

/// The account of the tasks that belong to no worker or request, such as the exchange of status messages.
pub(super) const OTHER: &str = "other tasks";

tokio::task_local! {
    static ACCOUNT: String;
}

fn account() -> String {
    ACCOUNT.try_with(String::clone).unwrap_or_else(|_| OTHER.to_owned())
}

pub(super) fn charged_to<F: Future>(account: String, work: F) -> impl Future<Output = F::Output> {
    ACCOUNT.scope(account, work)
}

#[derive(Clone, Copy, Default)]
pub(super) struct Cost {
    pub messages: usize,
    pub bytes: usize,
    /// The rows that were read, whether or not they were cached.
    pub rows: usize,
    /// The block files and block references that were looked up.
    pub blocks: usize,
}

pub(super) type Costs = BTreeMap<String, Cost>;

#[derive(Clone, Default)]
pub(super) struct Meter(Arc<Mutex<Costs>>);

/// A part of a node whose use is charged.
pub(super) struct Metered<T> {
    meter: Meter,
    inner: T,
}

impl Meter {
    pub(super) fn wrap<T>(&self, inner: T) -> Arc<Metered<T>> {
        let meter = self.clone();
        Arc::new(Metered { meter, inner })
    }

    /// The costs since the previous call.
    pub(super) fn take(&self) -> Costs {
        std::mem::take(&mut self.0.lock())
    }

    /// Charges reads from the table of this key.
    fn charge_rows(&self, key: &[u8], count: usize) {
        if key.starts_with(&[BLOCK_REFERENCES]) {
            self.charge_blocks(count)
        } else {
            self.0.lock().entry(account()).or_default().rows += count;
        }
    }

    fn charge_blocks(&self, count: usize) {
        self.0.lock().entry(account()).or_default().blocks += count;
    }

    fn charge_message(&self, message: &Message) {
        let mut costs = self.0.lock();
        let cost = costs.entry(account()).or_default();
        cost.messages += 1;
        cost.bytes += message.head.len() + message.body.len();
    }
}

impl Spawn for Metered<Arc<dyn Spawn>> {
    fn spawn(&self, name: &'static str, task: Boxed<'static, ()>) {
        self.inner.spawn(name, Box::pin(charged_to(account(), task)));
    }
}

impl Network for Metered<Arc<dyn Network>> {
    fn call(&self, to: PeerId, lane: Lane, mut message: Message) -> Boxed<'static, Result<Message, LinkError>> {
        message.head = [account().as_bytes(), b"\n", &message.head].concat().into();
        self.inner.call(to, lane, message)
    }

    fn progress(&self, peer: PeerId, lane: Lane) -> Progress {
        self.inner.progress(peer, lane)
    }

    fn traffic(&self, peer: PeerId) -> Traffic {
        self.inner.traffic(peer)
    }

    fn round_trip(&self, to: PeerId) -> Option<Duration> {
        self.inner.round_trip(to)
    }

    fn version(&self, peer: PeerId) -> Option<u16> {
        self.inner.version(peer)
    }
}

impl<S: Service> Service for Metered<Arc<S>> {
    fn serve(&self, from: PeerId, mut message: Message) -> Boxed<'static, Message> {
        let length = message.head.iter().position(|byte| *byte == b'\n').unwrap();
        let account = String::from_utf8(message.head.split_to(length + 1)[..length].to_vec()).unwrap();
        let meter = self.meter.clone();
        let service = self.inner.clone();
        Box::pin(charged_to(account, async move {
            meter.charge_message(&message);
            let reply = service.serve(from, message).await;
            meter.charge_message(&reply);
            reply
        }))
    }
}

impl<R: Rows> Rows for Metered<R> {
    fn get(&self, key: &[u8]) -> Result<Versioned<Option<Bytes>>, RowsError> {
        self.meter.charge_rows(key, 1);
        self.inner.get(key)
    }

    fn scan(&self, from: &[u8], to: &[u8], limit: usize) -> Result<Versioned<Vec<(Bytes, Bytes)>>, RowsError> {
        let page = self.inner.scan(from, to, limit)?;
        self.meter.charge_rows(from, page.value.len().max(1));
        Ok(page)
    }

    fn ready(&self) -> Boxed<'_, Result<(), RowsError>> {
        self.inner.ready()
    }

    fn apply_within(&self, batch: Batch, class: SpaceClass) -> Result<Position, RowsError> {
        self.inner.apply_within(batch, class)
    }

    fn starts(&self) -> u64 {
        self.inner.starts()
    }

    fn durable_so_far(&self) -> Position {
        self.inner.durable_so_far()
    }

    fn verify(&self, pass: &mut Verification) -> Result<Option<u64>, RowsError> {
        self.meter.charge_rows(&[], 1);
        self.inner.verify(pass)
    }

    fn is_compaction_due(&self) -> bool {
        self.inner.is_compaction_due()
    }

    fn compact<'a>(&'a self, pass: &'a mut Compaction) -> Boxed<'a, Result<Option<u64>, RowsError>> {
        self.meter.charge_rows(&[], 1);
        self.inner.compact(pass)
    }

    fn run_blocking(&self, job: Box<dyn FnOnce() + Send>) -> Boxed<'_, ()> {
        self.inner.run_blocking(job)
    }

    fn durable(&self, position: Position) -> Boxed<'_, Result<(), RowsError>> {
        self.inner.durable(position)
    }
}

impl<B: Blocks> Blocks for Metered<B> {
    fn name(&self, data: Bytes, urgency: Urgency) -> Boxed<'_, Result<Block, BlocksError>> {
        self.inner.name(data, urgency)
    }

    fn put(&self, block: Block) -> Boxed<'_, Result<(), BlocksError>> {
        self.inner.put(block)
    }

    fn get(&self, name: BlockName) -> Boxed<'_, Result<Option<Bytes>, BlocksError>> {
        self.meter.charge_blocks(1);
        self.inner.get(name)
    }

    fn has(&self, name: BlockName) -> Boxed<'_, Result<bool, BlocksError>> {
        self.meter.charge_blocks(1);
        self.inner.has(name)
    }

    fn size(&self, name: BlockName) -> Boxed<'_, Result<Option<u64>, BlocksError>> {
        self.meter.charge_blocks(1);
        self.inner.size(name)
    }

    fn accepts_blocks(&self) -> Boxed<'_, bool> {
        self.inner.accepts_blocks()
    }

    fn remove(&self, name: BlockName) -> Boxed<'_, Result<(), BlocksError>> {
        self.inner.remove(name)
    }

    fn list(&self, after: Option<BlockName>, limit: usize) -> Boxed<'_, Result<BlockNames, BlocksError>> {
        Box::pin(async move {
            let page = self.inner.list(after, limit).await?;
            self.meter.charge_blocks(page.found.len().max(1));
            Ok(page)
        })
    }
}
