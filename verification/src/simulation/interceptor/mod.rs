//! Holds back the messages that concern a scenario's subject until a step releases them.
//!
//! The interceptor sits between each node and the network. It holds a request before it is sent, and its reply before
//! it arrives. Each message has its own task, so it outlives a crash of its sender. Other messages, such as those about
//! bucket names, pass immediately.

pub(super) mod subject;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::oneshot;
use trellis_model::worlds::rows::{ReplySummary, RequestSummary};
use trellis_node::cluster::encode;
use trellis_node::env::Boxed;
use trellis_node::link::{Lane, LinkError, Message, Network, PeerId, Progress, Traffic, VERSION};
use trellis_node::testing::simulation::{SimulatedNode, Simulation};
use trellis_spec::layout::View;
use trellis_spec::peer::CallReply;
use trellis_spec::row::BlockReference;

use subject::{Subject, reference, show};

/// The time allowed for a node to reply to a delivered request.
const REPLY_TIMEOUT: Duration = Duration::from_secs(2);
/// The polling interval during that time.
const POLL_INTERVAL: Duration = Duration::from_millis(1);
/// The link version during a scenario. The model's syncs transfer no K2V items.
const VERSION_WITHOUT_ITEMS: u16 = 12;

/// Holds and releases messages. Clones share their state.
#[derive(Clone)]
pub(crate) struct Interceptor {
    host: SimulatedNode,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    /// If this is `None`, all messages pass.
    subject: Option<Subject>,
    last: u64,
    waiting: BTreeMap<u64, HeldMessage>,
    /// The last block reference that each node sent.
    references: BTreeMap<usize, BlockReference>,
    is_over: bool,
}

/// A request or reply that is being held.
struct HeldMessage {
    path: Path,
    request: RequestSummary,
    /// The view under which the request was sent.
    view: View,
    /// Whether the caller has already received a failure, because its view has changed.
    is_outdated: bool,
    /// The channel to the caller.
    responder: Responder,
    /// The reply, or `None` if the request has not been served yet.
    reply: Option<ReplySummary>,
    /// Releases the message. `None` while it is in flight.
    release: Option<oneshot::Sender<()>>,
}

/// The channel for a reply. Only the first reply is sent.
type Responder = Arc<Mutex<Option<oneshot::Sender<Result<Message, LinkError>>>>>;

/// The indices of the sending and the receiving node.
pub(crate) type Path = (usize, usize);

/// Selects one of several matching messages.
#[derive(Clone, Copy)]
pub(crate) enum Which {
    /// The request of the current round.
    Newest,
    /// A request of an earlier round.
    Oldest,
}

impl Interceptor {
    pub(crate) fn new(simulation: &Simulation) -> Self {
        Interceptor {
            host: simulation.node("stage"),
            state: Arc::default(),
        }
    }

    /// Starts to hold the messages that concern `subject`.
    pub(crate) fn begin(&self, subject: Subject) {
        self.state().subject = Some(subject);
    }

    /// Releases all held messages, and stops holding new ones.
    pub(crate) fn end(&self) {
        let waiting = {
            let mut state = self.state();
            (state.subject, state.is_over) = (None, true);
            std::mem::take(&mut state.waiting)
        };
        for waiting in waiting.into_values() {
            // Sending fails only if the message's task no longer waits.
            let _ = waiting.release.map(|release| release.send(()));
        }
    }

    /// Whether the interceptor has stopped holding messages.
    pub(crate) fn is_over(&self) -> bool {
        self.state().is_over
    }

    /// The last block reference that a node sent.
    pub(crate) fn reference(&self, from: usize) -> Option<BlockReference> {
        self.state().references.get(&from).cloned()
    }

    /// Fails a sync's requests that were sent under a view older than `view`. The messages stay in flight, but the sync
    /// receives a failure immediately.
    pub(crate) fn outdate(&self, syncer: usize, view: View) {
        let mut state = self.state();
        let of_sync = state.waiting.values_mut().filter(|waiting| waiting.path.0 == syncer);
        for waiting in of_sync.filter(|waiting| !waiting.is_outdated && waiting.view.is_behind(view)) {
            waiting.is_outdated = true;
            respond(&waiting.responder, Ok(response(&CallReply::Failed)));
        }
    }

