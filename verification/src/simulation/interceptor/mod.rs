//! Holds back the messages that concern a scenario's subject until a step releases them.
//!
//! The interceptor sits between each node and the network. It holds a request before it is sent, and its reply before
//! it arrives. Each message has its own task, so it outlives a crash of its sender. Other messages, such as those about
//! bucket names, pass immediately.
//!
//! The [`Subject`] of a [scenario](super::scenario) is the state that its steps concern.

pub(super) mod subject;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::oneshot;
use trellis_cluster::encode;
use trellis_env::Boxed;
use trellis_env::simulation::{SimulatedNode, Simulation};
use trellis_link::{Lane, LinkError, Message, Network, PeerId, Progress, Traffic, VERSION};
use trellis_locks::Mutex;
use trellis_model::worlds::rows::{ReplySummary, RequestSummary};
use trellis_spec::layout::View;
use trellis_spec::peer::CallReply;
use trellis_spec::register::Reply;
use trellis_spec::row::{BlockReference, Gate};
use trellis_spec::stamp::Stamp;

use subject::{Subject, describe_request, reference};

/// The time allowed for a node to reply to a delivered request.
const REPLY_TIMEOUT: Duration = Duration::from_secs(2);
/// The polling interval during that time.
const POLL_INTERVAL: Duration = Duration::from_millis(1);

/// Holds and releases messages. Clones share their state.
#[derive(Clone)]
pub(crate) struct Interceptor {
    host: SimulatedNode,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    /// The state whose messages are held. If this is `None`, all messages pass.
    subject: Option<Subject>,
    last_id: u64,
    messages: BTreeMap<u64, HeldMessage>,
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
pub(crate) enum MessageAge {
    /// The request of the current round.
    Newest,
    /// A request of an earlier round.
    Oldest,
}

impl Interceptor {
    pub(crate) fn new(simulation: &Simulation) -> Self {
        Interceptor { host: simulation.node("stage"), state: Arc::default() }
    }

    /// Starts to hold the messages that concern `subject`.
    pub(crate) fn begin(&self, subject: Subject) {
        self.state.lock().subject = Some(subject);
    }

    /// Releases all held messages, and stops holding new ones.
    pub(crate) fn end(&self) {
        let messages = {
            let mut state = self.state.lock();
            (state.subject, state.is_over) = (None, true);
            std::mem::take(&mut state.messages)
        };
        for message in messages.into_values() {
            // Sending fails only if the message's task no longer waits.
            let _ = message.release.map(|release| release.send(()));
        }
    }

    /// Lets new messages pass while `work` runs. Those that are already held stay so.
    pub(crate) async fn bypass<T>(&self, work: impl Future<Output = T>) -> T {
        let subject = self.state.lock().subject.take();
        let result = work.await;
        self.state.lock().subject = subject;
        result
    }

    /// Whether the interceptor has stopped holding messages.
    pub(crate) fn is_over(&self) -> bool {
        self.state.lock().is_over
    }

    /// The last block reference that a node sent.
    pub(crate) fn reference(&self, from: usize) -> Option<BlockReference> {
        self.state.lock().references.get(&from).cloned()
    }

    /// Fails a sync's requests that were sent under a view older than `view`. The messages stay in flight, but the sync
    /// receives a failure immediately.
    pub(crate) fn fail_outdated_requests(&self, syncing_node: usize, view: View) {
        let mut state = self.state.lock();
        let sync_messages = state.messages.values_mut().filter(|message| message.path.0 == syncing_node);
        for message in sync_messages.filter(|message| !message.is_outdated && message.view.is_behind(view)) {
            message.is_outdated = true;
            respond(&message.responder, Ok(response(&CallReply::Failed)));
        }
    }

    /// Rejects the undelivered copies of a node's request. The messages stay in flight.
    pub(crate) fn reject_undelivered(&self, from: usize, request: RequestSummary) {
        let rejection = CallReply::Row { reply: Reply::Nack { seen: Stamp::ZERO }, gate: Gate::Open };
        let mut state = self.state.lock();
        for message in state.messages.values_mut() {
            if message.path.0 == from && message.request == request && message.reply.is_none() {
                message.is_outdated = true;
                respond(&message.responder, Ok(response(&rejection)));
            }
        }
    }

    /// Wraps the network of the node with this index.
    pub(crate) fn wrap_network(&self, node: usize, network: Arc<dyn Network>) -> Arc<dyn Network> {
        Arc::new(InterceptedNetwork { interceptor: self.clone(), node, network })
    }

    /// The ID of a matching request that has not been delivered yet.
    pub(crate) fn request(&self, path: Path, request: RequestSummary, age: MessageAge) -> Option<u64> {
        let is_match =
            |message: &HeldMessage| message.path == path && message.request == request && message.reply.is_none();
        let is_current = |message: &HeldMessage| match age {
            MessageAge::Newest => !message.is_outdated,
            MessageAge::Oldest => true,
        };
        self.find(age, |message| is_match(message) && is_current(message) && message.release.is_some())
    }

    /// The ID of the newest reply that is held on a path.
    pub(crate) fn held_reply(&self, path: Path) -> Option<u64> {
        self.find(MessageAge::Newest, |message| {
            message.path == path && message.reply.is_some() && message.release.is_some()
        })
    }

    fn find(&self, age: MessageAge, is_match: impl Fn(&HeldMessage) -> bool) -> Option<u64> {
        let state = self.state.lock();
        let mut found = state.messages.iter().filter(|(_, message)| is_match(message)).map(|(id, _)| *id);
        match age {
            MessageAge::Newest => found.next_back(),
            MessageAge::Oldest => found.next(),
        }
    }

