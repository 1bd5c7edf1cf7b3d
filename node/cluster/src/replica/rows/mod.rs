//! The replica's side of the protocols on rows: registers, listings, searches, local reads, purges and syncs.

pub(crate) mod abridged;
pub(crate) mod corrupt;
pub(crate) mod incomplete;
pub mod known_runs;
pub(crate) mod local;
pub(crate) mod lost;
pub(crate) mod pull;
pub(crate) mod recent;
pub(crate) mod scan;
pub(crate) mod search;
pub mod tombstone_runs;
pub(crate) mod usage;
pub(crate) mod watermarks;

use trellis_env::seeded::NodeRules;
use trellis_spec::peer::CallReply;
use trellis_spec::register::loss::promised_ceiling;
use trellis_spec::register::{Fetch, Reply, Request};
use trellis_spec::replica::Operation;
use trellis_spec::row::Row;
use trellis_spec::shard::Header;

use super::Replica;
use super::fencing::{ReplicaError, RequestContext};
use super::step::{Location, StepRequest};

/// Serves the requests about a replica's rows.
pub struct RowReplica<'a> {
    pub(super) replica: &'a Replica,
}

impl RowReplica<'_> {
    pub(super) async fn serve_row(
        &self,
        context: RequestContext,
        header: Option<&Header>,
        key: &[u8],
        gate: Option<&[u8]>,
        request: &Request<Row>,
    ) -> Result<CallReply, ReplicaError> {
        let step_request = StepRequest {
            context,
            header,
            location: Location::Row(key),
            gate_key: gate,
            operation: Operation::Row(request),
        };
        let mut served = self.replica.serve_step(step_request).await;
        if let Some(ceiling) = promised_ceiling::<_, NodeRules>(request)
            && served.as_ref().is_err_and(ReplicaError::is_corrupt)
        {
            let promise = || self.replica.row_repair().promise_without_head(context, key, ceiling);
            let written_at = self.replica.read(promise).await?;
            self.replica.durable(written_at).await?;
            // A write may have replaced the corrupt row before the promise, and the reply must then report it.
            served = self.replica.serve_step(step_request).await;
        }
        let call_reply = served?;
        // Clients name the gate when they read an object. A read without it is a repair, or follows a body's failed
        // authentication, so the stored body is verified.
        if let (None, Request::Read(Fetch::Full), CallReply::Row { reply, .. }) = (gate, request, &call_reply)
            && let Reply::Row { accepted: Some(accepted) } = reply
        {
            let verify = || self.replica.row_repair().verify_body(context.partition, key, accepted);
            self.replica.read(verify).await;
        }
        Ok(call_reply)
    }
}
