//! Valid and forged traces of listings and syncs.
//!
//! A *sync* copies a partition to a node for a new layout; see `docs/design/layouts.md`.
//!
//! In the records, a `Told` event is an input to a state machine together with its output.

use super::*;

/// A page of two rows, the second of which is missing on one replica.
pub(super) fn listing() -> Entry {
    let view = knowledge().view(Partition(5));
    let sets = knowledge().replica_sets::<Sound>(Partition(5), view);
    let scanned = |keys: &[&[u8]]| Scanned {
        rows: keys.iter().map(|key| (key.to_vec(), value(3))).collect(),
        bound: None,
        gate: GateState::default(),
    };
    let listing: Listing<RowKey, Row, Sound> = Listing::new(sets.clone(), ReplyFilter::All);
    let run = ListingRun {
        partition: Partition(5),
        view,
        sets,
        counted: ReplyFilter::All,
        from: b"n".to_vec(),
        to: b"o".to_vec(),
        limit: 2,
        events: NODES.map(ListingEvent::Requested).to_vec(),
    };
    recorded(listing, run, |listing| {
        listing.on((NODES[0], scanned(&[b"na", b"nb"])));
        listing.on((NODES[1], scanned(&[b"na"])));
    })
}

/// A sync that finds one row, on which all sources agree.
pub(super) fn sync() -> Entry {
    let sources = Sources::of::<Sound>(&knowledge(), NODES[0], Partition(5), layout::Health::Whole);
    let cell = Cell { promised: stamp(3), accepted: Some(value(3)) };
    let sync: Sync<RowKey, Row, Sound> = Sync::new(sources.clone());
    let run = SyncRun { sources, extent: Extent::Everything, events: Vec::new() };
    recorded(sync, run, |sync| {
        sync.on(layout::SyncInput::Start);
        for node in &NODES[1..] {
            let page = pulled_rows([(b"na".to_vec(), cell.clone())], stamp(1), 9);
            sync.on(layout::SyncInput::Pulled(1, *node, page));
        }
        sync.on(layout::SyncInput::Raised);
        sync.on(layout::SyncInput::Copied(Vec::new()));
    })
}

#[test]
fn wrongly_merged_or_requested_listing_is_reported() {
    let text = forged_report(|entries| {
        let ListingEvent::Scanned(_, _, ListingStep::Done(page)) = &mut entries[LISTING].listing().events[4] else {
            panic!("the second reply completes the page");
        };
        page.suspects.clear();
    });
    assert_contains(
        &text,
        &[
            "record 5: a listing from row `n` in partition 5 at node 0000000000000001",
            "input     node 0000000000000002 returns 1 rows",
            "expected  a page of 2 rows up to the end, 1 of them to be read again; row `nb` is a value of operation 09090909",
            "recorded  a page of 2 rows up to the end, 0 of them",
        ],
    );
    let text = forged_report(|entries| _ = entries[LISTING].listing().events.remove(1));
    assert_contains(&text, &["node 0000000000000002 queried as well"]);
    let text = forged_report(|entries| {
        let events = &mut entries[LISTING].listing().events;
        events[4] = events[3].clone();
    });
    assert_contains(&text, &["replies only from queried nodes, and one from each"]);
    let text = forged_report(|entries| {
        let ListingEvent::Scanned(_, page, _) = &mut entries[LISTING].listing().events[3] else {
            panic!("this event is the first reply");
        };
        page.rows.reverse();
    });
    assert_contains(&text, &["rows in order, of the range"]);
    let (mut entries, _) = valid_trace();
    entries[LISTING].listing().events[4] = ListingEvent::LeftOut;
    let report = replay_single(&entries);
    assert!(report.is_good() && report.tally.cut_off == 1, "{report}");
}

#[test]
fn wrong_sync_step_is_reported() {
    let text = forged_report(|entries| {
        let SyncEvent::Stepped(_, SyncStep::Copy(rows)) = &mut entries[SYNC].sync().events[3] else {
            panic!("the sync copies the pulled rows");
        };
        rows[0].1.ballot = stamp(2);
    });
    assert_contains(
        &text,
        &[
            "record 6: a sync of partition 5 at node 0000000000000001",
            "input     the purge watermark is raised",
            "expected  copy 1 rows; row `na` is a value of operation 09090909 under 3.0007",
            "recorded  copy 1 rows; row `na` is a value of operation 09090909 under 2.0007",
        ],
    );
    let text = forged_report(|entries| _ = entries[SYNC].sync().events.remove(3));
    assert_contains(&text, &["input     the rows are copied, except 0", "the purge watermark raised first"]);
    let text = forged_report(|entries| {
        let events = &mut entries[SYNC].sync().events;
        events[2] = events[1].clone();
    });
    assert_contains(&text, &["returns 1 rows in round 1, purge watermark 1.0007", "and one from each"]);
    let text = forged_report(|entries| {
        let events = &mut entries[SYNC].sync().events;
        events.push(SyncEvent::Stepped(SyncInput::StragglerTimeout, SyncStep::Wait));
    });
    assert_contains(&text, &["nothing after the end"]);
}
