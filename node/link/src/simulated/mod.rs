//! A deterministic in-process network with delays, limited bandwidth, losses, duplicates, crashes and *cuts*, which
//! drop all messages in one direction.
//!
//! Callers observe the same errors as with a mesh: a call to a peer that is known to be unreachable fails immediately,
//! and a lost message causes [`LinkError::Lost`] only after the peer timeout. The network gives fewer guarantees than
//! TCP, because the protocols must not rely on them: requests can be reordered, or delivered to a node after it has
//! restarted. A request can also be served after its call has failed, and so at any time relative to its repetition.

mod bandwidth;
mod keychains;
mod relays;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::oneshot;
use trellis_env::Boxed;
use trellis_env::simulation::{SimulatedNode, Simulation};
use trellis_locks::Mutex;

use crate::mesh::check_size;
use crate::{Keychain, Lane, LinkError, Message, Network, PeerId, Progress, Service, Traffic, VERSION};
use bandwidth::{Bandwidth, Leg};
use keychains::Handshake;
use relays::Routers;

/// The faults that the network injects.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Faults {
    /// The minimum one-way delay, unless a distance is set for the path.
    pub delay_min: Duration,
    /// The maximum random delay that is added to each message.
    pub jitter_max: Duration,
    /// The rate of stragglers, which are messages with a much longer delay.
    pub stragglers_per_million: u32,
    /// The maximum additional delay of a straggler.
    pub straggler_delay_max: Duration,
    /// The rate of lost messages.
    pub losses_per_million: u32,
    /// The rate of requests that are delivered twice. Their calls fail, as if the connection had been lost.
    pub duplicates_per_million: u32,
    /// The time that a node takes to detect that a peer is unreachable.
    pub silence: Duration,
}

impl Faults {
    /// No faults. A healed network uses this profile.
    pub fn none() -> Self {
        Self {
            delay_min: Duration::from_millis(1),
            jitter_max: Duration::from_millis(1),
            stragglers_per_million: 0,
            straggler_delay_max: Duration::ZERO,
            losses_per_million: 0,
            duplicates_per_million: 0,
            silence: Duration::from_secs(2),
        }
    }

    /// Heavy faults: 2% of messages are lost, 2% of requests are duplicated, and 1% of messages are up to 5 s late.
    pub fn heavy() -> Self {
        Self {
            jitter_max: Duration::from_millis(20),
            stragglers_per_million: 10_000,
            straggler_delay_max: Duration::from_secs(5),
            losses_per_million: 20_000,
            duplicates_per_million: 20_000,
            ..Self::none()
        }
    }
}

/// The network between the nodes of a simulation.
#[derive(Clone)]
pub struct SimulatedNetwork {
    simulation: Simulation,
    /// Runs the tasks of messages in transit. It never crashes, so messages outlive their sender.
    carrier: SimulatedNode,
    state: Arc<Mutex<State>>,
}

struct State {
    faults: Faults,
    nodes: BTreeMap<PeerId, AttachedNode>,
    distances: BTreeMap<Path, Duration>,
    /// The additional delay of each direction.
    lags: BTreeMap<Path, Duration>,
    /// The directions that drop all messages, and the time at which each was cut.
    cuts: BTreeMap<Path, Duration>,
    keychains: BTreeMap<PeerId, Arc<Keychain>>,
    bandwidth: Bandwidth,
    routers: Routers,
}

/// A direction: the sender and the receiver.
type Path = (PeerId, PeerId);

#[derive(Clone)]
struct AttachedNode {
    node: SimulatedNode,
    service: Arc<dyn Service>,
}

impl SimulatedNetwork {
    /// Creates a network without nodes.
    pub fn new(simulation: &Simulation, faults: Faults) -> Self {
        let state = Arc::new(Mutex::new(State {
            faults,
            nodes: BTreeMap::new(),
            distances: BTreeMap::new(),
            lags: BTreeMap::new(),
            cuts: BTreeMap::new(),
            keychains: BTreeMap::new(),
            bandwidth: Bandwidth::default(),
            routers: Routers::default(),
        }));
        Self { simulation: simulation.clone(), carrier: simulation.node("network"), state }
    }

