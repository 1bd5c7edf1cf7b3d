//! Derives the reports of an owner that runs an earlier release from its ordinary replies, which include the content.

use trellis_link::{Lane, SINCE_ITEM_CALLS};
use trellis_spec::causal::{self, Dot, Response, Value};
use trellis_spec::handover::{Evidence, OwnerRow};
use trellis_spec::peer::{Call, CallReply};
use trellis_spec::quorum::NodeId;
use trellis_spec::register::{Audience, Fetch, Reply, Request};
use trellis_spec::row::{Row, RowKey};
use trellis_spec::shard;

use crate::coordinator::Coordinator;
use crate::coordinator::routing::place::Place;
use crate::replica::handover::{Report, Subject, owner_row};
use crate::replica::items::message::{ItemCall, ItemReply};

/// The report about one subject; `None` if the owner's reply proves nothing. Fails if the owner does not reply.
pub(super) async fn report(
    coordinator: &Coordinator,
    place: &Place,
    owner: NodeId,
    subject: Subject,
) -> Result<Option<Report>, Silent> {
    match subject {
        Subject::Row(key) => Ok(read_row(coordinator, place, owner, key).await?.map(Report::Row)),
        Subject::Value(key, dot) => Ok(read_value(coordinator, place, owner, key, dot)
            .await?
            .map(Report::Value)),
    }
}

/// The owner has not replied.
pub(super) struct Silent;

async fn read_row(
    coordinator: &Coordinator,
    place: &Place,
    owner: NodeId,
    key: RowKey,
) -> Result<Option<OwnerRow>, Silent> {
    let send = async |call| {
        let reply = coordinator.call_member(place, owner, Lane::Bulk, call);
        let reply = (coordinator.calls).transfer(owner, Lane::Bulk, coordinator.block_timeout(), reply);
        reply.await.map(|(reply, _)| reply).ok_or(Silent)
    };
    let read = Call::Row {
        key: key.clone(),
        gate: None,
        request: Request::Read(Fetch::Full),
    };
    let mut reply = send(read).await?;
    if matches!(reply, CallReply::Resharded { .. }) {
        reply = send(Call::Move(shard::Request::Fetch(vec![key]))).await?;
    }
    let value = if let CallReply::Row {
        reply: Reply::Row { accepted },
        ..
    } = reply
    {
        let Some(value) = accepted else {
            return Ok(Some(OwnerRow::Absent));
        };
        value
    } else if let CallReply::Move(shard::Response::Rows(mut rows)) = reply
        // This request ignores fences, but returns an absent row like a corrupt one.
        && let Some(Some(value)) = rows.pop()
    {
        value
    } else {
        return Ok(None);
    };
    let bytes = value.content.live().map_or(0, Row::inline_bytes);
    coordinator.pace_background(owner, bytes).await;
    Ok(Some(owner_row(&value)))
}

async fn read_value(
    coordinator: &Coordinator,
    place: &Place,
    owner: NodeId,
    key: RowKey,
    dot: Dot,
) -> Result<Option<Evidence>, Silent> {
    let calls = &coordinator.calls;
    if !calls.supports(owner, SINCE_ITEM_CALLS) {
        return Ok(None);
    }
    let read = ItemCall::Item(key, causal::Request::Read(Audience::All));
    let response = calls.call_items(owner, place, &read, None);
    let response = calls.transfer(owner, Lane::Bulk, coordinator.block_timeout(), response);
    let Some(ItemReply::Item(Response::Values(values))) = response.await.ok_or(Silent)?.reply else {
        return Ok(None);
    };
    let bytes = values.iter().filter_map(|value| value.entry.length).sum();
    coordinator.pace_background(owner, bytes).await;
    let content = values.iter().find(|value| value.dot == dot).map(Value::is_complete);
    let is_replaced = values.iter().any(|value| value.entry.replaces.contains(&dot));
    Ok(Some(Evidence::of_item_value(content, is_replaced)))
}
