//! Valid and forged traces of the pages that replicas return to a scan (for a listing) or to a pull (for a *sync*,
//! which copies a partition to a new replica).

use super::*;

/// A page with one row, whose scan started when the first write was durable.
fn page(cell: &Cell<Row>, from: &[u8], purpose: PageOf) -> Entry {
    let knowledge = knowledge();
    let view = knowledge.view(Partition(5));
    let fencing = fencing_input(&knowledge, view);
    let reading =
        Reading { durable: 10, admitted: fencing.footing.admit::<Sound>(Partition(5), view).unwrap(), shown: fencing };
    let cells = [(b"nphotos".to_vec(), cell.clone())];
    Entry::Record(Record::Page(PageStep::from_cells(reading, from.to_vec(), 3, &cells, None, purpose)))
}

/// A page for a listing.
pub(super) fn scan(cell: &Cell<Row>) -> Entry {
    let purpose =
        PageOf::Scan { to: b"o".to_vec(), gate_key: None, gate: GateState::default(), told: vec![cell.ballot()] };
    page(cell, b"n", purpose)
}

/// A page for a sync.
pub(super) fn pull(cell: &Cell<Row>) -> Entry {
    let purpose = PageOf::Pull { extent: Extent::Everything, watermark: stamp(1) };
    page(cell, b"", purpose)
}

#[test]
fn page_with_missing_or_stale_rows_is_reported() {
    let text = forged_report(|entries| {
        let page = entries[SCAN].page();
        page.cells.clear();
        let PageOf::Scan { told: reported, .. } = &mut page.of else { panic!("the page belongs to a scan") };
        reported.clear();
    });
    assert_contains(
        &text,
        &[
            "record 12: the page of node 0000000000000001 in partition 5 for a scan from row `n`",
            "input     at most 3 rows; found 0 up to the end, gate Open under 0",
            "expected  that row, or newer, where row `nphotos` was: the name of a bucket",
            "recorded  it is not among the rows",
        ],
    );
    let text = forged_report(|entries| entries[PULL].page().cells.clear());
    assert_contains(&text, &["record 13: the page of", "for a pull from row ``", "it is not among the rows"]);
    let pull_at = |time| {
        let (_, cell) = step(&Cell::default(), &Request::Write(value(time)), 0, 0);
        pull(&cell)
    };
    let text = forged_report(|entries| entries[PULL] = pull_at(2));
    assert_contains(&text, &["or newer, where row `nphotos` was", "recorded  a value under 2.0007"]);
    // The row may be as it was when the scan started, or newer than any recorded state.
    for time in [3, 9] {
        let (mut entries, _) = valid_trace();
        entries[PULL] = pull_at(time);
        let report = replay_single(&entries);
        assert!(report.is_good(), "{report}");
    }
    // A row that was not durable when the scan started may be absent.
    let (mut entries, _) = valid_trace();
    entries[PULL].page().durable = 9;
    entries[PULL].page().cells.clear();
    let report = replay_single(&entries);
    assert!(report.is_good(), "{report}");
}

#[test]
fn tombstone_missing_from_a_pull_must_be_covered_by_the_watermark() {
    let deletion = Accepted { content: Content::Tombstone, ..value(5) };
    let replay_with_watermark = |watermark| {
        let (mut entries, cell) = valid_trace();
        let (deleted, _) = step(&cell, &Request::Write(deletion.clone()), 12, 12);
        let mut page = pull(&cell);
        page.page().cells.clear();
        page.page().durable = 12;
        page.page().of = PageOf::Pull { extent: Extent::Everything, watermark: stamp(watermark) };
        entries.splice(SCAN.., [deleted, page]);
        replay_single(&entries)
    };
    assert!(replay_with_watermark(5).is_good());
    assert_contains(
        &replay_with_watermark(4).to_string(),
        &["expected  the tombstone, or a purge watermark of at least 5.0007", "recorded  the purge watermark 4.0007"],
    );
}

#[test]
fn page_that_differs_from_its_request_or_reply_is_reported() {
    let text = forged_report(|entries| entries[SCAN].page().limit = 0);
    assert_contains(&text, &["rows in order, of the range that was requested"]);
    let text = forged_report(|entries| entries[PULL].page().from = b"o".to_vec());
    assert_contains(&text, &["rows in order, of the range that was requested"]);
    let text = forged_report(|entries| {
        entries[PULL].page().of = PageOf::Pull { extent: Extent::Leaves(LeafSet::default()), watermark: stamp(1) };
    });
    assert_contains(&text, &["rows of the requested leaves", "recorded  row `nphotos`"]);
    let text = forged_report(|entries| {
        let PageOf::Scan { told: reported, .. } = &mut entries[SCAN].page().of else {
            panic!("the page belongs to a scan")
        };
        reported.clear();
    });
    assert_contains(&text, &["expected  rows under [4.0007] reported", "recorded  rows under [] reported"]);
    let text = forged_report(|entries| entries[SCAN].page().shown.asked = View::default());
    assert_contains(&text, &["epoch fencing of partition 5", "expected  rejected: the node has seen view 1-1"]);
}

#[test]
fn scan_with_a_stale_gate_is_reported() {
    let gate = |gate, time| Accepted { content: Content::Value(Row::Gate(gate)), ..value(time) };
    let replay_with_gate = |state: GateState| {
        let (mut entries, _) = valid_trace();
        let (closed, _) = step(&Cell::default(), &Request::Write(gate(Gate::Closed, 6)), 10, 10);
        let mut scan = entries[SCAN].clone();
        if let PageOf::Scan { gate_key, gate, .. } = &mut scan.page().of {
            (*gate_key, *gate) = (Some(b"nphotos".to_vec()), state);
        }
        scan.page().cells.clear();
        scan.page().bound = Some(b"n".to_vec());
        if let PageOf::Scan { told: reported, .. } = &mut scan.page().of {
            reported.clear();
        }
        entries.splice(LAYOUT_SNAPSHOT + 1.., [closed, scan]);
        replay_single(&entries)
    };
    let closed = GateState { gate: Gate::Closed, ballot: stamp(6) };
    assert!(replay_with_gate(closed).is_good());
    assert_contains(
        &replay_with_gate(GateState::default()).to_string(),
        &["the gate Closed under 6.0007, or newer", "recorded  another gate"],
    );
}

#[test]
fn sync_receiving_rows_of_other_leaves_is_reported() {
    let text = forged_report(|entries| entries[SYNC].sync().extent = Extent::Leaves(LeafSet::default()));
    assert_contains(&text, &["rows of the leaves being synced"]);
}