    /// Attaches the current incarnation of a node. Requests to `me` go to `service` until the node crashes.
    pub fn attach(&self, node: &SimulatedNode, me: PeerId, service: Arc<dyn Service>) -> Arc<dyn Network> {
        let attached = AttachedNode { node: node.clone(), service };
        self.state(|state| state.nodes.insert(me, attached.clone()));
        Arc::new(Endpoint { network: self.clone(), me, attached })
    }

    /// Sets the faults for messages sent from now on.
    pub fn set_faults(&self, faults: Faults) {
        self.state(|state| state.faults = faults);
    }

    /// Sets the minimum one-way delay between two nodes, in both directions.
    pub fn set_distance(&self, first: PeerId, second: PeerId, delay_min: Duration) {
        self.state(|state| state.distances.extend([((first, second), delay_min), ((second, first), delay_min)]));
    }

    /// Delays messages in one direction. Unlike a distance, a lag is not included in the round-trip time that nodes
    /// see.
    pub fn lag(&self, from: PeerId, to: PeerId, delay: Duration) {
        self.state(|state| state.lags.insert((from, to), delay));
    }

    /// Drops all messages in one direction. The other direction is unaffected.
    pub fn cut(&self, from: PeerId, to: PeerId) {
        let now = self.simulation.now();
        self.state(|state| *state.cuts.entry((from, to)).or_insert(now));
    }

    /// Removes the cut of one direction.
    pub fn remove_cut(&self, from: PeerId, to: PeerId) {
        self.state(|state| state.cuts.remove(&(from, to)));
    }

    /// Removes all cuts, lags and faults.
    pub fn heal(&self) {
        self.state(|state| {
            state.cuts.clear();
            state.lags.clear();
            state.faults = Faults::none();
        });
    }

    fn state<T>(&self, step: impl FnOnce(&mut State) -> T) -> T {
        step(&mut self.state.lock())
    }

    fn faults(&self) -> Faults {
        self.state(|state| state.faults)
    }

    /// The running incarnation of `id`, if any.
    fn attached(&self, id: PeerId) -> Option<AttachedNode> {
        self.state(|state| state.nodes.get(&id).cloned()).filter(|attached| attached.node.is_up())
    }

    /// Whether `from` considers itself connected to `to`.
    fn is_connected(&self, from: PeerId, to: PeerId) -> bool {
        self.is_admitted(from, to) && self.route((from, to)).is_some()
    }

    /// Whether `from` could connect to `to` if there were no routers. A connection needs both directions, and cuts are
    /// detected with a delay.
    fn is_admitted(&self, from: PeerId, to: PeerId) -> bool {
        let now = self.simulation.now();
        let cut = self.state(|state| {
            let noticed = |since: &Duration| now >= *since + state.faults.silence;
            [(from, to), (to, from)].iter().any(|path| state.cuts.get(path).is_some_and(noticed))
        });
        !cut && self.attached(to).is_some() && !matches!(self.handshake((from, to)), Handshake::Rejected)
    }

    fn distance(&self, path: Path) -> Duration {
        self.state(|state| state.distances.get(&path).copied().unwrap_or(state.faults.delay_min))
    }

    /// Simulates the transit of one message. If the message is lost, fails after the detection delay.
    async fn travel(&self, path: Path) -> Result<(), LinkError> {
        let faults = self.faults();
        let lag = self.state(|state| state.lags.get(&path).copied()).unwrap_or_default();
        let mut delay = self.distance(path) + lag + self.simulation.draw_duration(faults.jitter_max);
        if self.simulation.chance(faults.stragglers_per_million) {
            delay += self.simulation.draw_duration(faults.straggler_delay_max);
        }
        let lost = self.simulation.chance(faults.losses_per_million);
        self.simulation.sleep(delay).await;
        if lost || self.state(|state| state.cuts.contains_key(&path)) {
            return self.lose(path, faults.silence).await;
        }
        Ok(())
    }

    /// Fails after the time that the sender takes to detect the loss of a message.
    async fn lose(&self, path: Path, silence: Duration) -> Result<(), LinkError> {
        self.simulation.record(("lost", path));
        self.simulation.sleep(silence).await;
        Err(LinkError::Lost)
    }

