//! The fuzzing entry point for the files of a repository.

use std::collections::BTreeSet;

use bytes::Bytes;

use super::format::{Header, decode, encode, parse_lines};
use super::names::{FileId, parse_record, parse_temporary};
use super::reader::locate;
use super::{Address, Extent, Key, Retention, Snapshot};
use crate::backup::entry::{Details, Record, StoredItem, StoredVersion, header_map};

/// Passes bytes to every parser, and panics if one misbehaves. Documents are also parsed without their encryption and
/// compression, which would reject nearly every mutation.
pub fn fuzz(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    let key = Key([7; 32]);
    let _ = (Key::parse(&text), FileId::from_name(&text), parse_record(&text), parse_temporary(&text));
    let _ = (parse_lines::<Header>(data), decode::<Snapshot>(data));
    if let Ok(address) = Address::parse(&text) {
        assert_eq!(Address::parse(&address.to_string()), Ok(address));
    }
    assert!(key.decrypt("file", Bytes::copy_from_slice(data)).is_none());
    for snapshot in parse_lines::<Snapshot>(data).unwrap_or_default() {
        let _ = serde_json::from_value::<Details>(snapshot.details.clone());
        let encoded = encode(std::slice::from_ref(&snapshot)).expect("a snapshot can be encoded");
        let decoded: Vec<Snapshot> = decode(&encoded).expect("an encoded snapshot can be decoded");
        assert_eq!(decoded[0].summary, snapshot.summary);
        assert!(decoded[0].usages().keys().eq(snapshot.usages().keys()));
        let retention = Retention { daily: 0, monthly: 1 };
        assert_eq!(retention.select(&[snapshot.summary], &BTreeSet::new()).len(), 1);
    }
    round_trip::<StoredItem>(data);
    for version in round_trip::<StoredVersion>(data) {
        header_map(&version.headers);
    }
    for extents in parse_lines::<Vec<Extent>>(data).unwrap_or_default() {
        let size: u64 = extents.iter().map(Extent::length).sum();
        let located: usize = locate(&extents, size / 3..size).iter().map(|(_, range)| range.len()).sum();
        assert_eq!(located as u64, size - size / 3);
    }
}

fn round_trip<R: Record>(data: &[u8]) -> Vec<R> {
    let records: Vec<R> = parse_lines(data).unwrap_or_default();
    let encoded = encode(&records).expect("entries can be encoded");
    assert!(decode::<R>(&encoded).is_some_and(|decoded| decoded == records));
    records
}
