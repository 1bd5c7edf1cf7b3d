//! The rounds of a [search](trellis_spec::search).

use futures_util::stream::{FuturesUnordered, StreamExt};
use trellis_env::boxed;
use trellis_env::seeded::NodeRules;
use trellis_link::Lane;
use trellis_spec::gate::Gate;
use trellis_spec::machine::Machine;
use trellis_spec::peer::{Call, CallReply, KeyRange};
use trellis_spec::row::RowKey;
use trellis_spec::search::{Hit, Request, Search, SearchStep, Section};

use crate::coordinator::Coordinator;
use crate::coordinator::routing::place::Spread;
use crate::coordinator::routing::route::is_redirection;
use crate::coordinator::rows::operations::ClusterError;

/// The result of one round.
pub struct SearchRound {
    /// Consecutive sections from the start of the range. There is at least one.
    pub sections: Vec<Section<RowKey, Hit>>,
    /// The gate, as the replicas reported it.
    pub gate: Gate,
}

impl Coordinator {
    /// Runs one round in the shard where the range starts. Returns `None` if the range must be read as ordinary pages,
    /// because too few replicas served this one.
    #[boxed]
    pub async fn search(&self, range: &KeyRange, query: &str) -> Result<Option<SearchRound>, ClusterError> {
        let mut place = self.place_key(range.bucket, &range.from, Spread::Majorities);
        let mut deadline = self.deadline_at(&place);
        'place: loop {
            let end = place.key_end().filter(|end| end.starts_with(&range.prefix)).cloned();
            let call =
                Call::Search(Box::new(Request { range: range.clone(), end: end.clone(), query: query.to_owned() }));
            let mut calls = FuturesUnordered::new();
            for member in place.sets.members() {
                let pending_reply = self.call_member(&place, member, Lane::Control, call.clone());
                calls.push(async move { (member, pending_reply.await.0) });
            }
            let mut search = Search::<_, _, NodeRules>::new(place.sets.clone(), range.from.clone());
            let mut step = SearchStep::Wait;
            let mut gate = Gate::Open;
            let mut stragglers = None;
            while step != SearchStep::Done {
                let reply = tokio::select! {
                    biased;
                    reply = calls.next() => reply,
                    () = stragglers.as_mut().unwrap_or(&mut deadline) => match step {
                        SearchStep::Wait => return Err(ClusterError::NoQuorum),
                        SearchStep::Disputed | SearchStep::Done => None,
                    },
                };
                let Some((member, call_reply)) = reply else { break };
                if is_redirection(&call_reply)
                    && let Some(moved) =
                        self.redirect(&place, &range.bucket.currents_from(&range.from), &call_reply).await
                {
                    place = moved;
                    continue 'place;
                }
                let CallReply::Searched(response) = call_reply else {
                    continue;
                };
                gate = gate.combined(response.gate);
                step = search.on((member, response.chunks));
                if step == SearchStep::Disputed {
                    // One more reply usually outvotes a lagging replica, which is cheaper than reading pages.
                    stragglers.get_or_insert_with(|| self.quorum_timer(&place));
                }
            }
            let mut sections = search.sections().unwrap_or_default();
            let Some(last) = sections.last_mut() else {
                return Ok(None);
            };
            last.end = last.end.take().or(end);
            return Ok(Some(SearchRound { sections, gate }));
        }
    }
}
