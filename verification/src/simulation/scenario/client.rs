//! The clients that send the operations of a [scenario](super).

use std::sync::Arc;

use bytes::Bytes;
use trellis_s3api::store::Reader;
use trellis_spec::layout::Layout;

use super::election;
use super::gc::Inquiry;
use crate::history::{Condition, Outcome};
use crate::simulation::clients::session::{ObjectPath, Session};

/// The request of one operation.
pub(super) enum ClientRequest {
    Put(Condition),
    Delete(Condition),
    Get,
    List,
    RemoveBucket,
    /// Copies an object that was opened earlier.
    Copy(Reader),
    /// The collector checks whether a version is dead, that is, can never be read again.
    Inquiry(Inquiry),
    /// An operator proposes this as the next layout.
    Election(Box<Layout>),
    /// The model's operation has no corresponding client request.
    Nothing,
}

/// The client of one operation, and the node to which it sends its request.
pub(crate) struct Client {
    pub(crate) session: Arc<Session>,
    pub(crate) node: usize,
    pub(crate) path: ObjectPath,
    pub(crate) body: (Bytes, String),
}

impl Client {
    pub(crate) async fn send(self, client_request: ClientRequest) -> Outcome {
        const PAGE_KEYS_MAX: usize = 1_000;
        let Client { session, node, path, body } = self;
        match client_request {
            ClientRequest::Put(condition) => session.put_body(node, &path, body, condition).await,
            ClientRequest::Delete(condition) => session.delete(node, &path, condition).await,
            ClientRequest::Get => session.get(node, &path).await,
            ClientRequest::List => {
                let start = ObjectPath { key: String::new(), ..path };
                session.list(node, &start, "", PAGE_KEYS_MAX).await
            }
            ClientRequest::RemoveBucket => session.remove_bucket(node, &path.bucket).await,
            ClientRequest::Copy(source) => session.copy_opened(node, source, &path, Condition::Always).await,
            ClientRequest::Inquiry(inquiry) => inquiry.send(&session.world.cluster, node).await,
            ClientRequest::Election(candidate) => election::propose(&session.world.cluster, node, *candidate).await,
            ClientRequest::Nothing => Outcome::Failed { reason: "the operation has no client request".to_owned() },
        }
    }
}
