//! One question to several replicas, whose answers are counted by the caller.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt};
use trellis_link::Lane;
use trellis_spec::peer::{Answer, Call};
use trellis_spec::quorum::NodeId;

use crate::coordinator::Coordinator;
use crate::coordinator::routing::place::Place;

/// How often it is asked whether what was said is enough now, though nobody said more: somebody may have gone away.
const GLANCE: Duration = Duration::from_secs(1);

/// What nodes said.
pub type Told<T> = BTreeMap<NodeId, T>;

impl Coordinator {
    /// What these said, until it is enough, or the time is over. An answer that `read` makes nothing of is as good as none.
    pub async fn poll<T>(
        &self,
        place: &Place,
        lane: Lane,
        asked: impl Iterator<Item = (NodeId, Call)>,
        within: Duration,
        read: impl Fn(Answer) -> Option<T>,
        mut is_enough: impl FnMut(&Told<T>) -> bool,
    ) -> Told<T> {
        let ask = |(node, call)| {
            let called = self.call_member(place, node, lane, call);
            async move { (node, called.await.0) }
        };
        let mut calls: FuturesUnordered<_> = asked.map(ask).collect();
        let mut told = BTreeMap::new();
        let listen = async {
            loop {
                match self.env.timeout(GLANCE, calls.next()).await {
                    Ok(Some((node, answer))) => told.extend(read(answer).map(|value| (node, value))),
                    Ok(None) => break,
                    Err(_) => {}
                }
                if is_enough(&told) {
                    break;
                }
            }
        };
        // A node that did not answer in time has said nothing.
        let _ = self.env.timeout(within, listen).await;
        told
    }
}