    /// Wraps the network of node `at`.
    pub(crate) fn wrap_network(&self, at: usize, network: Arc<dyn Network>) -> Arc<dyn Network> {
        Arc::new(InterceptedNetwork {
            interceptor: self.clone(),
            at,
            network,
        })
    }

    /// The ID of a matching request that has not been delivered yet.
    pub(crate) fn request(&self, path: Path, request: RequestSummary, which: Which) -> Option<u64> {
        let is_match =
            |waiting: &HeldMessage| waiting.path == path && waiting.request == request && waiting.reply.is_none();
        let is_current = |waiting: &HeldMessage| match which {
            Which::Newest => !waiting.is_outdated,
            Which::Oldest => true,
        };
        self.find(which, |waiting| {
            is_match(waiting) && is_current(waiting) && waiting.release.is_some()
        })
    }

    /// The ID of the newest reply that is held on a path.
    pub(crate) fn held_reply(&self, path: Path) -> Option<u64> {
        self.find(Which::Newest, |waiting| {
            waiting.path == path && waiting.reply.is_some() && waiting.release.is_some()
        })
    }

    fn find(&self, which: Which, is_match: impl Fn(&HeldMessage) -> bool) -> Option<u64> {
        let state = self.state();
        let mut found = state
            .waiting
            .iter()
            .filter(|(_, waiting)| is_match(waiting))
            .map(|(id, _)| *id);
        match which {
            Which::Newest => found.next_back(),
            Which::Oldest => found.next(),
        }
    }

    /// Describes the held requests of a node.
    pub(crate) fn requests_of(&self, from: usize) -> String {
        let state = self.state();
        let waits =
            |waiting: &&HeldMessage| waiting.path.0 == from && waiting.reply.is_none() && waiting.release.is_some();
        let own = state.waiting.values().filter(waits);
        let shown: Vec<String> = own
            .map(|waiting| format!("{} to {}", show(waiting.request), name(waiting.path.1)))
            .collect();
        match shown.is_empty() {
            true => "no request is pending".to_owned(),
            false => format!("pending requests: {}", shown.join(", ")),
        }
    }

    /// Delivers a request, and returns the ID and summary of the reply, which is then held. Returns `None` if no reply
    /// comes. If the replica does not know the request's layout, the caller sends it the layout and repeats the
    /// request.
    pub(crate) async fn deliver(&self, mut id: u64) -> Option<(u64, ReplySummary)> {
        let (path, request) = self
            .state()
            .waiting
            .get(&id)
            .map(|waiting| (waiting.path, waiting.request))?;
        self.release(id);
        let mut waited = Duration::ZERO;
        while waited < REPLY_TIMEOUT {
            let reply = self.state().waiting.get(&id).map(|waiting| waiting.reply);
            // A request of an earlier round may still be held.
            let again = self.request(path, request, Which::Newest).filter(|again| *again > id);
            match (reply, again) {
                (Some(Some(reply)), _) => return Some((id, reply)),
                (None, Some(again)) => {
                    id = again;
                    self.release(id);
                }
                (Some(None) | None, _) => {}
            }
            self.host.simulation().sleep(POLL_INTERVAL).await;
            waited += POLL_INTERVAL;
        }
        None
    }

    /// Releases a held message.
    pub(crate) fn release(&self, id: u64) {
        let release = self
            .state()
            .waiting
            .get_mut(&id)
            .and_then(|waiting| waiting.release.take());
        // Sending fails only if the receiver has crashed.
        let _ = release.map(|release| release.send(()));
    }

    fn intercept(&self, message: &Message) -> Option<CallReply> {
        self.state().subject.as_ref()?.intercept(message)
    }

