//! The table of the messages between replicas, from which their encoding, dispatch and recording are generated.
//!
//! Three requests have no row, and the module `service` serves them by hand: `ENVELOPE` and `HOLD` are on the path of every
//! client request, and `STORE_FROM` checks the peer's access twice.
//!
//! Each module defines its own requests, and implements `Serve` for them. The table gives each request its tag, framing
//! and reply type, so that `Calls::ask` can send it without importing a later module.
//!
//! # Recorded messages
//!
//! The files named `messages.txt`, in this crate and in others, hold each peer message as the previous release sends
//! it. The tests `messages_keep_their_encodings` check that every line decodes, and encodes to the same value.
//!
//! - **Never change a line.** Delete one only if neither release sends that message.
//! - The types in the table are checked automatically. Add any other type to [`visit_messages`], or to the test beside
//!   its file. The failing test prints the lines to add.
//! - To record a new release, empty the files, and paste that output.
//!
//! `tests/unit/framing.txt` holds a complete request and reply for each message. Add a request for a new one to
//! `framing.rs` beside it. Record the file with this command, and check that the previous release accepts every changed
//! line:
//!
//! ```sh
//! UPDATE_DOCS=1 cargo test --workspace --test unit framing
//! ```

use std::time::Duration;

use bytes::Bytes;
use trellis_env::Boxed;
use trellis_env::tags::message;
use trellis_link::Message;
use trellis_spec::events::OrderReply;
use trellis_spec::healing::Observation;
use trellis_spec::hold::HoldId;
use trellis_spec::listing::Tombstones;
use trellis_spec::peer::{CallReply, Envelope};
use trellis_spec::register::Reply;
use trellis_spec::row::Row;

use crate::bandwidth::{ChargeReads, LimitQuery, Reservation, UplinkQuery, UplinkReport};
use crate::blocks::block_store::{BlockState, VerifiedBlock};
use crate::event_peers::EventQueries;
use crate::framing::{
    Framing, FramingError, Json, JsonBody, JsonVariant, MessageVisitor, Page, PeerRequest, RawBody, TagOnly, Tagged,
    Untagged, Variant, WithBody,
};
use crate::gossip::{LayoutRequest, LayoutResponse};
use crate::health::audits::{AuditQuery, AuditReply};
use crate::health::bulletin::BulletinQuery;
use crate::health::condition::{Condition, Inquiry};
use crate::health::healing::HealingQuery;
use crate::health::joining::{JoiningQuery, JoiningReply};
use crate::health::losses::objects::{LostQuery, ReferencePage, UnavailableQuery};
use crate::health::losses::rows::{LostRowsPage, LostRowsQuery};
use crate::health::losses::unreadable::{HoldersQuery, HoldersReply};
use crate::health::losses::{MissingKeysPage, MissingKeysQuery};
use crate::health::traffic::{NodeHistory, TrafficQuery};
use crate::jobs::collector::notices;
use crate::jobs::handover::report::{HandoverQuery, HandoverReply};
use crate::peers::trust::acceptance::{RecallQuery, RecallReply};
use crate::peers::trust::{GreetingReply, GreetingRequest};
use crate::replica::ReplyWithBody;
use crate::replica::changes::{ChangesRequest, Fingerprints};
use crate::replica::handover::{HandoverCall, Report};
use crate::replica::holds::{Release, Unreserve};
use crate::replica::items::message::{ItemMessage, ItemReply};
use crate::replica::items::watches::{Fired, Listen};
use crate::replica::relay::StoreFrom;
use crate::replica::rows::abridged::Abridgement;
use crate::replica::rows::recent::RecentRows;
use crate::replica::rows::usage::{UsageFraming, UsageQuery, UsageReply};
use crate::replica::serve::{PeerContext, ServePeer};
use crate::replica::shares::ShareCall;
use crate::replica::usage::{RelocationCount, UsagePage};
use crate::secrets::{SecretReply, SecretRequest};

