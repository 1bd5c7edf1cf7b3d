//! Abridged pages of versions merge like complete ones.

use trellis_spec::flaw::Sound;
use trellis_spec::listing::abridge::Abridge;
use trellis_spec::register::{Accepted, Content, OpId};
use trellis_spec::row::{Gate, Row};
use trellis_spec::stamp::Stamp;
use trellis_spec::version::page::{KeyListing, VersionsPage, merge_versions};
use trellis_spec::version::{Snapshot, Version, VersionId};

const STAMP: Stamp = Stamp::new(5, 1);

/// No row, a version, or one of two tombstones.
fn row(state: u8, id: VersionId) -> Option<Accepted<Version<Row>>> {
    let mut version = Version::legacy(Row::Gate(Gate::Open));
    (version.id, version.stamp) = (id, id.stamp().unwrap_or_default());
    (state > 0).then(|| Accepted {
        ballot: Stamp::new(u64::from(state), 1),
        op: OpId::default(),
        base: None,
        content: if state == 1 { Content::Value(version) } else { Content::Tombstone },
    })
}

/// A page with one key, whose snapshot the bits of `state` select.
fn page(state: u8) -> VersionsPage<Row> {
    let versions = [(VersionId::Null, state % 4), (VersionId::Stamped(STAMP), state / 4 % 4)];
    let snapshot = Snapshot {
        current: row(state / 16 % 4, VersionId::Stamped(STAMP)),
        versions: versions.into_iter().filter_map(|(id, state)| Some((id, row(state, id)?))).collect(),
        agrees: state & 64 == 0,
        bound: (state >= 128).then_some(Stamp::new(1, 1)),
    };
    let keys = vec![(vec![1], snapshot)];
    let bound = None;
    VersionsPage { keys, bound }
}

/// The keys that have versions, continue on the next page, or need a repair.
fn merge(pages: [VersionsPage<Row>; 2]) -> Vec<KeyListing<Row>> {
    let (mut keys, _) = merge_versions::<_, Sound>(pages.into(), (&[], None), 10);
    keys.retain(|key| (key.listed.as_ref()).is_none_or(|listed| !listed.versions.is_empty() || listed.bound.is_some()));
    keys
}

#[test]
fn pages_with_equal_digests_have_the_same_versions_and_repairs_as_complete_pages() {
    let abridge = |state| {
        let mut page = page(state);
        (state, page.abridge(1), page)
    };
    let pages: Vec<_> = (0..=u8::MAX).map(abridge).collect();
    assert!(pages.iter().any(|(.., page)| page.keys.is_empty()));
    for (left, digest, left_page) in &pages {
        for (right, _, right_page) in pages.iter().filter(|(_, other, _)| other == digest) {
            let expected = merge([page(*left), page(*right)]);
            assert_eq!(merge([left_page.clone(), right_page.clone()]), expected, "{left} and {right}");
        }
    }
}
