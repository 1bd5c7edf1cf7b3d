//! The messages of a [rotation of the cluster secret](trellis_spec::secret). Secrets travel only in these messages and
//! in handshakes, never in rows, which a node that is being revoked can still read.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use trellis_env::CollectTree;
use trellis_env::seeded::NodeRules;
use trellis_link::{Message, PeerId};
use trellis_spec::secret::{Disclosure, History, NodeKey, SecretId};

use crate::coordinator::Coordinator;
use crate::framing::PeerRequest;
use crate::replica::serve::{PeerContext, ServePeer};

/// How long a rotation resends a request to a member that is not connected. All nodes reconnect after a switch.
pub const RECONNECT_TIME: Duration = Duration::from_secs(3);

#[derive(Serialize, Deserialize)]
pub(crate) enum SecretRequest {
    Store(History),
    Fetch(SecretId),
    ListSwitched,
}

#[derive(Serialize, Deserialize)]
pub(crate) enum SecretReply {
    Stored,
    Disclosure(Disclosure),
    /// The replier's generation, and the members that are known to have switched to it.
    Switched(u32, BTreeSet<NodeKey>),
    Failed,
}

impl ServePeer for SecretRequest {
    async fn serve_peer(self, context: &PeerContext) -> Option<SecretReply> {
        let keychain = context.keychain.as_ref()?;
        let state = keychain.state();
        Some(match self {
            SecretRequest::Store(proposal) => match keychain.store_proposal(proposal).await {
                Ok(true) => SecretReply::Stored,
                Ok(false) => SecretReply::Failed,
                Err(error) => {
                    tracing::error!(%error, "cannot take part in a rotation of the cluster secret");
                    SecretReply::Failed
                }
            },
            SecretRequest::Fetch(id) => {
                SecretReply::Disclosure(state.secrets.disclose::<NodeRules>(id, &context.from.0))
            }
            SecretRequest::ListSwitched => SecretReply::Switched(state.history().generation(), state.switched.clone()),
        })
    }
}

/// Sends a proposal to its members, and returns those on which it is durable.
pub async fn distribute(coordinator: &Coordinator, proposal: &History) -> BTreeSet<NodeKey> {
    let request = SecretRequest::Store(proposal.clone());
    let timeout = Duration::from_millis(coordinator.limits.request_deadline_ms);
    let replies = send_to_all(coordinator, proposal.members(), &request, (RECONNECT_TIME, timeout)).await;
    let stored = replies.into_iter().filter(|(_, reply)| matches!(reply, SecretReply::Stored));
    stored.map(|(member, _)| member).collect_tree()
}

/// Requests a proposal from these members, and returns the replies.
pub async fn fetch(
    coordinator: &Coordinator,
    members: &BTreeSet<NodeKey>,
    id: SecretId,
) -> BTreeMap<NodeKey, Disclosure> {
    let request = SecretRequest::Fetch(id);
    let timeout = Duration::from_millis(coordinator.limits.request_deadline_ms);
    let replies = send_to_all(coordinator, members, &request, (RECONNECT_TIME, timeout)).await;
    let disclosure = |(member, reply)| match reply {
        SecretReply::Disclosure(disclosure) => Some((member, disclosure)),
        SecretReply::Stored | SecretReply::Switched(..) | SecretReply::Failed => None,
    };
    replies.into_iter().filter_map(disclosure).collect_tree()
}

/// Queries all members, and returns those that any of them knows to have switched to the current secret of `history`.
/// A request to a member that is not connected is resent for `resend_time`.
pub async fn survey_switched(coordinator: &Coordinator, history: &History, resend_time: Duration) -> BTreeSet<NodeKey> {
    const REPLY_TIMEOUT: Duration = Duration::from_secs(1);
    let request = SecretRequest::ListSwitched;
    let mut switched = BTreeSet::new();
    let replies = send_to_all(coordinator, history.members(), &request, (resend_time, REPLY_TIMEOUT)).await;
    for (member, reply) in replies {
        if let SecretReply::Switched(generation, others) = reply
            && generation == history.generation()
        {
            switched.extend(others.into_iter().chain([member]));
        }
    }
    switched
}

async fn send_to_all(
    coordinator: &Coordinator,
    members: &BTreeSet<NodeKey>,
    request: &SecretRequest,
    timeouts: (Duration, Duration),
) -> Vec<(NodeKey, SecretReply)> {
    let message = request.to_message();
    let mut calls = Vec::new();
    for member in members {
        calls.push(send(coordinator, *member, &message, timeouts));
    }
    join_all(calls).await.into_iter().flatten().collect()
}

/// Resends a request for up to `resend_time`, and waits up to `timeout` for each reply.
async fn send(
    coordinator: &Coordinator,
    member: NodeKey,
    message: &Message,
    (resend_time, timeout): (Duration, Duration),
) -> Option<(NodeKey, SecretReply)> {
    const RESEND_DELAY: Duration = Duration::from_millis(100);
    let env = &coordinator.env;
    let until = env.clock.monotonic() + resend_time;
    loop {
        let call = coordinator.calls.call_peer(PeerId(member), message.clone());
        if let Ok(Ok(reply)) = env.timeout(timeout, call).await {
            return Some((member, SecretRequest::decode_reply(&reply)?));
        }
        if env.clock.monotonic() >= until {
            return None;
        }
        env.clock.sleep(RESEND_DELAY).await;
    }
}
