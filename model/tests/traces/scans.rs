//! Valid and forged traces of the pages that replicas return.

use super::*;

/// A page with one row, whose scan started when the first write was durable.
fn page(cell: &Cell<Row>, from: &[u8], of: PageOf) -> Entry {
    let knowledge = knowledge();
    let view = knowledge.view(Partition(5));
    let shown = shown(&knowledge, view);
    let at = Reading {
        durable: 10,
        admitted: shown.footing.admit::<Sound>(Partition(5), view).unwrap(),
        shown,
    };
    let cells = [(b"nphotos".to_vec(), cell.clone())];
    Entry::Record(Record::Page(PageStep::read(at, from.to_vec(), 3, &cells, None, of)))
}

/// A page for a listing.
pub(super) fn scan(cell: &Cell<Row>) -> Entry {
    let of = PageOf::Scan {
        to: b"o".to_vec(),
        gate_key: None,
        gate: GateState::default(),
        told: vec![cell.ballot()],
    };
    page(cell, b"n", of)
}

/// A page for a sync.
pub(super) fn pull(cell: &Cell<Row>) -> Entry {
    let of = PageOf::Pull {
        extent: Extent::Everything,
        floor: stamp(1),
    };
    page(cell, b"", of)
}

#[test]
fn page_with_missing_or_stale_rows_is_reported() {
    let text = forged(|entries| {
        let page = entries[SCAN].page();
        page.cells.clear();
        let PageOf::Scan { told, .. } = &mut page.of else {
            panic!("the page belongs to a scan")
        };
        told.clear();
    });
    assert_contains(
        &text,
        &[
            "record 12: what node 0000000000000001 shows of partition 5 to a scan from row `n`",
            "input     at most 3 rows; found 0 up to the end, gate Open under 0",
            "expected  that row, or newer, where row `nphotos` was: the name of a bucket",
            "recorded  it is not among the rows",
        ],
    );
    let text = forged(|entries| entries[PULL].page().cells.clear());
    assert_contains(
        &text,
        &["record 13: what", "to a pull from row ``", "it is not among the rows"],
    );
    let held = |time| {
        let (_, cell) = step(&Cell::default(), &Request::Write(value(time)), 0, 0);
        pull(&cell)
    };
    let text = forged(|entries| entries[PULL] = held(2));
    assert_contains(
        &text,
        &["or newer, where row `nphotos` was", "recorded  held under 2.0007"],
    );
    // The row may be as it was when the scan started, or newer than any recorded state.
    for time in [3, 9] {
        let (mut entries, _) = valid_trace();
        entries[PULL] = held(time);
        let replayed = one(&entries);
        assert!(replayed.is_good(), "{replayed}");
    }
    // A row that was not durable when the scan started may be absent.
    let (mut entries, _) = valid_trace();
    entries[PULL].page().durable = 9;
    entries[PULL].page().cells.clear();
    let replayed = one(&entries);
    assert!(replayed.is_good(), "{replayed}");
}

#[test]
fn tombstone_missing_from_a_pull_must_be_covered_by_the_watermark() {
    let deletion = Accepted {
        content: Content::Tombstone,
        ..value(5)
    };
    let shown = |floor| {
        let (mut entries, left) = valid_trace();
        let (deleted, _) = step(&left, &Request::Write(deletion.clone()), 12, 12);
        let mut page = pull(&left);
        page.page().cells.clear();
        page.page().durable = 12;
        page.page().of = PageOf::Pull {
            extent: Extent::Everything,
            floor: stamp(floor),
        };
        entries.splice(SCAN.., [deleted, page]);
        one(&entries)
    };
    assert!(shown(5).is_good());
    assert_contains(
        &shown(4).to_string(),
        &[
            "expected  the tombstone, or a floor of at least 5.0007",
            "recorded  the floor 4.0007",
        ],
    );
}

#[test]
fn page_that_differs_from_its_request_or_reply_is_reported() {
    let text = forged(|entries| entries[SCAN].page().limit = 0);
    assert_contains(&text, &["rows in order, of the range that was requested"]);
    let text = forged(|entries| entries[PULL].page().from = b"o".to_vec());
    assert_contains(&text, &["rows in order, of the range that was requested"]);
    let text = forged(|entries| {
        entries[PULL].page().of = PageOf::Pull {
            extent: Extent::Leaves(LeafSet::default()),
            floor: stamp(1),
        };
    });
    assert_contains(&text, &["rows of the requested leaves", "recorded  row `nphotos`"]);
    let text = forged(|entries| {
        let PageOf::Scan { told, .. } = &mut entries[SCAN].page().of else {
            panic!("the page belongs to a scan")
        };
        told.clear();
    });
    assert_contains(
        &text,
        &[
            "expected  rows under [4.0007] reported",
            "recorded  rows under [] reported",
        ],
    );
    let text = forged(|entries| entries[SCAN].page().shown.asked = View::default());
    assert_contains(
        &text,
        &[
            "epoch fencing of partition 5",
            "expected  rejected: the node has seen view 1-1",
        ],
    );
}

#[test]
fn scan_with_a_stale_gate_is_reported() {
    let gate = |gate, time| Accepted {
        content: Content::Value(Row::Gate(gate)),
        ..value(time)
    };
    let seen = |state: GateState| {
        let (mut entries, _) = valid_trace();
        let (closed, _) = step(&Cell::default(), &Request::Write(gate(Gate::Closed, 6)), 10, 10);
        let mut scan = entries[SCAN].clone();
        if let PageOf::Scan { gate_key, gate, .. } = &mut scan.page().of {
            (*gate_key, *gate) = (Some(b"nphotos".to_vec()), state);
        }
        scan.page().cells.clear();
        scan.page().bound = Some(b"n".to_vec());
        if let PageOf::Scan { told, .. } = &mut scan.page().of {
            told.clear();
        }
        entries.splice(KNOWN + 1.., [closed, scan]);
        one(&entries)
    };
    let closed = GateState {
        gate: Gate::Closed,
        ballot: stamp(6),
    };
    assert!(seen(closed).is_good());
    assert_contains(
        &seen(GateState::default()).to_string(),
        &["the gate Closed under 6.0007, or newer", "recorded  another gate"],
    );
}

#[test]
fn sync_receiving_rows_of_other_leaves_is_reported() {
    let text = forged(|entries| entries[SYNC].sync().extent = Extent::Leaves(LeafSet::default()));
    assert_contains(&text, &["rows of the leaves being synced"]);
}
