//! Removes the rows that a requester does not need from a page.
//!
//! The request is an ordinary call with an [`Abridgement`] in its body, and the body of the reply describes the omitted
//! rows.

use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use trellis_env::boxed;
use trellis_spec::listing::abridge::Abridge;
use trellis_spec::listing::{Scanned, Tombstones};
use trellis_spec::peer::{Call, CallReply};
use trellis_spec::row::{Row, RowKey};

use super::known_runs::{self, RunDigest};
use super::{RowReplica, incomplete};
use crate::replica::fencing::RequestContext;
use crate::replica::{Payload, Replica, ReplyWithBody};
use crate::wire::{decode, encode, encoded_bytes};

/// Fewer dead rows are sent, because they cost less than the round trip after a mismatch of digests.
const OMITTED_MIN_ROWS: usize = 32;
/// The limits on extending one page: the dead rows that it covers, the further pages, and the time.
const EXTENSION_MAX_ROWS: u64 = 1 << 16;
const EXTENSION_MAX_PAGES: usize = 32;
const EXTENSION_TIMEOUT: Duration = Duration::from_millis(500);

/// The rows that a replica may omit from a page.
#[derive(Serialize, Deserialize)]
pub(crate) enum Abridgement {
    /// The [dead rows](trellis_spec::listing::abridge) of a listing. The body of the reply is their digest.
    DeadRows,
    /// The [runs](known_runs) that a syncing node has. The body of the reply has the numbers of the omitted ones.
    KnownRuns(Vec<RunDigest>),
    /// All rows of a pulled page. The body of the reply lists the [recent](super::recent) ones.
    OlderRows { since_us: u64 },
}

/// A call for a page, and its abridgement.
pub(in crate::replica) struct AbridgedCall(Call, Abridgement);

type AbridgedPage = (Scanned<RowKey, Row>, Tombstones);

impl AbridgedCall {
    /// Returns `None` for all other calls. The result is boxed, because the future of every request has space for it.
    pub(in crate::replica) fn of(call: &Call, payload: &Payload) -> Option<Box<Self>> {
        let (
            Call::Scan { .. }
            | Call::Summarize { .. }
            | Call::ListCurrent(_)
            | Call::ListCurrentHeads(_)
            | Call::ListVersions { .. }
            | Call::Pull { .. },
            Payload::Received(body),
        ) = (call, payload)
        else {
            return None;
        };
        let abridgement = decode(body).ok()?;
        Some(Box::new(AbridgedCall(call.clone(), abridgement)))
    }
}

/// The digest of the dead rows that a page omits, from the body of its reply.
pub(crate) fn omitted_in(body: &[u8]) -> Tombstones {
    decode(body).unwrap_or_default()
}

impl Replica {
    /// Removes the dead rows from a page if that is worthwhile, and returns their digest.
    pub(in crate::replica) fn omit_dead_rows(&self, page: &mut dyn Abridge) -> Tombstones {
        page.abridge((self.limits.scan_max_rows / 2).clamp(2, OMITTED_MIN_ROWS))
    }
}

impl RowReplica<'_> {
    /// Abridges the reply to a call. A page with a corrupt row is left as it is.
    #[boxed]
    pub(in crate::replica) async fn abridge(
        &self,
        context: RequestContext,
        call: AbridgedCall,
        reply: CallReply,
    ) -> ReplyWithBody {
        let AbridgedCall(call, abridgement) = call;
        let (mut reply, body) = incomplete::wrap(reply);
        let mut omitted = self.replica.omit_dead_rows(match (abridgement, &mut reply) {
            (Abridgement::KnownRuns(known), CallReply::Pulled(page)) => {
                let omitted = known_runs::omit(&mut page.rows, &known);
                return (reply, encode(&omitted));
            }
            (Abridgement::OlderRows { since_us }, CallReply::Pulled(page)) => {
                let recent = self.recent_rows(context, page, since_us).await;
                return (reply, encode(&recent));
            }
            (Abridgement::DeadRows, CallReply::Scanned(page)) => page,
            (Abridgement::DeadRows, CallReply::Summaries(page)) => page,
            (Abridgement::DeadRows, CallReply::Current(page)) => &mut page.scanned,
            (Abridgement::DeadRows, CallReply::CurrentHeads(page)) => &mut page.scanned,
            (Abridgement::DeadRows, CallReply::Versions { page, .. }) => page,
            _ => return (reply, body),
        });
        if omitted.count == 0 {
            return (reply, Bytes::new());
        }
        if let CallReply::Scanned(page) = &mut reply
            && omitted.count >= page.rows.len() as u64
        {
            // A partial extension is discarded, so that slow replicas still agree. The runs that it has read are cached.
            let extension = self.extend(context, &call, (page.clone(), omitted));
            if let Ok(Some(extended)) = self.replica.env.timeout(EXTENSION_TIMEOUT, extension).await {
                (*page, omitted) = extended;
            }
        }
        (reply, encode(&omitted))
    }

    /// Fills the space that dead rows have left in a page, so that they cost no round trips. The page keeps its gate,
    /// which was read before all rows.
    async fn extend(&self, context: RequestContext, call: &Call, first: AbridgedPage) -> Option<AbridgedPage> {
        let Call::Scan { to, limit, .. } = call else {
            return None;
        };
        let (mut page, mut omitted) = first;
        let limit = self.replica.pull_limit(*limit);
        for _ in 0..EXTENSION_MAX_PAGES {
            let has_space = page.rows.len() < limit && omitted.count < EXTENSION_MAX_ROWS;
            let Some(from) = page.bound.clone().filter(|_| has_space) else {
                break;
            };
            let run = self.summarize_tombstones(context, from, to, EXTENSION_MAX_ROWS - omitted.count);
            let CallReply::Deleted(run) = run.await.ok()? else {
                return None;
            };
            omitted.add_all(run.tombstones);
            page.bound = run.until;
            let Some(from) = page.bound.clone() else { break };
            let next = self.scan::<Row>(context, &from, to, (limit - page.rows.len()) as u32, None);
            let (CallReply::Scanned(mut next), _) = incomplete::wrap(next.await.ok()?) else {
                break;
            };
            let omitted_next = self.replica.omit_dead_rows(&mut next);
            if encoded_bytes(&(&page, &next)) > self.replica.limits.scan_max_bytes {
                break;
            }
            omitted.add_all(omitted_next);
            page.rows.append(&mut next.rows);
            page.bound = next.bound;
        }
        Some((page, omitted))
    }
}
