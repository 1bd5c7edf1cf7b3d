//! Property tests: address books converge regardless of the order of updates, and scenarios and histories survive a
//! JSON round trip.
//!
//! An *address book* holds the addresses of a node's peers. A *scenario* is a sequence of steps from the model checker,
//! and a *history* is a record of client requests.

use std::fmt::Debug;

use proptest::collection::vec as vec_of;
use proptest::prelude::{Just, Strategy, any, prop_assert, prop_assert_eq, proptest};
use serde::de::DeserializeOwned;
use trellis_cluster::folder::NodeName;
use trellis_config::membership::{AddressBook, Contact, StoredContacts};
use trellis_env::choices::{Choices, assert_json_round_trip};
use trellis_link::PeerId;
use trellis_model::claim::transcript::Scenario;
use trellis_model::workbench;
use trellis_model::worlds::blocks;
use trellis_verification::history::Operation;

fn name(node: u8) -> NodeName {
    NodeName { key: PeerId([node; 32]), disk: [node; 16] }
}

fn book(node: u8) -> AddressBook {
    let addresses = vec![format!("node-{node}.example.org:3901")];
    AddressBook::open(StoredContacts::default(), name(node), addresses, "host".to_owned(), Vec::new())
}

/// Updates of address book entries. The node and the update's number determine an entry, because a node never reuses a
/// number.
fn contacts() -> impl Strategy<Value = Vec<Contact>> {
    let contact = (1..6_u8, 1..5_u64).prop_map(|(node, number)| Contact {
        name: name(node),
        number,
        addresses: vec![format!("192.0.2.{node}:{number}")],
        host: format!("host-{number}"),
    });
    vec_of(contact, 0..12)
}

fn any_value<T: DeserializeOwned + Debug>() -> impl Strategy<Value = T> {
    vec_of(any::<u8>(), 0..200).prop_map(|choices| Choices::from_bytes(choices).any())
}

proptest! {
    #[test]
    fn scenarios_of_all_worlds_survive_a_round_trip(
        rows in any_value::<Scenario>(),
        blocks in any_value::<Scenario<blocks::Action>>(),
        bench in any_value::<Scenario<workbench::world::Action>>(),
        cut in any::<usize>(),
    ) {
        assert_json_round_trip(&rows, cut);
        assert_json_round_trip(&blocks, cut);
        assert_json_round_trip(&bench, cut);
    }

    #[test]
    fn history_operations_survive_a_round_trip(operation in any_value::<Operation>(), cut in any::<usize>()) {
        assert_json_round_trip(&operation, cut);
    }

    #[test]
    fn address_book_is_independent_of_the_order_of_updates(
        (updates, shuffled) in contacts().prop_flat_map(|updates| (Just(updates.clone()), Just(updates).prop_shuffle())),
    ) {
        let mut first = book(9);
        let mut second = book(9);
        for contact in &updates {
            let before = first.contact(contact.name.key).map_or(0, |entry| entry.number);
            first.merge(contact.clone());
            let after = first.contact(contact.name.key).map_or(0, |entry| entry.number);
            prop_assert!(after >= before && after >= contact.number);
        }
        shuffled.iter().chain(&shuffled).for_each(|contact| second.merge(contact.clone()));
        prop_assert_eq!(first.contacts(), second.contacts());
        prop_assert_eq!(first.digest(), second.digest());
    }

    #[test]
    fn address_books_converge_after_an_exchange(first_updates in contacts(), second_updates in contacts()) {
        let mut first = book(8);
        let mut second = book(9);
        first_updates.into_iter().for_each(|contact| first.merge(contact));
        second_updates.into_iter().for_each(|contact| second.merge(contact));
        for contact in first.contacts() {
            second.merge(contact);
        }
        second.contacts().into_iter().for_each(|contact| first.merge(contact));
        prop_assert_eq!(first.digest(), second.digest());
        let reopened = AddressBook::open(first.to_stored(), name(8), first.own_contact().addresses.clone(), "host".to_owned(), Vec::new());
        prop_assert_eq!(reopened.contacts(), first.contacts(), "the saved entries are restored");
    }
}
