//! The messages between replicas, byte for byte: `messages.txt` has every variant, as the previous release sends it.
//!
//! The other messages are recorded in `node/link`, `node/config/src/membership` and `node/admin/src/notify`.

use serde::Serialize;
use serde::de::DeserializeOwned;
use trellis_cluster::framing::MessageVisitor;
use trellis_cluster::messages::visit_messages;
use trellis_cluster::wire::encode;
use trellis_env::tags::message;
use trellis_storage::StorageFault;
use trellis_strategies::Recording;

struct Checker(Recording);

impl MessageVisitor for Checker {
    fn postcard<T: Serialize + DeserializeOwned>(&mut self, name: &str) {
        self.0.postcard::<T>(name);
    }

    fn postcard_variant<T: Serialize + DeserializeOwned>(&mut self, name: &str, index: u8) {
        self.0.postcard_variant::<T>(name, index);
    }

    fn json<T: Serialize + DeserializeOwned>(&mut self, name: &str) {
        self.0.json::<T>(name);
    }

    fn json_variant<T: Serialize + DeserializeOwned>(&mut self, name: &str, variant: &str) {
        self.0.json_variant::<T>(name, variant);
    }
}

#[test]
fn messages_keep_their_encodings() {
    let mut recording = Recording::read(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/unit/messages.txt"));
    let tags = [
        message::ENVELOPE,
        message::BANDWIDTH,
        message::CONTACTS,
        message::CHANGES,
        message::EVENTS,
        message::GARBAGE,
        message::GREETING,
        message::CONDITION,
        message::HANDOVER,
        message::CONNECTIVITY,
        message::GOSSIP,
        message::HOLD,
        message::RELEASE,
        message::RECALL,
        message::SECRET,
        message::STORE_FROM,
        message::SETTINGS,
        message::SHARES,
        message::USAGE,
        message::WATCHES,
    ];
    recording.bytes("tags", &tags);
    recording.bytes("tags/unreserve", &[message::UNRESERVE]);
    recording.bytes("envelope/offer", trellis_cluster::OFFER);
    recording.bytes("encoding-version", &encode(&()));
    let faults = [
        StorageFault::ReadOnly,
        StorageFault::NoDescriptors,
        StorageFault::DiskMissing,
        StorageFault::DiskFailed,
        StorageFault::Overloaded,
    ];
    let faults = faults.map(|fault| StorageFault::encode(Some(fault)));
    recording.bytes("envelope/faults", &faults.concat());

    let mut checker = Checker(recording);
    visit_messages(&mut checker);
    checker.0.finish();
}
