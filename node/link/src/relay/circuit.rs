//! The relay's side of a [circuit](super): it pairs the two legs, and copies bytes between them.
//!
//! A relay reads from one leg only as fast as the other accepts data, so TCP's flow control reaches from end to end,
//! and a circuit needs two fixed buffers.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use tokio::io::{AsyncWriteExt, copy_bidirectional_with_sizes};
use tokio::sync::{Semaphore, oneshot};
use trellis_locks::Mutex;

use super::{Leg, READY, Request};
use crate::calling::Calling;
use crate::handshake::{Session, Stream};
use crate::listening::Origin;
use crate::mesh::Shared;
use crate::{Lane, PeerId, joining, socket};

/// The maximum number of circuits through one relay. Two nodes need four: one for each lane and direction.
pub(crate) const CIRCUITS_MAX: u32 = 1_024;
/// The buffer of each direction of a circuit.
const BUFFER_BYTES: usize = 16 << 10;
/// The maximum size of an encoded [`Leg`].
const LEG_MAX_BYTES: usize = 64;

/// The circuits through this node.
pub(crate) struct Circuits {
    pub slots: Semaphore,
    next_number: AtomicU64,
    /// The circuits that wait for their second leg, by the peer that must open it and their number.
    waiting: Mutex<BTreeMap<(PeerId, u64), oneshot::Sender<Session>>>,
}

/// The reason why a relay has rejected a circuit.
#[derive(Debug, thiserror::Error)]
#[error("this node already relays {CIRCUITS_MAX} connections; add another node that all sites can reach")]
pub(crate) struct TooManyCircuits;

impl Default for Circuits {
    fn default() -> Self {
        Self { slots: Semaphore::new(CIRCUITS_MAX as usize), next_number: AtomicU64::new(0), waiting: Mutex::default() }
    }
}

/// The control connection to `to`, if this node can relay from `from` to it. Both must be peers of this node, and `to`
/// must have dialed it.
pub(super) fn target(shared: &Shared, from: PeerId, to: PeerId) -> Option<Arc<Calling>> {
    let has_dialed = matches!(shared.incoming.control(to)?.origin, Origin::Dialed(_));
    let is_allowed = has_dialed && from != to && shared.roster.get(from).is_some();
    shared.roster.get(to).filter(|_| is_allowed)?.calling(Lane::Control)
}

/// Reads the purpose of an authenticated leg.
pub(crate) async fn read_leg(stream: &mut Stream) -> Option<Leg> {
    postcard::from_bytes(&joining::read_up_to(stream, LEG_MAX_BYTES).await.ok()?).ok()
}

/// Serves a leg that `from` has opened. A leg that leads nowhere is closed, and its end then tries another relay.
pub(crate) async fn serve(shared: &Shared, from: PeerId, leg: Leg, session: Session) -> Result<(), TooManyCircuits> {
    match leg {
        Leg::First { to } => {
            let Some((source, destination)) = shared.roster.get(from).zip(shared.roster.get(to)) else {
                return Ok(());
            };
            let _slot = shared.circuits.slots.try_acquire().map_err(|_| TooManyCircuits)?;
            tokio::select! {
                biased;
                // These tokens are cancelled when the peer is removed, and when this node stops.
                () = source.stop.cancelled() => {}
                () = destination.stop.cancelled() => {}
                // A revocation starts a new generation of the secret, so both ends have to prove their membership again.
                () = shared.handshaker.keychain.superseded(session.generation) => {}
                _ = forward(shared, from, to, session) => {}
            }
            tracing::debug!(%from, %to, "circuit closed");
        }
        Leg::Second { circuit } => {
            let waiting = shared.circuits.waiting.lock().remove(&(from, circuit));
            if let Some(waiting) = waiting {
                let _ = waiting.send(session);
            }
        }
    }
    Ok(())
}

/// Completes a circuit, and copies its bytes until both ends have closed it, or either leg fails.
async fn forward(shared: &Shared, from: PeerId, to: PeerId, mut first: Session) -> Option<()> {
    let second = second_leg(shared, to, target(shared, from, to)?).await;
    let second = second.filter(|second| second.generation == first.generation)?;
    first.stream.write_u8(READY).await.ok()?;
    first.stream.flush().await.ok()?;
    let [mut first, mut second] = [first, second].map(Session::into_socket);
    // The relay cannot see the heartbeats, and must not keep a circuit whose ends have both vanished.
    socket::keep_alive(&first).and(socket::keep_alive(&second)).ok()?;
    let copying = copy_bidirectional_with_sizes(&mut first, &mut second, BUFFER_BYTES, BUFFER_BYTES);
    copying.await.ok().map(drop)
}

/// Requests a second leg from `to`, and waits for it.
async fn second_leg(shared: &Shared, to: PeerId, control: Arc<Calling>) -> Option<Session> {
    let circuits = &shared.circuits;
    let (sender, receiver) = oneshot::channel();
    let circuit = circuits.next_number.fetch_add(1, Ordering::Relaxed);
    circuits.waiting.lock().insert((to, circuit), sender);
    let _entry = WaitingEntry(circuits, (to, circuit));
    let request = Request::DialBack { circuit };
    tokio::select! {
        biased;
        session = receiver => session.ok(),
        // The peer replies this early only if it has failed.
        _ = shared.env.timeout(shared.timing.handshake_timeout(), super::call(control, &request)) => None,
    }
}

/// Removes a circuit from the waiting ones on drop.
struct WaitingEntry<'a>(&'a Circuits, (PeerId, u64));

impl Drop for WaitingEntry<'_> {
    fn drop(&mut self) {
        self.0.waiting.lock().remove(&self.1);
    }
}
