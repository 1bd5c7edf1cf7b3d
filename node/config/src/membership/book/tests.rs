//! Tests of the address book.

use super::*;

fn name(node: u8) -> NodeName {
    NodeName { key: PeerId([node; 32]), disk: [node; 16] }
}

fn hint(node: u8, address: &str) -> Hint {
    let address = address.to_owned();
    Hint { name: name(node), address }
}

fn book(node: u8, stored: StoredContacts, addresses: &[&str]) -> AddressBook {
    let addresses = addresses.iter().map(|address| (*address).to_owned()).collect();
    AddressBook::open(stored, name(node), addresses, "host".to_owned(), vec![hint(2, "two:1")])
}

/// Merges all entries of `from` into `to`.
fn gossip(from: &AddressBook, to: &mut AddressBook) {
    from.contacts().into_iter().for_each(|contact| to.merge(contact));
}

#[test]
fn moved_node_supersedes_its_old_entry_even_without_its_file() {
    let mut book1 = book(1, StoredContacts::default(), &["one:1"]);
    let book2 = book(2, StoredContacts::default(), &["two:2"]);
    gossip(&book2, &mut book1);
    assert_eq!(book1.known_peers()[&name(2).key].1, ["two:2", "two:1"], "advertised addresses precede configured ones");
    let unmoved = book(2, book2.to_stored(), &["two:2"]);
    assert_eq!(unmoved.own_contact().number, 1);
    let mut moved = book(2, book2.to_stored(), &["two:3"]);
    gossip(&moved, &mut book1);
    gossip(&book2, &mut book1);
    assert_eq!(book1.known_peers()[&name(2).key].1, ["two:3", "two:1"], "the newer entry wins");
    moved = book(2, StoredContacts::default(), &["two:4"]);
    gossip(&book1, &mut moved);
    gossip(&moved, &mut book1);
    assert_eq!(book1.known_peers()[&name(2).key].1[0], "two:4");
    assert_eq!(book1.digest(), moved.digest());
    let restarted = book(1, book1.to_stored(), &["one:1"]);
    assert_eq!(restarted.digest(), book1.digest(), "all entries survive a restart");
}

#[test]
fn duplicate_node_is_detected_but_moved_node_is_not() {
    let mut peer = book(2, StoredContacts::default(), &["two:1"]);
    let mut book1 = book(1, StoredContacts::default(), &["one:1"]);
    let mut copy = book(1, StoredContacts::default(), &["elsewhere:1"]);
    gossip(&book1, &mut peer);
    gossip(&peer, &mut copy);
    gossip(&copy, &mut peer);
    assert_eq!(copy.take_duplicate(), None, "a single conflict can be caused by a move");
    for _ in 0..DUPLICATE_MIN_CONFLICTS {
        for book in [&mut book1, &mut copy] {
            gossip(&peer, book);
            gossip(book, &mut peer);
        }
    }
    assert_eq!(book1.take_duplicate().unwrap().addresses, ["elsewhere:1"]);
    assert_eq!(copy.take_duplicate().unwrap().addresses, ["one:1"]);
    assert_eq!(book1.take_duplicate(), None);
}

#[test]
fn node_without_an_address_adopts_and_persists_the_observed_one() {
    let mut book1 = book(1, StoredContacts::default(), &[]);
    book1.record_observed_address(IpAddr::from([127, 0, 0, 1]), 3901);
    assert_eq!(book1.own_contact().addresses, ["127.0.0.1:3901"], "peers may be on the same machine");
    book1.record_observed_address(IpAddr::from([192, 0, 2, 7]), 3901);
    book1.record_observed_address(IpAddr::from([192, 0, 2, 8]), 3901);
    assert_eq!(book1.own_contact().addresses, ["192.0.2.8:3901"], "the node was renumbered");
    let restarted = book(1, book1.to_stored(), &[]);
    assert_eq!((restarted.own_contact(), restarted.revision()), (book1.own_contact(), 1));
    book1.record_observed_address(IpAddr::from([192, 0, 2, 8]), 3911);
    assert_eq!(book1.own_contact().addresses, ["192.0.2.8:3911"], "the port has changed");
}

