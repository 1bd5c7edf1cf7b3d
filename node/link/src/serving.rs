//! The listening side of a connection, which passes requests to the node's service and sends the replies.

use std::sync::Arc;

use tokio::sync::Semaphore;

use crate::connection::{Connection, Receive};
use crate::frame::{Frame, Violation};
use crate::limits::{Credit, ServingPermit};
use crate::{Message, PeerId, Service};

/// The incoming requests of one connection.
pub(crate) struct Serving {
    pub(crate) connection: Arc<Connection>,
    peer: PeerId,
    /// The link version of the connection.
    version: u16,
    service: Arc<dyn Service>,
    slots: Arc<Semaphore>,
}

impl Serving {
    pub(crate) fn new(connection: Arc<Connection>, peer: PeerId, version: u16, service: Arc<dyn Service>) -> Self {
        let slots = Arc::new(Semaphore::new(connection.lane.concurrency_max()));
        Self {
            connection,
            peer,
            version,
            service,
            slots,
        }
    }

    /// Discards the requests that have not started, because the connection has closed. Running requests continue.
    pub(crate) fn close(&self) {
        self.slots.close();
    }

    fn serve(&self, number: u64, message: Message, credit: Credit) {
        let (slots, service, peer) = (Arc::clone(&self.slots), Arc::clone(&self.service), self.peer);
        let (connection, version) = (Arc::clone(&self.connection), self.version);
        let serving = async move {
            let Ok(slot) = slots.acquire_owned().await else {
                return;
            };
            let mut guard = ReplyGuard {
                connection,
                number,
                permit: Some(ServingPermit {
                    _credit: credit,
                    _slot: slot,
                }),
            };
            let reply = service.serve_versioned(peer, version, message).await;
            guard.reply(reply);
        };
        self.connection.env.spawner.spawn("serve", Box::pin(serving));
    }
}

impl Receive for Serving {
    fn receive(&self, frame: Frame) -> Result<(), Violation> {
        match frame {
            Frame::Request { number, message } => {
                let credit = self
                    .connection
                    .window
                    .claim(&message)
                    .map_err(|_| Violation::WindowExceeded)?;
                self.serve(number, message, credit);
                Ok(())
            }
            Frame::Reply { .. }
            | Frame::TooLarge { .. }
            | Frame::Failed { .. }
            | Frame::Ping { .. }
            | Frame::Pong { .. } => Err(Violation::WrongDirection),
        }
    }
}

/// Guarantees a response to a request. If dropped without a reply, it sends a failure, so that a panicking service does
/// not leave the caller waiting.
struct ReplyGuard {
    connection: Arc<Connection>,
    number: u64,
    permit: Option<ServingPermit>,
}

impl ReplyGuard {
    fn reply(&mut self, reply: Message) {
        let (number, bytes) = (self.number, reply.size_bytes());
        let limit = self.connection.lane.message_max_bytes();
        self.send(if bytes > limit {
            tracing::error!(bytes, limit, "a reply exceeds the size limit of its lane");
            Frame::TooLarge {
                number,
                bytes: bytes as u64,
            }
        } else {
            Frame::Reply { number, message: reply }
        });
    }

    fn send(&mut self, frame: Frame) {
        if let Some(permit) = self.permit.take() {
            self.connection.send(frame, Some(permit));
        }
    }
}

impl Drop for ReplyGuard {
    fn drop(&mut self) {
        self.send(Frame::Failed { number: self.number });
    }
}
