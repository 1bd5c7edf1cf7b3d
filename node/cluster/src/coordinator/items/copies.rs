//! Reads the copies of a K2V item on single replicas, to find the content of a corrupt value without a quorum.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use trellis_env::boxed;
use trellis_link::Lane;
use trellis_spec::causal::{Request, Response, Value};
use trellis_spec::quorum::NodeId;
use trellis_spec::register::Audience;
use trellis_spec::row::{Blob, RowKey};

use crate::coordinator::Coordinator;
use crate::coordinator::routing::place::Place;
use crate::replica::items::message::{ItemCall, ItemReply};

impl Coordinator {
    /// The other replicas of a place that are connected.
    pub(crate) fn responsive_peers(&self, place: &Place) -> Vec<NodeId> {
        let mut nodes = place.sets.members();
        nodes.retain(|node| *node != self.me() && self.is_connected(*node));
        nodes
    }

    /// The values of an item on each other replica that replies, with the content that is intact there.
    #[boxed]
    pub(crate) async fn item_copies(&self, place: &Place, key: &RowKey) -> BTreeMap<NodeId, Vec<Value<Blob>>> {
        let replies = self.survey_item(place, key).await.into_iter();
        replies.filter_map(|(node, values)| Some((node, values?))).collect()
    }

    /// Like [`Self::item_copies`], but with `None` for each replica whose item row is corrupt.
    #[boxed]
    pub(crate) async fn survey_item(&self, place: &Place, key: &RowKey) -> BTreeMap<NodeId, Option<Vec<Value<Blob>>>> {
        let call = &ItemCall::Item(key.clone(), Request::Read(Audience::All));
        let timeout = Duration::from_millis(self.limits.request_deadline_ms);
        let mut reads = Vec::new();
        for node in self.responsive_peers(place) {
            reads.push(async move {
                let pending_reply = self.calls.call_items(node, place, call, None);
                let response = self.calls.transfer(node, Lane::Bulk, timeout, pending_reply).await?;
                if response.is_corrupt {
                    return Some((node, None));
                }
                let ItemReply::Item(Response::Values(values)) = response.reply? else {
                    return None;
                };
                Some((node, Some(values)))
            });
        }
        join_all(reads).await.into_iter().flatten().collect()
    }
}
