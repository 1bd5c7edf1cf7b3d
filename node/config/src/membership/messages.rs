//! The messages about membership: `messages.txt` has every variant, as the previous release sends it.

use trellis_link::PeerId;
use trellis_strategies::Recording;

use super::connectivity::UnreachablePeer;
use super::discovery::Announcement;
use super::joining::{JoinReply, JoinRequest};
use super::peer_settings::Report;
use super::{ContactsReply, ContactsRequest};

#[test]
fn messages_keep_their_encodings() {
    let mut recording = Recording::read(concat!(env!("CARGO_MANIFEST_DIR"), "/src/membership/messages.txt"));
    recording.postcard::<ContactsRequest>("contacts");
    recording.postcard::<ContactsReply>("contacts/reply");
    recording.postcard::<Vec<UnreachablePeer>>("connectivity");
    recording.postcard::<Vec<PeerId>>("connectivity/reply");
    recording.json::<Report>("settings");
    recording.json::<JoinRequest>("join");
    recording.json::<JoinReply>("join/reply");
    // It contains the shared settings, which are also added to the reply to a join.
    recording.json::<Announcement>("discovery");
    recording.finish();
}
