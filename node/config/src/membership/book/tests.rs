//! Tests of the address book.

use super::*;

fn name(node: u8) -> NodeName {
    NodeName {
        key: PeerId([node; 32]),
        disk: [node; 16],
    }
}

fn hint(node: u8, address: &str) -> Hint {
    let address = address.to_owned();
    Hint {
        name: name(node),
        address,
    }
}

fn book(node: u8, written: StoredContacts, addresses: &[&str]) -> AddressBook {
    let addresses = addresses.iter().map(|address| (*address).to_owned()).collect();
    AddressBook::open(
        written,
        name(node),
        addresses,
        "host".to_owned(),
        vec![hint(2, "two:1")],
    )
}

/// Merges all entries of `from` into `to`.
fn gossip(from: &AddressBook, to: &mut AddressBook) {
    from.contacts().into_iter().for_each(|contact| to.hear(contact));
}

#[test]
fn moved_node_supersedes_its_old_entry_even_without_its_file() {
    let (mut one, two) = (
        book(1, StoredContacts::default(), &["one:1"]),
        book(2, StoredContacts::default(), &["two:2"]),
    );
    gossip(&two, &mut one);
    assert_eq!(
        one.known()[&name(2).key].1,
        ["two:2", "two:1"],
        "advertised addresses precede configured ones"
    );
    let stays = book(2, two.written(), &["two:2"]);
    assert_eq!(stays.mine().number, 1);
    let mut moved = book(2, two.written(), &["two:3"]);
    gossip(&moved, &mut one);
    gossip(&two, &mut one);
    assert_eq!(one.known()[&name(2).key].1, ["two:3", "two:1"], "the newer entry wins");
    moved = book(2, StoredContacts::default(), &["two:4"]);
    gossip(&one, &mut moved);
    gossip(&moved, &mut one);
    assert_eq!(one.known()[&name(2).key].1[0], "two:4");
    assert_eq!(one.digest(), moved.digest());
    let again = book(1, one.written(), &["one:1"]);
    assert_eq!(again.digest(), one.digest(), "all entries survive a restart");
}

#[test]
fn duplicate_node_is_detected_but_moved_node_is_not() {
    let mut peer = book(2, StoredContacts::default(), &["two:1"]);
    let (mut one, mut copy) = (
        book(1, StoredContacts::default(), &["one:1"]),
        book(1, StoredContacts::default(), &["elsewhere:1"]),
    );
    gossip(&one, &mut peer);
    gossip(&peer, &mut copy);
    gossip(&copy, &mut peer);
    assert_eq!(copy.take_double(), None, "a single conflict can be caused by a move");
    for _ in 0..DUPLICATE_MIN_CONFLICTS {
        for book in [&mut one, &mut copy] {
            gossip(&peer, book);
            gossip(book, &mut peer);
        }
    }
    assert_eq!(one.take_double().unwrap().addresses, ["elsewhere:1"]);
    assert_eq!(copy.take_double().unwrap().addresses, ["one:1"]);
    assert_eq!(one.take_double(), None);
}

#[test]
fn node_without_an_address_adopts_and_persists_the_observed_one() {
    let mut one = book(1, StoredContacts::default(), &[]);
    one.seen_from(IpAddr::from([127, 0, 0, 1]), 3901);
    assert_eq!(
        one.mine().addresses,
        ["127.0.0.1:3901"],
        "peers may be on the same machine"
    );
    one.seen_from(IpAddr::from([192, 0, 2, 7]), 3901);
    one.seen_from(IpAddr::from([192, 0, 2, 8]), 3901);
    assert_eq!(one.mine().addresses, ["192.0.2.8:3901"], "the node was renumbered");
    let again = book(1, one.written(), &[]);
    assert_eq!((again.mine(), again.revision()), (one.mine(), 1));
    one.seen_from(IpAddr::from([192, 0, 2, 8]), 3911);
    assert_eq!(one.mine().addresses, ["192.0.2.8:3911"], "the port has changed");
}

