//! Counts the messages between nodes, so that a run can report which protocol paths it covered.
//!
//! A *relay* is a request that makes a replica fetch a block from another replica.

use trellis_cluster::{ReplicaService, decode, encode};
use trellis_env::Boxed;
use trellis_env::tags::message::GARBAGE;
use trellis_link::{Message, PeerId, Service};
use trellis_spec::gate::Gate;
use trellis_spec::hold::HoldId;
use trellis_spec::layout::Refusal;
use trellis_spec::peer::{Call, CallReply, Envelope};
use trellis_spec::quorum::NodeId;
use trellis_spec::register::{Purpose, Reply, Request};
use trellis_spec::row::Row;

use super::counters::Counters;
use crate::simulation::sabotage::MessageSabotage;

/// The tag of a request to store a block from another replica. The envelope and the source follow it.
const STORE_FROM: &[u8] = b"s";
/// The tag of a call that *holds* its key, which delays other writes to that key. The ID of the hold and the envelope
/// follow the tag.
const HOLD: &[u8] = b"o";
/// The events that count the relays that replicas have received, and those that have ended with any outcome.
pub(crate) const RELAY_STARTED: &str = "a relay started";
pub(crate) const RELAY_ENDED: &str = "a relay ended";
/// The event that counts the bytes of requests and replies, except those between garbage collectors.
pub(crate) const TRAFFIC_BYTES: &str = "bytes between nodes, apart from garbage collection";

/// Wraps a node's service to count its requests and replies, and to apply any message sabotage.
pub(crate) struct CountingService {
    pub(crate) service: ReplicaService,
    pub(crate) counters: Counters,
    pub(crate) sabotage: MessageSabotage,
}

impl Service for CountingService {
    fn connected(&self, peer: PeerId) {
        self.service.connected(peer);
    }

    fn serve(&self, from: PeerId, message: Message) -> Boxed<'static, Message> {
        if self.sabotage.drops(&message) {
            return Box::pin(std::future::pending());
        }
        let envelope = match message.head.strip_prefix(HOLD) {
            Some(request) => {
                self.counters.count("a request held its key");
                decode::<(HoldId, Envelope)>(request).map(|(_, envelope)| envelope)
            }
            None => decode::<Envelope>(&message.head),
        };
        let call = envelope.and_then(|envelope| {
            if matches!(envelope.call, Call::Shard(_)) { decode::<Call>(&message.body) } else { Ok(envelope.call) }
        });
        let counters = self.counters.clone();
        let sabotage = self.sabotage.clone();
        let relay = CountedRelay::of(&message, &counters);
        let request_bytes = (message.head.first() != Some(&GARBAGE)).then(|| message.head.len() + message.body.len());
        let pending_reply = self.service.serve(from, message);
        Box::pin(async move {
            let mut response = pending_reply.await;
            if let Some(request_bytes) = request_bytes {
                counters.add(TRAFFIC_BYTES, request_bytes + response.head.len() + response.body.len());
            }
            if let Some(relay) = relay {
                relay.finish(&response);
            }
            if let (Ok(call), Ok(reply)) = (call, decode::<CallReply>(&response.head)) {
                counters.count("requests between nodes");
                if let Some(event) = event(&call, &reply) {
                    counters.count(event);
                }
                if let CallReply::Row { gate: Gate::Closed, .. } = reply {
                    counters.count("a request found a closed gate");
                }
                if let Some(falsified) = sabotage.falsify(&call, &reply) {
                    response.head = encode(&falsified);
                }
            }
            response
        })
    }
}

/// A request to fetch a block from another replica. Its outcome is counted when it is dropped.
struct CountedRelay {
    counters: Counters,
    is_in_transition: bool,
    outcome: &'static str,
}

impl CountedRelay {
    fn of(request: &Message, counters: &Counters) -> Option<Self> {
        let (envelope, _source) = decode::<(Envelope, NodeId)>(request.head.strip_prefix(STORE_FROM)?).ok()?;
        counters.count(RELAY_STARTED);
        Some(CountedRelay {
            counters: counters.clone(),
            is_in_transition: envelope.view.lo < envelope.view.hi,
            outcome: "a node crashed during a relay",
        })
    }