    /// Holds a request, and returns its ID and the signal of its release. Returns `None` if it does not concern the
    /// subject.
    fn hold_request(
        &self,
        path: Path,
        message: &Message,
        responder: &Responder,
    ) -> Option<(u64, oneshot::Receiver<()>)> {
        let mut state = self.state();
        if let Some(reference) = reference(message) {
            state.references.insert(path.0, reference);
        }
        let (request, view) = state.subject.as_ref()?.request(message)?;
        let (release, released) = oneshot::channel();
        state.last += 1;
        let id = state.last;
        let waiting = HeldMessage {
            path,
            request,
            view,
            is_outdated: false,
            responder: responder.clone(),
            reply: None,
            release: Some(release),
        };
        state.waiting.insert(id, waiting);
        Some((id, released))
    }

    /// Holds the reply to a request, and returns the signal of its release.
    fn hold_reply(&self, id: u64, outcome: &Result<Message, LinkError>) -> Option<oneshot::Receiver<()>> {
        let mut state = self.state();
        let request = state.waiting.get(&id)?.request;
        let subject = state.subject.as_ref()?;
        // The caller resends a request that was not delivered, or whose layout the replica does not know yet.
        let reply = outcome
            .as_ref()
            .ok()
            .and_then(|outcome| subject.reply(request, outcome));
        let Some(reply) = reply else {
            state.waiting.remove(&id);
            return None;
        };
        let waiting = state.waiting.get_mut(&id)?;
        let (release, released) = oneshot::channel();
        (waiting.reply, waiting.release) = (Some(reply), Some(release));
        Some(released)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The model's name for a replica.
pub(crate) fn name(node: usize) -> char {
    ('A'..='Z').nth(node).unwrap_or('?')
}

fn response(outcome: &CallReply) -> Message {
    Message {
        head: encode(outcome),
        body: Bytes::new(),
    }
}

/// Sends a reply to the caller, unless it has already received one.
fn respond(responder: &Responder, result: Result<Message, LinkError>) {
    let responder = responder.lock().unwrap_or_else(PoisonError::into_inner).take();
    // The caller may have crashed.
    let _ = responder.map(|responder| responder.send(result));
}

/// A node's network, which passes its requests through the interceptor.
struct InterceptedNetwork {
    interceptor: Interceptor,
    at: usize,
    network: Arc<dyn Network>,
}

impl Network for InterceptedNetwork {
    fn call(&self, to: PeerId, lane: Lane, message: Message) -> Boxed<'static, Result<Message, LinkError>> {
        let (interceptor, at, calling) = (self.interceptor.clone(), self.at, Arc::clone(&self.network));
        // The keys of simulated nodes are their numbers, counted from one.
        let path = (at, usize::from(to.0[0]).saturating_sub(1));
        Box::pin(async move {
            if let Some(outcome) = interceptor.intercept(&message) {
                return Ok(response(&outcome));
            }
            let (responder, receiver) = oneshot::channel();
            let responder: Responder = Arc::new(Mutex::new(Some(responder)));
            let Some((id, may_leave)) = interceptor.hold_request(path, &message, &responder) else {
                return calling.call(to, lane, message).await;
            };
            let (spawner, interceptor) = (interceptor.host.env().spawner, interceptor);
            let carried = async move {
                // The request is released at the end of the scenario at the latest.
                let _ = may_leave.await;
                let result = calling.call(to, lane, message).await;
                if let Some(may_arrive) = interceptor.hold_reply(id, &result) {
                    let _ = may_arrive.await;
                }
                respond(&responder, result);
            };
            spawner.spawn("message", Box::pin(carried));
            receiver.await.unwrap_or(Err(LinkError::Lost))
        })
    }

    fn round_trip(&self, to: PeerId) -> Option<Duration> {
        self.network.round_trip(to)
    }

    fn progress(&self, peer: PeerId, lane: Lane) -> Progress {
        self.network.progress(peer, lane)
    }

    fn traffic(&self, peer: PeerId) -> Traffic {
        self.network.traffic(peer)
    }

    fn version(&self, _to: PeerId) -> u16 {
        match self.interceptor.state().subject {
            Some(_) => VERSION_WITHOUT_ITEMS,
            None => VERSION,
        }
    }
}