#[test]
fn observed_addresses_follow_the_configured_one_with_its_port_and_one_of_each_kind() {
    let mut one = book(1, StoredContacts::default(), &["192.0.2.1:4000"]);
    let mut observe = |address: &str| {
        one.seen_from(address.parse().unwrap(), 3901);
        (one.mine().number, one.mine().addresses.join(" "))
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
    let mut one = book(1, StoredContacts::default(), &["one:1"]);
    for address in ["two", "two:0", ":1", "two:x", "two three:1", "two:70000"] {
        assert_eq!(
            one.introduce(hint(3, address)),
            Err(IntroduceError::Address),
            "{address}"
        );
    }
    assert_eq!(one.introduce(hint(1, "one:1")), Err(IntroduceError::Self_));
    one.introduce(hint(3, "[2001:db8::3]:1")).unwrap();
    assert_eq!(one.known().len(), 2);
    let odd = Contact {
        addresses: vec!["no address".to_owned()],
        ..book(4, StoredContacts::default(), &[]).mine().clone()
    };
    one.hear(odd);
    assert_eq!(one.known().len(), 2);
    let restarted = book(1, one.written(), &["one:1"]);
    assert_eq!(restarted.known(), one.known());
}

#[test]
fn unneeded_absent_node_expires_despite_gossip() {
    let mut one = book(1, StoredContacts::default(), &["one:1"]);
    let (two, three, four) = (
        book(2, StoredContacts::default(), &["two:1"]),
        book(3, StoredContacts::default(), &["three:1"]),
        book(4, StoredContacts::default(), &["four:1"]),
    );
    [&two, &three, &four].iter().for_each(|other| gossip(other, &mut one));
    one.introduce(hint(4, "four:2")).unwrap();
    let known = |one: &AddressBook| {
        one.contacts()
            .iter()
            .map(|contact| contact.name.disk[0])
            .collect::<Vec<_>>()
    };
    let is_needed = |peer| peer == name(3).key;
    one.forget_unseen(is_needed, Duration::ZERO);
    let late = UNSEEN_MAX - Duration::from_secs(1);
    one.forget_unseen(is_needed, late);
    assert_eq!(known(&one), [1, 2, 3, 4]);
    one.see(name(2).key, late);
    let revision = one.revision();
    one.forget_unseen(is_needed, UNSEEN_MAX);
    assert_eq!(known(&one), [1, 2, 3]);
    assert!(one.revision() > revision && !one.known().contains_key(&name(4).key));
    gossip(&four, &mut one);
    assert_eq!(known(&one), [1, 2, 3], "gossip does not restore an expired entry");
    one.see(name(4).key, UNSEEN_MAX);
    gossip(&four, &mut one);
    assert_eq!(known(&one), [1, 2, 3, 4], "direct contact restores the node");
    one.forget_unseen(|_| false, UNSEEN_MAX + UNSEEN_MAX);
    assert_eq!(known(&one), [1]);
    assert!(one.known().contains_key(&name(2).key), "a configured node stays known");
}

#[test]
fn forgotten_node_stays_forgotten_until_it_runs_again() {
    let mut one = book(1, StoredContacts::default(), &["one:1"]);
    let (mut two, three) = (
        book(2, StoredContacts::default(), &["two:1"]),
        book(3, StoredContacts::default(), &["three:1"]),
    );
    let mut late = book(4, StoredContacts::default(), &["four:1"]);
    for other in [&two, &three] {
        gossip(other, &mut one);
        gossip(other, &mut late);
    }
    late.introduce(hint(2, "two:9")).unwrap();
    assert_eq!(one.dismiss(name(2)), Ok(true));
    assert_eq!(one.dismiss(name(2)), Ok(false));
    let knows_it = |book: &AddressBook| book.known().contains_key(&name(2).key) || book.contact(name(2).key).is_some();
    assert!(!knows_it(&one), "its entry and its configured address are ignored");
    // The node moved before it stopped, and only some peers have received its new entry.
    two = book(2, two.written(), &["two:2"]);
    gossip(&two, &mut late);
    gossip(&late, &mut one);
    assert!(!knows_it(&one) && knows_it(&late));
    gossip(&one, &mut late);
    assert!(!knows_it(&late), "an earlier introduction is removed too");
    one.forget_unseen(|_| false, UNSEEN_MAX + UNSEEN_MAX);
    one = book(1, one.written(), &["one:1"]);
    gossip(&two, &mut one);
    assert!(!knows_it(&one), "the tombstone survives time and a restart");
    assert_eq!(one.dismissed().collect::<Vec<_>>(), [name(2)]);

    one.introduce(hint(2, "two:3")).unwrap();
    assert_eq!(one.known()[&name(2).key].1, ["two:3"], "a new introduction applies");
    assert_eq!(one.dismiss(name(2)), Ok(true), "it can be forgotten again");
    assert!(!knows_it(&one));

    gossip(&one, &mut two);
    assert!(two.take_dismissal() && !two.take_dismissal());
    gossip(&two, &mut one);
    gossip(&one, &mut late);
    assert!(knows_it(&one) && knows_it(&late), "a running node rejoins");
    assert_eq!(one.dismissed().count(), 0);
    assert_eq!(one.digest(), late.digest());
}

#[test]
fn number_of_contacts_is_bounded() {
    let mut one = book(1, StoredContacts::default(), &[]);
    for number in 0..=CONTACTS_MAX as u64 {
        let mut key = [0xff; 32];
        key[..8].copy_from_slice(&number.to_le_bytes());
        one.hear(Contact {
            name: NodeName {
                key: PeerId(key),
                disk: [0; 16],
            },
            ..one.mine().clone()
        });
    }
    assert_eq!(one.contacts().len(), 1 + CONTACTS_MAX);
}

#[test]
fn cached_digest_and_peers_follow_every_change() {
    let mut one = book(1, StoredContacts::default(), &[]);
    let changes: [fn(&mut AddressBook); 5] = [
        |one| gossip(&book(3, StoredContacts::default(), &["three:3"]), one),
        |one| one.seen_from([192, 0, 2, 1].into(), 1),
        |one| one.introduce(hint(4, "four:4")).unwrap(),
        |one| assert_eq!(one.dismiss(name(2)), Ok(true)),
        |one| {
            one.forget_unseen(|_| false, Duration::ZERO);
            one.forget_unseen(|_| false, UNSEEN_MAX);
        },
    ];
    for change in changes {
        let before = (one.digest(), one.peers().clone());
        change(&mut one);
        let expected = (one.compute_digest(), one.known().into_keys().collect());
        assert_ne!(before, expected);
        assert_eq!((one.digest(), one.peers().clone()), expected);
    }
}
