//! The traits of the handlers that serve the requests in the [table of messages](crate::messages).

use std::sync::Arc;

use trellis_link::{Keychain, PeerId};

use super::Replica;
use crate::framing::PeerRequest;
use crate::peers::trust::acceptance::RecallQuery;
use crate::peers::trust::{GreetingReply, GreetingRequest};

/// The handler of a request whose reply does not depend on its sender, so that a node can also serve its own.
pub(crate) trait Serve: PeerRequest {
    /// Returns `None` if the request fails, in which case a peer receives `CallReply::Failed`.
    fn serve(self, replica: &Replica) -> impl Future<Output = Option<Self::Reply>> + Send;
}

/// The handler of a request that needs more than the replica, such as the identity of its sender.
pub(crate) trait ServePeer: PeerRequest {
    /// Like [`Serve::serve`].
    fn serve_peer(self, context: &PeerContext) -> impl Future<Output = Option<Self::Reply>> + Send;
}

/// The sender of a request, and the state of the node that serves it.
pub(crate) struct PeerContext {
    pub from: PeerId,
    pub replica: Arc<Replica>,
    /// `None` if the node takes no part in rotations of the cluster secret.
    pub keychain: Option<Arc<Keychain>>,
}

impl<R: Serve> ServePeer for R {
    fn serve_peer(self, context: &PeerContext) -> impl Future<Output = Option<Self::Reply>> + Send {
        self.serve(&context.replica)
    }
}

impl ServePeer for GreetingRequest {
    async fn serve_peer(self, context: &PeerContext) -> Option<GreetingReply> {
        Some(context.replica.peer_trust()?.serve_greeting(context.from, &self))
    }
}

impl ServePeer for RecallQuery {
    async fn serve_peer(self, context: &PeerContext) -> Option<Self::Reply> {
        Some(context.replica.peer_trust()?.serve_recall(context.from))
    }
}
