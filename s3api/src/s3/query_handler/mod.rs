//! The interface through which the embedding application serves STS and IAM.

mod parameters;
mod response;

use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;

pub use parameters::{Parameters, parse_parameters};
pub use response::{QueryError, Xml, iso_time};

use crate::access::identity::{Context, Identity};
use crate::bucket::{AccessKey, Secret};
use crate::session::{self, Session};

/// The result of an action: the content of its `Result` element. If that is empty, the element is omitted.
pub type QueryFuture<'a> = Pin<Box<dyn Future<Output = Result<Xml, QueryError>> + Send + 'a>>;

/// The actions of STS and IAM.
pub trait QueryHandler: Send + Sync {
    /// The name of an action, for metrics and logs; `None` if the action is not supported.
    fn operation(&self, service: QueryService, action: &str) -> Option<&'static str>;

    /// Authorises and runs an action. The request may be anonymous.
    fn call<'a>(&'a self, request: &'a QueryRequest) -> QueryFuture<'a>;
}

/// The service that a request is signed for. An anonymous request is for STS.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum QueryService {
    /// The Security Token Service.
    Sts,
    /// Identity and Access Management.
    Iam,
}

/// An authenticated or anonymous request.
#[derive(Debug, Clone)]
pub struct QueryRequest {
    /// The service.
    pub service: QueryService,
    /// The action, as [`QueryHandler::operation`] has named it.
    pub action: &'static str,
    /// All parameters.
    pub parameters: Parameters,
    /// The sender, if the request is signed.
    pub signer: Option<QuerySigner>,
    /// The address of the client, if it is known.
    pub address: Option<IpAddr>,
    /// Whether the client uses TLS.
    pub is_secure: bool,
    /// The condition keys of the request, for policies.
    pub context: Context,
}

/// The sender of a signed request.
#[derive(Debug, Clone)]
pub struct QuerySigner {
    /// The key, user or role whose permissions apply.
    pub key: AccessKey,
    /// The access key that signed the request, or the parent of the session that did. It differs from `key` if it signs
    /// as a user.
    pub signing_key: AccessKey,
    /// The secret that verified the signature.
    pub secret: Secret,
    /// The sender's policies; `None` for an access key without any.
    pub identity: Option<Arc<Identity>>,
    /// The session, if the request was signed with temporary credentials.
    pub session: Option<Arc<Session>>,
}

impl QuerySigner {
    /// Describes the sender, for an audit trail.
    pub fn actor(&self) -> String {
        session::actor(&self.key, &self.signing_key, self.session.as_deref())
    }
}