/// Implements [`PeerRequest`] for the request of each row, and defines `ROUTES` and `visit_rows`.
macro_rules! messages {
    ($(
        $tag:ident, $access:ident:
        $request:ty as $request_framing:expr => $reply:ty as $reply_framing:expr, $reply_name:expr;
    )+) => {
        $(impl PeerRequest for $request {
            type Reply = $reply;

            fn to_message(&self) -> Message {
                $request_framing.encode(message::$tag, self)
            }

            fn from_message(received: &Message) -> Result<Self, FramingError> {
                $request_framing.decode(message::$tag, received)
            }

            fn encode_reply(reply: &Self::Reply) -> Message {
                $reply_framing.encode(message::$tag, reply)
            }

            fn decode_reply(received: &Message) -> Option<Self::Reply> {
                $reply_framing.decode(message::$tag, received).ok()
            }
        })+

        const ROUTES: &[Route] = &[$(Route { tag: message::$tag, access: Access::$access, start: start::<$request> }),+];

        fn visit_rows(visitor: &mut impl MessageVisitor) {
            $(
                let name = stringify!($tag).to_lowercase();
                Framing::<$request>::visit(&$request_framing, visitor, &name);
                visit_reply::<$reply>(visitor, &$reply_framing, &name, $reply_name);
            )+
        }
    };
}

// Each row reads `TAG, access rule: Request as framing => Reply as framing, "name"`. The name identifies the reply in
// `tests/unit/messages.txt`. The handler is the request's implementation of `Serve` or `ServePeer`.
messages! {
    GREETING, AnyPeer: GreetingRequest as Tagged => GreetingReply as Untagged, "reply";
    RECALL, AnyPeer: RecallQuery as TagOnly => RecallReply as Tagged, "reply";
    GOSSIP, AnyPeer: LayoutRequest as Tagged => LayoutResponse as Untagged, "reply";
    SECRET, AnyPeer: SecretRequest as Tagged => SecretReply as Tagged, "reply";

    CONDITION, AnyPeer: AuditQuery as JsonVariant("audit") => AuditReply as Json, "audit-reply";
    CONDITION, AnyPeer: BulletinQuery as JsonVariant("bulletin") => Bytes as RawBody, UNRECORDED;
    CONDITION, AnyPeer: HandoverQuery as JsonVariant("handover") => HandoverReply as Json, "handover-reply";
    CONDITION, AnyPeer: HealingQuery as JsonVariant("healing") => Observation as JsonBody, "healing-reply";
    CONDITION, AnyPeer: HoldersQuery as JsonVariant("possible-holders") => HoldersReply as Json, "holders-reply";
    CONDITION, AnyPeer: JoiningQuery as JsonVariant("joining") => JoiningReply as Json, "joining-reply";
    CONDITION, AnyPeer: LostQuery as JsonVariant("lost") => ReferencePage as Page, "lost-reply";
    CONDITION, AnyPeer: LostRowsQuery as JsonVariant("lost-rows") => LostRowsPage as Page, "lost-rows-reply";
    CONDITION, AnyPeer: MissingKeysQuery as JsonVariant("missing-keys") => MissingKeysPage as Page, "missing-keys-reply";
    CONDITION, AnyPeer: TrafficQuery as JsonVariant("traffic") => NodeHistory as JsonBody, "traffic-reply";
    CONDITION, AnyPeer: UnavailableQuery as JsonVariant("unavailable") => ReferencePage as Page, UNRECORDED;
    // This enum has the remaining variants. It is last, because its check takes all remaining lines of the recording.
    CONDITION, AnyPeer: Inquiry as Json => Condition as Json, "reply";

    BANDWIDTH, Trusted: LimitQuery as Variant(0) => Option<u64> as Tagged, "configured-reply";
    BANDWIDTH, Trusted: Reservation as Variant(1) => u64 as Tagged, "reserve-reply";
    BANDWIDTH, Trusted: UplinkQuery as Variant(2) => UplinkReport as Tagged, "report-reply";
    BANDWIDTH, Trusted: ChargeReads as Variant(3) => Duration as Tagged, "charge-reply";

    CHANGES, Trusted: ChangesRequest as Tagged => Option<Fingerprints> as Tagged, "reply";
    EVENTS, Trusted: EventQueries as Tagged => Vec<OrderReply> as Untagged, "reply";
    GARBAGE, Trusted: notices::Request as Tagged => Vec<bool> as Tagged, "reply";
    HANDOVER, Trusted: (HandoverCall, Bytes) as WithBody(Tagged) => ReplyWithBody as WithBody(Untagged), UNRECORDED;
    RELEASE, Trusted: Release as Tagged => () as Untagged, UNRECORDED;
    SHARES, Trusted: (ShareCall, Bytes) as WithBody(Tagged) => ReplyWithBody as WithBody(Untagged), UNRECORDED;
    UNRESERVE, Trusted: Unreserve as Tagged => () as Untagged, UNRECORDED;
    USAGE, Trusted: UsageQuery as WithBody(Tagged) => UsageReply as UsageFraming, "reply";
    WATCHES, Trusted: Listen as Tagged => Fired as Untagged, "reply";
}