    fn finish(mut self, response: &Message) {
        self.outcome = match decode::<CallReply>(&response.head) {
            Ok(CallReply::Stored) if self.is_in_transition => "a block was relayed during a layout transition",
            Ok(CallReply::Stored) => "a block was relayed",
            Ok(CallReply::NeedData) => "a relay could not fetch its block",
            Ok(CallReply::Refused(Refusal::Stale(_))) => "a relay's view was older than the replica's",
            Ok(_) | Err(_) => "a replica rejected a relay",
        };
    }
}

impl Drop for CountedRelay {
    fn drop(&mut self) {
        self.counters.count(self.outcome);
        self.counters.count(RELAY_ENDED);
    }
}

/// The coverage event for a request and its reply, if there is one.
fn event(call: &Call, reply: &CallReply) -> Option<&'static str> {
    match (call, reply) {
        (_, CallReply::Full) => Some("a replica's disk was full"),
        (_, CallReply::Failed) => Some("a replica could not serve"),
        (Call::Row { request, .. }, CallReply::Row { reply, .. }) => row_event(request, reply),
        (Call::ReferBlock(_), CallReply::Stored) => Some("a copy referred to a block"),
        (Call::ReferBlock(_), CallReply::NeedData) => Some("a copy found a replica without the block"),
        (Call::FetchBlock(_) | Call::FetchWithin { .. }, CallReply::NoBlock) => {
            Some("a reader found a replica without the block")
        }
        (_, CallReply::Refused(Refusal::Stale(_))) => Some("a view was older than a replica's"),
        (_, CallReply::Refused(Refusal::NeedLayout(_))) => Some("a replica did not know a request's layout"),
        (_, CallReply::Refused(Refusal::NotOwner(_))) => Some("a replica did not own a partition"),
        (_, CallReply::Refused(Refusal::Entering)) => Some("a replica did not know its purge watermark yet"),
        (_, CallReply::Resharded { .. }) => Some("a shard map was older than a replica's fence"),
        (Call::Row { .. } | Call::Scan { .. } | Call::Summarize { .. } | Call::Skip { .. }, _) => None,
        (Call::Key { .. } | Call::ListCurrent(_) | Call::ListVersions { .. }, _) => None,
        (Call::Search(_) | Call::ListCurrentHeads(_), _) => None,
        (Call::StoreBlock(_) | Call::ReferBlock(_), _) => None,
        (Call::Forget(_), CallReply::Forgotten(0)) => Some("a purge request removed nothing"),
        (Call::FetchBlock(_) | Call::FetchWithin { .. } | Call::Pull { .. } | Call::PullReferences { .. }, _) => None,
        (Call::Digest(_) | Call::Leaves(_) | Call::Items, _) => None,
        (Call::Report(_) | Call::Forget(_) | Call::Shard(_) | Call::Move(_) | Call::Local(_), _) => None,
    }
}

fn row_event(call: &Request<Row>, reply: &Reply<Row>) -> Option<&'static str> {
    match (call, reply) {
        (_, Reply::Gated) => Some("a closed gate rejected an object"),
        (_, Reply::TooFarAhead) => Some("a stamp was too far ahead"),
        (Request::Write(_), Reply::Nack { .. }) => Some("an unconditional write found a newer stamp"),
        (Request::Prepare { purpose: Purpose::Reserve { .. }, .. }, Reply::Nack { .. }) => {
            Some("a reservation was rejected")
        }
        (Request::WriteBack(_), Reply::Accept) => Some("a read wrote back"),
        (Request::WriteBack(_), Reply::Nack { .. }) => Some("a write-back was rejected"),
        (Request::Prepare { purpose: Purpose::Settle, .. }, Reply::Promise { .. }) => Some("a row was settled"),
        (Request::Prepare { purpose: Purpose::Propose, .. }, Reply::Nack { .. }) => Some("a ballot was too low"),
        (Request::Accept(_), Reply::Nack { .. }) => Some("a proposal was rejected"),
        (Request::Read(_) | Request::Write(_) | Request::WriteBack(_) | Request::Prepare { .. }, _)
        | (Request::Accept(_), _) => None,
    }
}
