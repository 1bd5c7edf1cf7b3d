//! What a node remembers of others.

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

fn book(node: u8, written: Written, addresses: &[&str]) -> Book {
    let addresses = addresses.iter().map(|address| (*address).to_owned()).collect();
    Book::open(
        written,
        name(node),
        addresses,
        "host".to_owned(),
        vec![hint(2, "two:1")],
    )
}

/// One hears all that the other knows.
fn tell(from: &Book, to: &mut Book) {
    from.contacts().into_iter().for_each(|contact| to.hear(contact));
}

#[test]
fn who_moved_outnumbers_what_it_said_before_even_if_it_forgot() {
    let (mut one, two) = (
        book(1, Written::default(), &["one:1"]),
        book(2, Written::default(), &["two:2"]),
    );
    tell(&two, &mut one);
    assert_eq!(
        one.known()[&name(2).key].1,
        ["two:2", "two:1"],
        "its own word, then the configuration's"
    );
    let stays = book(2, two.written(), &["two:2"]);
    assert_eq!(stays.mine().number, 1);
    let mut moved = book(2, two.written(), &["two:3"]);
    tell(&moved, &mut one);
    tell(&two, &mut one);
    assert_eq!(one.known()[&name(2).key].1, ["two:3", "two:1"], "the newer one stays");
    moved = book(2, Written::default(), &["two:4"]);
    tell(&one, &mut moved);
    tell(&moved, &mut one);
    assert_eq!(one.known()[&name(2).key].1[0], "two:4");
    assert_eq!(one.digest(), moved.digest());
    let again = book(1, one.written(), &["one:1"]);
    assert_eq!(again.digest(), one.digest(), "nothing is forgotten");
}

#[test]
fn two_that_speak_in_one_name_notice_it_and_one_that_moved_does_not() {
    let mut peer = book(2, Written::default(), &["two:1"]);
    let (mut one, mut copy) = (
        book(1, Written::default(), &["one:1"]),
        book(1, Written::default(), &["elsewhere:1"]),
    );
    tell(&one, &mut peer);
    tell(&peer, &mut copy);
    tell(&copy, &mut peer);
    assert_eq!(copy.take_double(), None, "it may have moved");
    for _ in 0..OUTNUMBERED_MIN {
        for book in [&mut one, &mut copy] {
            tell(&peer, book);
            tell(book, &mut peer);
        }
    }
    assert_eq!(one.take_double().unwrap().addresses, ["elsewhere:1"]);
    assert_eq!(copy.take_double().unwrap().addresses, ["one:1"]);
    assert_eq!(one.take_double(), None);
}

#[test]
fn who_does_not_know_where_it_is_asks_and_remembers() {
    let mut one = book(1, Written::default(), &[]);
    one.seen_from(IpAddr::from([127, 0, 0, 1]), 3901);
    assert_eq!(
        one.mine().addresses,
        ["127.0.0.1:3901"],
        "others may be on the same machine"
    );
    one.seen_from(IpAddr::from([192, 0, 2, 7]), 3901);
    one.seen_from(IpAddr::from([192, 0, 2, 8]), 3901);
    assert_eq!(one.mine().addresses, ["192.0.2.7:3901"]);
    let again = book(1, one.written(), &[]);
    assert_eq!((again.mine(), again.revision()), (one.mine(), 1));
    one.seen_from(IpAddr::from([192, 0, 2, 8]), 3911);
    assert_eq!(one.mine().addresses, ["192.0.2.8:3911"], "it listens elsewhere now");
}

#[test]
fn only_addresses_of_others_are_introduced_and_nonsense_is_not_heard() {
    let mut one = book(1, Written::default(), &["one:1"]);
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
        ..book(4, Written::default(), &[]).mine().clone()
    };
    one.hear(odd);
    assert_eq!(one.known().len(), 2);
    let restarted = book(1, one.written(), &["one:1"]);
    assert_eq!(restarted.known(), one.known());
}

#[test]
fn who_is_not_needed_and_not_seen_for_long_is_forgotten_despite_gossip() {
    let mut one = book(1, Written::default(), &["one:1"]);
    let (two, three, four) = (
        book(2, Written::default(), &["two:1"]),
        book(3, Written::default(), &["three:1"]),
        book(4, Written::default(), &["four:1"]),
    );
    [&two, &three, &four].iter().for_each(|other| tell(other, &mut one));
    one.introduce(hint(4, "four:2")).unwrap();
    let known = |one: &Book| {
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
    tell(&four, &mut one);
    assert_eq!(known(&one), [1, 2, 3], "others may be slower to forget");
    one.see(name(4).key, UNSEEN_MAX);
    tell(&four, &mut one);
    assert_eq!(known(&one), [1, 2, 3, 4], "it is back");
    one.forget_unseen(|_| false, UNSEEN_MAX + UNSEEN_MAX);
    assert_eq!(known(&one), [1]);
    assert!(one.known().contains_key(&name(2).key), "the configuration names it");
}

#[test]
fn who_is_dismissed_stays_away_despite_gossip_and_is_back_when_it_runs() {
    let mut one = book(1, Written::default(), &["one:1"]);
    let (mut two, three) = (
        book(2, Written::default(), &["two:1"]),
        book(3, Written::default(), &["three:1"]),
    );
    let mut late = book(4, Written::default(), &["four:1"]);
    for other in [&two, &three] {
        tell(other, &mut one);
        tell(other, &mut late);
    }
    late.introduce(hint(2, "two:9")).unwrap();
    assert_eq!(one.dismiss(name(2)), Ok(true));
    assert_eq!(one.dismiss(name(2)), Ok(false));
    let knows_it = |book: &Book| book.known().contains_key(&name(2).key) || book.contact(name(2).key).is_some();
    assert!(!knows_it(&one), "neither by its own word nor by the configuration's");
    // It moved before it went, and only some have heard of that.
    two = book(2, two.written(), &["two:2"]);
    tell(&two, &mut late);
    tell(&late, &mut one);
    assert!(!knows_it(&one) && knows_it(&late));
    tell(&one, &mut late);
    assert!(!knows_it(&late), "nor by what people said before");
    one.forget_unseen(|_| false, UNSEEN_MAX + UNSEEN_MAX);
    one = book(1, one.written(), &["one:1"]);
    tell(&two, &mut one);
    assert!(!knows_it(&one), "after a restart, and after long");
    assert_eq!(one.dismissed().collect::<Vec<_>>(), [name(2)]);

    one.introduce(hint(2, "two:3")).unwrap();
    assert_eq!(one.known()[&name(2).key].1, ["two:3"], "people look for it again");
    assert_eq!(one.dismiss(name(2)), Ok(true), "and do not");
    assert!(!knows_it(&one));

    tell(&one, &mut two);
    assert!(two.take_dismissal() && !two.take_dismissal());
    tell(&two, &mut one);
    tell(&one, &mut late);
    assert!(knows_it(&one) && knows_it(&late), "it runs");
    assert_eq!(one.dismissed().count(), 0);
    assert_eq!(one.digest(), late.digest());
}

#[test]
fn there_is_a_limit_to_what_is_remembered() {
    let mut one = book(1, Written::default(), &[]);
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
    let mut one = book(1, Written::default(), &[]);
    let changes: [fn(&mut Book); 5] = [
        |one| tell(&book(3, Written::default(), &["three:3"]), one),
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
