//! The listening side of a connection, which passes requests to the node's service and sends the replies.
//!
//! *Credit* is a request's share of the connection's flow-control window.

use std::collections::BTreeSet;
use std::sync::Arc;

use tokio::sync::Semaphore;
use trellis_locks::{Mutex, MutexGuard};

use crate::backlog::{Backlog, NodeBacklog};
use crate::connection::{Connection, Receive};
use crate::frame::{Frame, Violation};
use crate::limits::{Credit, ServingPermit};
use crate::{Lane, Message, PeerId, Service};

/// The incoming requests of one connection.
pub(crate) struct Serving {
    pub(crate) connection: Arc<Connection>,
    peer: PeerId,
    service: Arc<dyn Service>,
    /// Limits the number of requests that are served concurrently.
    slots: Arc<Semaphore>,
    backlog: Arc<Backlog>,
    /// The requests that can still be cancelled. It is `None` on the control [lane](Lane), whose replies are too short
    /// to be worth cancelling.
    awaited: Option<Arc<AwaitedRequests>>,
}

/// The numbers of the requests in progress that their callers have not cancelled.
#[derive(Default)]
struct AwaitedRequests(Mutex<BTreeSet<u64>>);

impl AwaitedRequests {
    fn lock(&self) -> MutexGuard<'_, BTreeSet<u64>> {
        self.0.lock()
    }
}

impl Serving {
    pub(crate) fn new(
        connection: Arc<Connection>,
        peer: PeerId,
        service: Arc<dyn Service>,
        node_backlog: Arc<NodeBacklog>,
    ) -> Self {
        let slots = Arc::new(Semaphore::new(connection.lane.concurrency_max()));
        Self {
            awaited: (connection.lane == Lane::Bulk).then(Arc::default),
            backlog: Backlog::new(node_backlog, connection.lane),
            connection,
            peer,
            service,
            slots,
        }
    }

    /// Discards the requests that have not started, because the connection has closed. Running requests continue.
    pub(crate) fn close(&self) {
        self.slots.close();
    }

    /// Replaces the reply to a request with a failure. The request itself is served to completion.
    fn cancel(&self, number: u64) {
        if let Some(awaited) = &self.awaited {
            awaited.lock().remove(&number);
        }
        if self.connection.withdraw(number) {
            self.connection.send(Frame::Failed { number }, None);
        }
    }

    fn serve(&self, number: u64, message: Message, credit: Credit) {
        let slots = Arc::clone(&self.slots);
        let service = Arc::clone(&self.service);
        let peer = self.peer;
        let connection = Arc::clone(&self.connection);
        let awaited = self.awaited.clone();
        let backlog = Arc::clone(&self.backlog);
        if let Some(awaited) = &awaited {
            awaited.lock().insert(number);
        }
        let serving = async move {
            let Ok(slot) = slots.acquire_owned().await else {
                return;
            };
            let mut guard = ReplyGuard {
                connection,
                awaited,
                number,
                permit: Some(ServingPermit { _credit: credit, _slot: slot, _queued: None }),
            };
            let reply = service.serve(peer, message).await;
            guard.reply(reply, &backlog);
        };
        self.connection.env.spawner.spawn("serve", Box::pin(serving));
    }
}

impl Receive for Serving {
    fn receive(&self, frame: Frame) -> Result<(), Violation> {
        match frame {
            Frame::Request { number, message } => {
                let credit = self.connection.window.claim(&message).map_err(|_| Violation::WindowExceeded)?;
                self.serve(number, message, credit);
                Ok(())
            }
            Frame::Cancel { number } => {
                self.cancel(number);
                Ok(())
            }
            Frame::Reply { .. }
            | Frame::Fragment { .. }
            | Frame::TooLarge { .. }
            | Frame::Failed { .. }
            | Frame::Ping { .. }
            | Frame::Pong { .. }
            | Frame::Reverse { .. } => Err(Violation::WrongDirection),
        }
    }
}

/// Guarantees a response to a request. If dropped without a reply, it sends a failure, so that a panicking service does
/// not leave the caller waiting.
struct ReplyGuard {
    connection: Arc<Connection>,
    awaited: Option<Arc<AwaitedRequests>>,
    number: u64,
    permit: Option<ServingPermit>,
}

impl ReplyGuard {
    fn reply(&mut self, reply: Message, backlog: &Arc<Backlog>) {
        let number = self.number;
        let bytes = reply.size_bytes();
        let limit = self.connection.lane.message_max_bytes();
        let frame = if bytes > limit {
            tracing::error!(bytes, limit, "a reply exceeds the size limit of its lane");
            Frame::TooLarge { number, bytes: bytes as u64 }
        } else if !self.connection.lane.is_long(bytes) {
            Frame::Reply { number, message: reply }
        } else if let Some(queued) = backlog.add(bytes) {
            let _queued = Some(queued);
            self.permit = self.permit.take().map(|permit| ServingPermit { _queued, ..permit });
            Frame::Reply { number, message: reply }
        } else {
            Frame::Failed { number }
        };
        self.send(frame);
    }

    fn send(&mut self, frame: Frame) {
        if let Some(permit) = self.permit.take() {
            let number = self.number;
            let is_awaited = self.awaited.as_ref().is_none_or(|awaited| awaited.lock().remove(&number));
            let frame = if is_awaited { frame } else { Frame::Failed { number } };
            self.connection.send(frame, Some(permit));
        }
    }
}

impl Drop for ReplyGuard {
    fn drop(&mut self) {
        self.send(Frame::Failed { number: self.number });
    }
}