/// Replaces the name of a reply that has no structure, or whose type is recorded under another name.
const UNRECORDED: &str = "";

/// Who may send a request.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Access {
    /// Any peer, because the request establishes trust or explains its absence.
    AnyPeer,
    /// Only a peer that trusts this node, and only if a forced layout has excluded neither of them.
    Trusted,
}

/// The reply to a request that is being served; `None` if the request fails.
type PendingReply<'a> = Boxed<'a, Option<Message>>;

/// The part of a row that the dispatcher needs.
struct Route {
    tag: u8,
    access: Access,
    start: for<'a> fn(&'a PeerContext, &Message) -> Result<PendingReply<'a>, FramingError>,
}

fn start<'a, R: ServePeer>(context: &'a PeerContext, message: &Message) -> Result<PendingReply<'a>, FramingError> {
    let request = R::from_message(message)?;
    Ok(Box::pin(async move { Some(R::encode_reply(&request.serve_peer(context).await?)) }))
}

/// The routes with the tag of a message.
fn routes_of(message: &Message) -> impl Iterator<Item = &'static Route> {
    let tag = message.head.first().copied();
    ROUTES.iter().filter(move |route| Some(route.tag) == tag)
}

/// Whether any peer may send this message. Access is checked before the message is decoded, so all rows of its tag must
/// allow that.
pub(crate) fn is_open_to_any_peer(message: &Message) -> bool {
    routes_of(message).next().is_some() && routes_of(message).all(|route| route.access == Access::AnyPeer)
}

/// Passes a message to the handler of the first row that can decode it. Returns `None` if no row has its tag.
pub(crate) fn dispatch<'a>(
    context: &'a PeerContext,
    message: &Message,
) -> Option<Result<PendingReply<'a>, FramingError>> {
    let mut last_error = None;
    for route in routes_of(message) {
        match (route.start)(context, message) {
            Ok(pending_reply) => return Some(Ok(pending_reply)),
            Err(error) => last_error = Some(error),
        }
    }
    last_error.map(Err)
}

/// Visits every request and reply. Each name starts with that of its [tag](trellis_env::tags::message).
pub fn visit_messages(visitor: &mut impl MessageVisitor) {
    visit_rows(visitor);

    // The requests without a row.
    visitor.postcard::<Envelope>("envelope");
    visitor.postcard::<CallReply>("envelope/reply");
    visitor.postcard::<(HoldId, Envelope)>("hold");
    visitor.postcard::<StoreFrom>("store-from");

    // The values in the bodies of calls and of their replies.
    visitor.postcard::<ItemMessage>("envelope/items");
    visitor.postcard::<ItemReply>("envelope/items-reply");
    visitor.postcard::<Abridgement>("envelope/abridgement");
    visitor.postcard::<HoldId>("envelope/priority");
    visitor.postcard::<Tombstones>("envelope/omitted-tombstones");
    visitor.postcard::<Vec<usize>>("envelope/omitted-runs");
    visitor.postcard::<RecentRows>("envelope/recent-rows");
    visitor.postcard::<Reply<Row>>("envelope/unstored-vote");
    visitor.postcard::<VerifiedBlock>("handover/verify-reply");
    visitor.postcard::<Vec<Report>>("handover/report-reply");
    visitor.postcard::<RelocationCount>("handover/relocations-reply");
    visitor.postcard::<UsagePage>("handover/usage-reply");
    visitor.postcard::<BlockState>("shares/inspect-reply");
}

fn visit_reply<T>(visitor: &mut impl MessageVisitor, framing: &impl Framing<T>, tag: &str, name: &str) {
    if name != UNRECORDED {
        framing.visit(visitor, &format!("{tag}/{name}"));
    }
}
