//! Round trips of the gossip messages and of the persisted address book.

use proptest::prelude::{any, proptest};
use trellis_cluster::assert_encoding_round_trip;
use trellis_cluster::folder::NodeName;
use trellis_env::choices::Choices;
use trellis_env::choices::is_kept_as_json;
use trellis_strategies::from_choices;

use super::connectivity::UnreachablePeer;
use super::{Contact, ContactsReply, ContactsRequest, Hint, StoredContacts};

fn contact(choices: &mut Choices) -> Contact {
    Contact {
        name: NodeName::arbitrary(choices),
        number: choices.any(),
        addresses: choices.any(),
        host: choices.any(),
    }
}

fn hint(choices: &mut Choices) -> Hint {
    Hint {
        name: NodeName::arbitrary(choices),
        address: choices.any(),
    }
}

fn request(choices: &mut Choices) -> ContactsRequest {
    ContactsRequest {
        mine: contact(choices),
        digest: choices.any(),
    }
}

fn reply(choices: &mut Choices) -> ContactsReply {
    ContactsReply {
        seen_at: choices.any(),
        contacts: choices.some(contact),
    }
}

fn unreachable_peer(choices: &mut Choices) -> UnreachablePeer {
    UnreachablePeer {
        peer: NodeName::arbitrary(choices).key,
        for_ms: choices.any(),
    }
}

fn written(choices: &mut Choices) -> StoredContacts {
    StoredContacts {
        mine: choices.some(contact).pop(),
        contacts: choices.some(contact),
        introduced: choices.some(hint),
    }
}

proptest! {
    #[test]
    fn messages_and_stored_contacts_round_trip(
        request in from_choices(request),
        reply in from_choices(reply),
        written in from_choices(written),
        unreachable in from_choices(unreachable_peer),
        cut in any::<usize>(),
    ) {
        assert_encoding_round_trip(&request, cut);
        assert_encoding_round_trip(&reply, cut);
        assert_encoding_round_trip(&unreachable, cut);
        is_kept_as_json(&written, cut);
    }
}
