//! The list of the types that this crate sends to peers, whose encodings `tests/unit/messages.txt` records.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;
use trellis_spec::events::OrderReply;
use trellis_spec::healing::Observation;
use trellis_spec::hold::HoldId;
use trellis_spec::incarnation::Position;
use trellis_spec::listing::Tombstones;
use trellis_spec::peer::{CallReply, Envelope};
use trellis_spec::register::Reply;
use trellis_spec::row::{BlockReference, BucketId, Row, VersionedKey};
use trellis_spec::stamp::Stamp;

use crate::bandwidth::{BandwidthRequest, UplinkReport};
use crate::blocks::block_store::{BlockState, VerifiedBlock};
use crate::events::EventQuery;
use crate::gossip::{LayoutRequest, LayoutResponse};
use crate::health::condition::{Condition, Inquiry};
use crate::health::{audits, joining, losses, traffic};
use crate::inventory::corrupt::LostRows;
use crate::jobs::collector::notices;
use crate::jobs::handover::report::HandoverReply;
use crate::peers::logs::Greeting;
use crate::peers::trust::GreetingReply;
use crate::peers::trust::acceptance::Standing;
use crate::replica::changes::{ChangesRequest, Fingerprints};
use crate::replica::handover::{HandoverCall, Report};
use crate::replica::items::message::{ItemMessage, ItemReply};
use crate::replica::items::watches::{Fired, Listen};
use crate::replica::relay::StoreFrom;
use crate::replica::rows::abridged::Abridgement;
use crate::replica::rows::recent::RecentRows;
use crate::replica::rows::usage::{CountReports, UsageReports, UsageRequest};
use crate::replica::shares::ShareCall;
use crate::replica::usage::{RelocationCount, UsagePage};
use crate::secrets::{SecretReply, SecretRequest};

/// Receives the type of each message, most of which are private.
pub trait MessageVisitor {
    /// Visits a head or body that is encoded with postcard.
    fn postcard<T: Serialize + DeserializeOwned>(&mut self, name: &str);

    /// Visits a head or body that is encoded as JSON.
    fn json<T: Serialize + DeserializeOwned>(&mut self, name: &str);
}

/// Visits every request and reply. Each name starts with that of its [tag](trellis_env::tags::message).
pub fn visit_messages(visitor: &mut impl MessageVisitor) {
    visit_calls(visitor);
    visit_conditions(visitor);

    visitor.postcard::<BandwidthRequest>("bandwidth");
    visitor.postcard::<Option<u64>>("bandwidth/configured-reply");
    visitor.postcard::<u64>("bandwidth/reserve-reply");
    visitor.postcard::<UplinkReport>("bandwidth/report-reply");
    visitor.postcard::<Duration>("bandwidth/charge-reply");
    visitor.postcard::<ChangesRequest>("changes");
    visitor.postcard::<Option<Fingerprints>>("changes/reply");
    visitor.postcard::<Vec<EventQuery>>("events");
    visitor.postcard::<Vec<OrderReply>>("events/reply");
    visitor.postcard::<notices::Request>("garbage");
    visitor.postcard::<Vec<bool>>("garbage/reply");
    visitor.postcard::<LayoutRequest>("gossip");
    visitor.postcard::<LayoutResponse>("gossip/reply");
    visitor.postcard::<(Greeting, bool)>("greeting");
    visitor.postcard::<GreetingReply>("greeting/reply");
    visitor.postcard::<HandoverCall>("handover");
    visitor.postcard::<VerifiedBlock>("handover/verify-reply");
    visitor.postcard::<Vec<Report>>("handover/report-reply");
    visitor.postcard::<RelocationCount>("handover/relocations-reply");
    visitor.postcard::<UsagePage>("handover/usage-reply");
    visitor.postcard::<(HoldId, Envelope)>("hold");
    visitor.postcard::<(Option<Position>, Standing)>("recall/reply");
    visitor.postcard::<HoldId>("release");
    visitor.postcard::<SecretRequest>("secret");
    visitor.postcard::<SecretReply>("secret/reply");
    visitor.postcard::<ShareCall>("shares");
    visitor.postcard::<BlockState>("shares/inspect-reply");
    visitor.postcard::<StoreFrom>("store-from");
    visitor.postcard::<Stamp>("unreserve");
    visitor.postcard::<UsageRequest>("usage");
    visitor.postcard::<UsageReports>("usage/reply");
    visitor.postcard::<(BTreeMap<BucketId, u64>, CountReports)>("usage/reply-body");
    visitor.postcard::<Listen>("watches");
    visitor.postcard::<Fired>("watches/reply");
}

/// Visits the calls to replicas, and the values in their bodies.
fn visit_calls(visitor: &mut impl MessageVisitor) {
    visitor.postcard::<Envelope>("envelope");
    visitor.postcard::<CallReply>("envelope/reply");
    visitor.postcard::<ItemMessage>("envelope/items");
    visitor.postcard::<ItemReply>("envelope/items-reply");
    visitor.postcard::<Abridgement>("envelope/abridgement");
    visitor.postcard::<HoldId>("envelope/priority");
    visitor.postcard::<Tombstones>("envelope/omitted-tombstones");
    visitor.postcard::<Vec<usize>>("envelope/omitted-runs");
    visitor.postcard::<RecentRows>("envelope/recent-rows");
    visitor.postcard::<Reply<Row>>("envelope/unstored-vote");
}

/// Visits the inquiries about a node, and their replies.
fn visit_conditions(visitor: &mut impl MessageVisitor) {
    visitor.json::<Inquiry>("condition");
    visitor.json::<Condition>("condition/reply");
    visitor.json::<audits::AuditReply>("condition/audit-reply");
    visitor.json::<HandoverReply>("condition/handover-reply");
    visitor.json::<Observation>("condition/healing-reply");
    visitor.json::<losses::unreadable::HoldersReply>("condition/holders-reply");
    visitor.json::<joining::JoiningReply>("condition/joining-reply");
    visitor.json::<losses::objects::PageHead>("condition/lost-reply");
    visitor.postcard::<Vec<BlockReference>>("condition/lost-reply-body");
    visitor.json::<losses::rows::PageHead>("condition/lost-rows-reply");
    visitor.postcard::<LostRows>("condition/lost-rows-reply-body");
    visitor.json::<losses::PageHead>("condition/missing-keys-reply");
    visitor.postcard::<Vec<VersionedKey>>("condition/missing-keys-reply-body");
    visitor.json::<traffic::NodeHistory>("condition/traffic-reply");
}
