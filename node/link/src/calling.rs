//! The dialing side of a connection, which sends requests and matches replies to the pending calls.
//!
//! *Credit* is a request's share of the connection's flow-control window.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::connection::{Connection, Receive};
use crate::frame::{Frame, Violation};
use crate::limits::Credit;
use crate::sync::{Mutex, MutexGuard, oneshot};
use crate::{LinkError, Message};

/// The outgoing calls of one connection.
pub(crate) struct Calling {
    pub(crate) connection: Connection,
    /// The link version of the connection.
    pub(crate) version: u16,
    calls: Mutex<Calls>,
}

enum Calls {
    Open { next_number: u64, waiting: BTreeMap<u64, Call> },
    Closed,
}

/// A call that awaits its reply. Once its request has been sent, it keeps its credit even if the caller abandons it,
/// because the peer is still serving it.
struct Call {
    reply: oneshot::Sender<Result<Message, LinkError>>,
    _credit: Credit,
}

/// Abandons a call if the caller drops it before the reply.
struct AbandonGuard<'a> {
    calling: &'a Calling,
    number: Option<u64>,
}

impl Drop for AbandonGuard<'_> {
    fn drop(&mut self) {
        if let Some(number) = self.number
            && self.calling.connection.abandon(number)
            && let Calls::Open { waiting, .. } = &mut *self.calling.lock()
        {
            waiting.remove(&number);
        }
    }
}

impl Calling {
    pub(crate) fn new(connection: Connection, version: u16) -> Self {
        Self { connection, version, calls: Mutex::new(Calls::Open { next_number: 0, waiting: BTreeMap::new() }) }
    }

    /// Waits for credit in the connection's window, sends the message and waits for the reply.
    pub(crate) async fn call(self: Arc<Self>, message: Message) -> Result<Message, LinkError> {
        let credit = self.connection.window.enter(&message).await.ok_or(LinkError::NotConnected)?;
        let (reply, receiver) = oneshot::channel();
        let number = self.register(Call { reply, _credit: credit }).ok_or(LinkError::NotConnected)?;
        self.connection.send(Frame::Request { number, message }, None);
        let mut guard = AbandonGuard { calling: &self, number: Some(number) };
        let reply = receiver.await;
        guard.number.take();
        reply.unwrap_or(Err(LinkError::Lost))
    }

    /// Fails all pending and future calls, because the connection has closed.
    pub(crate) fn close(&self) {
        let calls = std::mem::replace(&mut *self.lock(), Calls::Closed);
        drop(calls);
    }

    fn register(&self, call: Call) -> Option<u64> {
        match &mut *self.lock() {
            Calls::Open { next_number, waiting } => {
                let number = *next_number;
                *next_number += 1;
                waiting.insert(number, call);
                Some(number)
            }
            Calls::Closed => None,
        }
    }

    fn reply(&self, number: u64, reply: Result<Message, LinkError>) -> Result<(), Violation> {
        let call = match &mut *self.lock() {
            Calls::Open { waiting, .. } => waiting.remove(&number).ok_or(Violation::UnknownNumber)?,
            Calls::Closed => return Ok(()),
        };
        // The receiver is gone if the caller abandoned the call.
        let _ = call.reply.send(reply);
        Ok(())
    }

    fn lock(&self) -> MutexGuard<'_, Calls> {
        self.calls.lock()
    }
}

impl Receive for Calling {
    fn receive(&self, frame: Frame) -> Result<(), Violation> {
        match frame {
            Frame::Reply { number, message } => self.reply(number, Ok(message)),
            Frame::TooLarge { number, bytes } => {
                let limit = self.connection.lane.message_max_bytes();
                let bytes = usize::try_from(bytes).unwrap_or(usize::MAX);
                self.reply(number, Err(LinkError::TooLarge { bytes, limit }))
            }
            Frame::Failed { number } => self.reply(number, Err(LinkError::Lost)),
            Frame::Request { .. } | Frame::Ping { .. } | Frame::Pong { .. } | Frame::Reverse { .. } => {
                Err(Violation::WrongDirection)
            }
            Frame::Fragment { .. } | Frame::Cancel { .. } => Err(Violation::WrongDirection),
        }
    }
}
