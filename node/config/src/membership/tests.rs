//! Round trips of the gossip messages and of the persisted address book.

use proptest::prelude::{any, proptest};

use trellis_cluster::assert_encoding_round_trip;
use trellis_cluster::folder::NodeName;
use trellis_env::choices::Choices;
use trellis_env::choices::assert_json_round_trip;
use trellis_strategies::from_choices;

use super::connectivity::UnreachablePeer;
use super::{Contact, ContactsReply, ContactsRequest, Hint, StoredContacts};

fn contact(choices: &mut Choices) -> Contact {
    Contact { name: NodeName::arbitrary(choices), number: choices.any(), addresses: choices.any(), host: choices.any() }
}

fn hint(choices: &mut Choices) -> Hint {
    Hint { name: NodeName::arbitrary(choices), address: choices.any() }
}

fn request(choices: &mut Choices) -> ContactsRequest {
    ContactsRequest { own_contact: contact(choices), digest: choices.any() }
}

fn reply(choices: &mut Choices) -> ContactsReply {
    ContactsReply { seen_at: choices.any(), contacts: choices.list_of(contact) }
}

fn unreachable_peer(choices: &mut Choices) -> UnreachablePeer {
    UnreachablePeer { peer: NodeName::arbitrary(choices).key, for_ms: choices.any() }
}

fn stored_contacts(choices: &mut Choices) -> StoredContacts {
    StoredContacts {
        own_contact: choices.list_of(contact).pop(),
        contacts: choices.list_of(contact),
        introduced: choices.list_of(hint),
    }
}

proptest! {
    #[test]
    fn messages_and_stored_contacts_round_trip(
        request in from_choices(request),
        reply in from_choices(reply),
        stored in from_choices(stored_contacts),
        unreachable in from_choices(unreachable_peer),
        cut in any::<usize>(),
    ) {
        assert_encoding_round_trip(&request, cut);
        assert_encoding_round_trip(&reply, cut);
        assert_encoding_round_trip(&unreachable, cut);
        assert_json_round_trip(&stored, cut);
    }
}