#[test]
fn observed_addresses_follow_the_configured_one_with_its_port_and_one_of_each_kind() {
    let mut book1 = book(1, StoredContacts::default(), &["192.0.2.1:4000"]);
    let mut observe = |address: &str| {
        book1.record_observed_address(address.parse().unwrap(), 3901);
        (book1.own_contact().number, book1.own_contact().addresses.join(" "))
    };
    for unchanged in ["192.0.2.1", "127.0.0.1"] {
        assert_eq!(observe(unchanged), (1, "192.0.2.1:4000".to_owned()));
    }
    observe("192.168.1.5");
    observe("192.0.2.2");
    observe("2001:db8::1");
    let all = "192.0.2.1:4000 192.0.2.3:4000 [2001:db8::1]:4000 192.168.1.5:4000";
    assert_eq!(observe("192.0.2.3"), (5, all.to_owned()));
    assert_eq!(observe("fd00::1"), (5, all.to_owned()), "an entry has at most four");
    assert!(!observe("192.0.2.1").1.contains("192.0.2.3"));
}

#[test]
fn own_and_malformed_addresses_are_rejected() {
    let mut book1 = book(1, StoredContacts::default(), &["one:1"]);
    for address in ["two", "two:0", ":1", "two:x", "two three:1", "two:70000"] {
        assert_eq!(book1.introduce(hint(3, address)), Err(IntroduceError::Address), "{address}");
    }
    assert_eq!(book1.introduce(hint(1, "one:1")), Err(IntroduceError::Self_));
    book1.introduce(hint(3, "[2001:db8::3]:1")).unwrap();
    assert_eq!(book1.known_peers().len(), 2);
    let malformed = Contact {
        addresses: vec!["no address".to_owned()],
        ..book(4, StoredContacts::default(), &[]).own_contact().clone()
    };
    book1.merge(malformed);
    assert_eq!(book1.known_peers().len(), 2);
    let restarted = book(1, book1.to_stored(), &["one:1"]);
    assert_eq!(restarted.known_peers(), book1.known_peers());
}

#[test]
fn unneeded_absent_node_expires_despite_gossip() {
    let mut book1 = book(1, StoredContacts::default(), &["one:1"]);
    let book2 = book(2, StoredContacts::default(), &["two:1"]);
    let book3 = book(3, StoredContacts::default(), &["three:1"]);
    let book4 = book(4, StoredContacts::default(), &["four:1"]);
    [&book2, &book3, &book4].iter().for_each(|other| gossip(other, &mut book1));
    book1.introduce(hint(4, "four:2")).unwrap();
    let listed_nodes =
        |book1: &AddressBook| book1.contacts().iter().map(|contact| contact.name.disk[0]).collect::<Vec<_>>();
    let is_needed = |peer| peer == name(3).key;
    book1.expire_unseen(is_needed, Duration::ZERO);
    let just_before_expiry = UNSEEN_MAX - Duration::from_secs(1);
    book1.expire_unseen(is_needed, just_before_expiry);
    assert_eq!(listed_nodes(&book1), [1, 2, 3, 4]);
    book1.record_seen(name(2).key, just_before_expiry);
    let revision = book1.revision();
    book1.expire_unseen(is_needed, UNSEEN_MAX);
    assert_eq!(listed_nodes(&book1), [1, 2, 3]);
    assert!(book1.revision() > revision && !book1.known_peers().contains_key(&name(4).key));
    gossip(&book4, &mut book1);
    assert_eq!(listed_nodes(&book1), [1, 2, 3], "gossip does not restore an expired entry");
    book1.record_seen(name(4).key, UNSEEN_MAX);
    gossip(&book4, &mut book1);
    assert_eq!(listed_nodes(&book1), [1, 2, 3, 4], "direct contact restores the node");
    book1.expire_unseen(|_| false, UNSEEN_MAX + UNSEEN_MAX);
    assert_eq!(listed_nodes(&book1), [1]);
    assert!(book1.known_peers().contains_key(&name(2).key), "a configured node stays known");
}