    /// Delivers a request to its peer, and the reply to the caller, while both have this generation of the secret.
    async fn carry(
        self,
        ((from, to), generation): (Path, u32),
        lane: Lane,
        message: Message,
        is_abandoned: &(dyn Fn() -> bool + Sync),
    ) -> Result<Message, LinkError> {
        let leg = |path, is_reply| Leg { path, lane, is_reply };
        self.transmit(leg((from, to), false), message.size_bytes(), is_abandoned).await?;
        let reply = match self.attached(to).filter(|_| self.is_open((from, to), generation)) {
            Some(AttachedNode { node, service }) => {
                self.simulation.record(("deliver", from, to, lane, message.head.as_ref(), message.body.len()));
                node.run(async move { service.serve(from, message).await }).await.map_err(|_| LinkError::Lost)
            }
            None => Err(LinkError::Lost),
        };
        let bytes = reply.as_ref().map_or(0, Message::size_bytes);
        self.transmit(leg((to, from), true), bytes, is_abandoned).await?;
        let reply = reply?;
        if !self.is_open((from, to), generation) {
            return Err(LinkError::Lost);
        }
        self.simulation.record(("answer", from, to, lane, reply.head.as_ref(), reply.body.len()));
        check_size(lane, &reply).map(|()| reply)
    }
}

/// A node's end of the network.
struct Endpoint {
    network: SimulatedNetwork,
    me: PeerId,
    attached: AttachedNode,
}

impl Network for Endpoint {
    fn call(&self, to: PeerId, lane: Lane, message: Message) -> Boxed<'static, Result<Message, LinkError>> {
        let network = self.network.clone();
        let me = self.me;
        let attached = self.attached.clone();
        Box::pin(async move {
            check_size(lane, &message)?;
            if to == me {
                let AttachedNode { node, service } = attached;
                let served = node.run(async move { service.serve(me, message).await }).await;
                return served.map_err(|_| LinkError::Lost);
            }
            network.call((me, to), lane, message).await
        })
    }

    fn progress(&self, peer: PeerId, lane: Lane) -> Progress {
        self.network.meters((self.me, peer)).progress(lane)
    }

    fn traffic(&self, peer: PeerId) -> Traffic {
        self.network.traffic((self.me, peer))
    }

    fn round_trip(&self, to: PeerId) -> Option<Duration> {
        let connected = to != self.me && self.network.is_connected(self.me, to);
        let route = connected.then(|| self.network.route((self.me, to)))??;
        Some(route.hops().map(|hop| 2 * self.network.distance(hop)).sum())
    }

    fn version(&self, peer: PeerId) -> Option<u16> {
        self.network.is_connected(self.me, peer).then_some(VERSION)
    }
}

impl SimulatedNetwork {
    async fn call(self, path: Path, lane: Lane, message: Message) -> Result<Message, LinkError> {
        if !self.is_connected(path.0, path.1) {
            return Err(LinkError::NotConnected);
        }
        let spawner = self.carrier.env().spawner;
        let connection = match self.handshake(path) {
            Handshake::Connected(generation) => (path, generation),
            Handshake::Update(path, history) => {
                spawner.spawn("handshake", Box::pin(self.clone().send_history(path, history)));
                return Err(LinkError::NotConnected);
            }
            Handshake::Rejected => return Err(LinkError::NotConnected),
        };
        let is_duplicated = self.simulation.chance(self.faults().duplicates_per_million);
        if is_duplicated {
            let network = self.clone();
            let message = message.clone();
            let duplicate = async move { drop(network.carry(connection, lane, message, &|| false).await) };
            spawner.spawn("twin", Box::pin(duplicate));
        }
        let (sender, receiver) = oneshot::channel();
        let task = async move {
            // The receiver is gone if the caller abandoned the call or crashed.
            let reply = self.carry(connection, lane, message, &|| sender.is_closed()).await;
            // A real connection never repeats a request, so a caller knows of every copy that may have been served.
            let _ = sender.send(if is_duplicated { Err(LinkError::Lost) } else { reply });
        };
        spawner.spawn("message", Box::pin(task));
        receiver.await.unwrap_or(Err(LinkError::Lost))
    }
}
