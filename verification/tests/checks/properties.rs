//! Property tests: address books converge regardless of the order of updates, and scenarios and histories survive a
//! JSON round trip.

use std::fmt::Debug;

use proptest::collection::vec as vectors;
use proptest::prelude::{Just, Strategy, any, prop_assert, prop_assert_eq, proptest};
use serde::de::DeserializeOwned;
use trellis_model::claim::transcript::Scenario;
use trellis_model::workbench;
use trellis_model::worlds::blocks;
use trellis_node::folder::NodeName;
use trellis_node::link::PeerId;
use trellis_node::membership::{AddressBook, Contact, StoredContacts};
use trellis_node::testing::fuzzing::{Choices, is_kept_as_json};
use trellis_verification::history::Operation;

fn name(node: u8) -> NodeName {
    NodeName {
        key: PeerId([node; 32]),
        disk: [node; 16],
    }
}

fn book(node: u8) -> AddressBook {
    let addresses = vec![format!("node-{node}.example.org:3901")];
    AddressBook::open(
        StoredContacts::default(),
        name(node),
        addresses,
        "host".to_owned(),
        Vec::new(),
    )
}

/// The node and the number determine an entry, because a node never reuses a number.
fn contacts() -> impl Strategy<Value = Vec<Contact>> {
    let contact = (1..6_u8, 1..5_u64).prop_map(|(node, number)| Contact {
        name: name(node),
        number,
        addresses: vec![format!("192.0.2.{node}:{number}")],
        host: format!("host-{number}"),
    });
    vectors(contact, 0..12)
}

fn any_value<T: DeserializeOwned + Debug>() -> impl Strategy<Value = T> {
    vectors(any::<u8>(), 0..200).prop_map(|choices| Choices::of(choices).any())
}

proptest! {
    #[test]
    fn scenarios_of_all_worlds_survive_a_round_trip(
        rows in any_value::<Scenario>(),
        blocks in any_value::<Scenario<blocks::Action>>(),
        bench in any_value::<Scenario<workbench::world::Action>>(),
        cut in any::<usize>(),
    ) {
        is_kept_as_json(&rows, cut);
        is_kept_as_json(&blocks, cut);
        is_kept_as_json(&bench, cut);
    }

    #[test]
    fn history_operations_survive_a_round_trip(operation in any_value::<Operation>(), cut in any::<usize>()) {
        is_kept_as_json(&operation, cut);
    }

    #[test]
    fn address_book_is_independent_of_the_order_of_updates(
        (updates, shuffled) in contacts().prop_flat_map(|updates| (Just(updates.clone()), Just(updates).prop_shuffle())),
    ) {
        let (mut one, mut other) = (book(9), book(9));
        for contact in &updates {
            let before = one.contact(contact.name.key).map_or(0, |held| held.number);
            one.hear(contact.clone());
            let after = one.contact(contact.name.key).map_or(0, |held| held.number);
            prop_assert!(after >= before && after >= contact.number);
        }
        shuffled.iter().chain(&shuffled).for_each(|contact| other.hear(contact.clone()));
        prop_assert_eq!(one.contacts(), other.contacts());
        prop_assert_eq!(one.digest(), other.digest());
    }

    #[test]
    fn address_books_converge_after_an_exchange(mine in contacts(), theirs in contacts()) {
        let (mut one, mut other) = (book(8), book(9));
        mine.into_iter().for_each(|contact| one.hear(contact));
        theirs.into_iter().for_each(|contact| other.hear(contact));
        for contact in one.contacts() {
            other.hear(contact);
        }
        other.contacts().into_iter().for_each(|contact| one.hear(contact));
        prop_assert_eq!(one.digest(), other.digest());
        let kept = AddressBook::open(one.written(), name(8), one.mine().addresses.clone(), "host".to_owned(), Vec::new());
        prop_assert_eq!(kept.contacts(), one.contacts(), "the saved entries are restored");
    }
}