#[test]
fn forgotten_node_stays_forgotten_until_it_runs_again() {
    let mut book1 = book(1, StoredContacts::default(), &["one:1"]);
    let mut book2 = book(2, StoredContacts::default(), &["two:1"]);
    let book3 = book(3, StoredContacts::default(), &["three:1"]);
    let mut lagging = book(4, StoredContacts::default(), &["four:1"]);
    for other in [&book2, &book3] {
        gossip(other, &mut book1);
        gossip(other, &mut lagging);
    }
    lagging.introduce(hint(2, "two:9")).unwrap();
    assert_eq!(book1.add_tombstone(name(2)), Ok(true));
    assert_eq!(book1.add_tombstone(name(2)), Ok(false));
    let knows_node2 =
        |book: &AddressBook| book.known_peers().contains_key(&name(2).key) || book.contact(name(2).key).is_some();
    assert!(!knows_node2(&book1), "its entry and its configured address are ignored");
    // The node moved before it stopped, and only some peers have received its new entry.
    book2 = book(2, book2.to_stored(), &["two:2"]);
    gossip(&book2, &mut lagging);
    gossip(&lagging, &mut book1);
    assert!(!knows_node2(&book1) && knows_node2(&lagging));
    gossip(&book1, &mut lagging);
    assert!(!knows_node2(&lagging), "an earlier introduction is removed too");
    book1.expire_unseen(|_| false, UNSEEN_MAX + UNSEEN_MAX);
    book1 = book(1, book1.to_stored(), &["one:1"]);
    gossip(&book2, &mut book1);
    assert!(!knows_node2(&book1), "the tombstone survives time and a restart");
    assert_eq!(book1.tombstoned().collect::<Vec<_>>(), [name(2)]);

    book1.introduce(hint(2, "two:3")).unwrap();
    assert_eq!(book1.known_peers()[&name(2).key].1, ["two:3"], "a new introduction applies");
    assert_eq!(book1.add_tombstone(name(2)), Ok(true), "it can be forgotten again");
    assert!(!knows_node2(&book1));

    gossip(&book1, &mut book2);
    assert!(book2.take_own_tombstone() && !book2.take_own_tombstone());
    gossip(&book2, &mut book1);
    gossip(&book1, &mut lagging);
    assert!(knows_node2(&book1) && knows_node2(&lagging), "a running node rejoins");
    assert_eq!(book1.tombstoned().count(), 0);
    assert_eq!(book1.digest(), lagging.digest());
}

#[test]
fn number_of_contacts_is_bounded() {
    let mut book1 = book(1, StoredContacts::default(), &[]);
    for number in 0..=CONTACTS_MAX as u64 {
        let mut key = [0xff; 32];
        key[..8].copy_from_slice(&number.to_le_bytes());
        book1.merge(Contact { name: NodeName { key: PeerId(key), disk: [0; 16] }, ..book1.own_contact().clone() });
    }
    assert_eq!(book1.contacts().len(), 1 + CONTACTS_MAX);
}

#[test]
fn cached_digest_and_peers_follow_every_change() {
    let mut book1 = book(1, StoredContacts::default(), &[]);
    let changes: [fn(&mut AddressBook); 5] = [
        |book1| gossip(&book(3, StoredContacts::default(), &["three:3"]), book1),
        |book1| book1.record_observed_address([192, 0, 2, 1].into(), 1),
        |book1| book1.introduce(hint(4, "four:4")).unwrap(),
        |book1| assert_eq!(book1.add_tombstone(name(2)), Ok(true)),
        |book1| {
            book1.expire_unseen(|_| false, Duration::ZERO);
            book1.expire_unseen(|_| false, UNSEEN_MAX);
        },
    ];
    for change in changes {
        let before = (book1.digest(), book1.peers().clone());
        change(&mut book1);
        let expected = (book1.compute_digest(), book1.known_peers().into_keys().collect());
        assert_ne!(before, expected);
        assert_eq!((book1.digest(), book1.peers().clone()), expected);
    }
}