    /// Describes the held requests of a node.
    pub(crate) fn describe_requests(&self, from: usize) -> String {
        let state = self.state.lock();
        let is_pending =
            |message: &&HeldMessage| message.path.0 == from && message.reply.is_none() && message.release.is_some();
        let pending = state.messages.values().filter(is_pending);
        let descriptions: Vec<String> = pending
            .map(|message| format!("{} to {}", describe_request(message.request), node_name(message.path.1)))
            .collect();
        if descriptions.is_empty() {
            "no request is pending".to_owned()
        } else {
            format!("pending requests: {}", descriptions.join(", "))
        }
    }

    /// Delivers a request, and returns the ID and summary of the reply, which is then held. Returns `None` if no reply
    /// comes. If the replica does not know the request's layout, the caller sends it the layout and repeats the
    /// request.
    pub(crate) async fn deliver(&self, mut id: u64) -> Option<(u64, ReplySummary)> {
        let (path, request) = self.state.lock().messages.get(&id).map(|message| (message.path, message.request))?;
        self.release(id);
        let mut waited = Duration::ZERO;
        while waited < REPLY_TIMEOUT {
            let reply = self.state.lock().messages.get(&id).map(|message| message.reply);
            // A request of an earlier round may still be held.
            let resent = self.request(path, request, MessageAge::Newest).filter(|resent| *resent > id);
            match (reply, resent) {
                (Some(Some(reply)), _) => return Some((id, reply)),
                (None, Some(resent)) => {
                    id = resent;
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
        let release = self.state.lock().messages.get_mut(&id).and_then(|message| message.release.take());
        // Sending fails only if the receiver has crashed.
        let _ = release.map(|release| release.send(()));
    }

    fn intercept(&self, message: &Message) -> Option<Message> {
        self.state.lock().subject.as_ref()?.intercept(message)
    }

    /// Holds a request, and returns its ID and the signal of its release. Returns `None` if it does not concern the
    /// subject.
    fn hold_request(
        &self,
        path: Path,
        message: &Message,
        responder: &Responder,
    ) -> Option<(u64, oneshot::Receiver<()>)> {
        let mut state = self.state.lock();
        if let Some(reference) = reference(message) {
            state.references.insert(path.0, reference);
        }
        let (request, view) = state.subject.as_ref()?.request(message)?;
        let (release, released) = oneshot::channel();
        state.last_id += 1;
        let id = state.last_id;
        let held_message = HeldMessage {
            path,
            request,
            view,
            is_outdated: false,
            responder: responder.clone(),
            reply: None,
            release: Some(release),
        };
        state.messages.insert(id, held_message);
        Some((id, released))
    }

    /// Holds the reply to a request, and returns the signal of its release.
    fn hold_reply(&self, id: u64, outcome: &Result<Message, LinkError>) -> Option<oneshot::Receiver<()>> {
        let mut state = self.state.lock();
        let request = state.messages.get(&id)?.request;
        let subject = state.subject.as_ref()?;
        // The caller resends a request that was not delivered, or whose layout the replica does not know yet.
        let reply = outcome.as_ref().ok().and_then(|outcome| subject.reply(request, outcome));
        let Some(reply) = reply else {
            state.messages.remove(&id);
            return None;
        };
        let held_message = state.messages.get_mut(&id)?;
        let (release, released) = oneshot::channel();
        (held_message.reply, held_message.release) = (Some(reply), Some(release));
        Some(released)
    }
}

/// The model's name for a replica.
pub(crate) fn node_name(node: usize) -> char {
    ('A'..='Z').nth(node).unwrap_or('?')
}

fn response(outcome: &CallReply) -> Message {
    Message { head: encode(outcome), body: Bytes::new() }
}

/// Sends a reply to the caller, unless it has already received one.
fn respond(responder: &Responder, result: Result<Message, LinkError>) {
    let responder = responder.lock().take();
    // The caller may have crashed.
    let _ = responder.map(|responder| responder.send(result));
}

/// A node's network, which passes its requests through the interceptor.
struct InterceptedNetwork {
    interceptor: Interceptor,
    node: usize,
    network: Arc<dyn Network>,
}

impl Network for InterceptedNetwork {
    fn call(&self, to: PeerId, lane: Lane, message: Message) -> Boxed<'static, Result<Message, LinkError>> {
        let interceptor = self.interceptor.clone();
        let node = self.node;
        let network = Arc::clone(&self.network);
        // The keys of simulated nodes are their numbers, counted from one.
        let path = (node, usize::from(to.0[0]).saturating_sub(1));
        Box::pin(async move {
            if let Some(reply) = interceptor.intercept(&message) {
                return Ok(reply);
            }
            let (responder, receiver) = oneshot::channel();
            let responder: Responder = Arc::new(Mutex::new(Some(responder)));
            let Some((id, request_released)) = interceptor.hold_request(path, &message, &responder) else {
                return network.call(to, lane, message).await;
            };
            let spawner = interceptor.host.env().spawner;
            let interceptor = interceptor;
            let delivery = async move {
                // The request is released at the end of the scenario at the latest.
                let _ = request_released.await;
                let result = network.call(to, lane, message).await;
                if let Some(reply_released) = interceptor.hold_reply(id, &result) {
                    let _ = reply_released.await;
                }
                respond(&responder, result);
            };
            spawner.spawn("message", Box::pin(delivery));
            receiver.await.unwrap_or(Err(LinkError::Lost))
        })
    }

    fn version(&self, peer: PeerId) -> Option<u16> {
        // A coordinator would probe a failed replica, instead of sending the reservation that the interceptor grants.
        if self.interceptor.is_over() { self.network.version(peer) } else { Some(VERSION) }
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
}
