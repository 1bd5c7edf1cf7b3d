//! Tests of the text form of causality tokens, and of the markers that record which writes a range poll has returned.

use alloc::string::String;

use proptest::collection::btree_set;
use proptest::prelude::{any, proptest};

use super::*;
use crate::causal::token::{DatedMarker, encode};

#[test]
fn text_form_is_stable() {
    assert_eq!(Token::default().encode(), "EJdWSzg");
    assert_eq!(token([1, 300]).encode(), "EduDDqcAAAAAAAAAAQIBqwI");
}

/// A node of 0.5.0 parses a marker with [`Marker::decode`], adds the dots that it returns, and encodes the result.
#[test]
fn date_survives_a_node_that_does_not_know_dates() {
    for date_ms in [None, Some(1_800_000_000_000)] {
        let mut dated = DatedMarker { date_ms, ..DatedMarker::default() };
        dated.seen.0.insert(dot(1, 1));
        let mut plain = Marker::decode(&dated.encode()).unwrap();
        plain.0.insert(dot(2, 7));
        dated.seen.0.insert(dot(2, 7));
        assert_eq!(DatedMarker::decode(&plain.encode()), Ok(dated));
    }
}

#[test]
fn size_depends_only_on_the_values_shown() {
    let chars = |values: u64, processes: u64| {
        let mut dots = Vec::from_iter((0..values).map(|at| dot(at % processes, 1_000_000 + at * 100)));
        dots.sort();
        Token::new(dots, true).encode().len()
    };
    assert_eq!([chars(1, 1), chars(2, 2), chars(10, 10)], [23, 39, 167]);
    assert!(chars(1_000, 3) < 2_800 && chars(4_000, 4_000) <= TOKEN_CHARS_MAX);
}

#[test]
fn malformed_text_is_rejected() {
    let marker = Marker::default().encode();
    let duplicate = encode(0x11, &[dot(1, 1), dot(1, 1)]);
    let unsorted = encode(0x11, &[dot(2, 1), dot(1, 1)]);
    let padded = token([1]).encode() + "=";
    let garage_token = "AAAAAAAAAC4AAAAAAAAABAAAAAAAAAAq";
    let endless_varint = "_".repeat(64);
    for text in ["", "A", "é", garage_token, &marker, &duplicate, &unsorted, &padded, &endless_varint] {
        assert_eq!(Token::decode(text), Err(DecodeError::Malformed), "{text}");
    }
    for text in [token([1, 2]).encode(), encode(0x20, &[dot(1, 1)]), encode(0x20, &[dot(1, 1), dot(2, 1)])] {
        assert_eq!(Marker::decode(&text), Err(DecodeError::Malformed), "{text}");
    }
    let long = "A".repeat(TOKEN_CHARS_MAX + 1);
    assert_eq!(Token::decode(&long), Err(DecodeError::TooLong(TOKEN_CHARS_MAX)));
}

proptest! {
    #![proptest_config(seeded_config())]

    #[test]
    fn text_round_trips_and_detects_corruption(
        dots in btree_set((0..3_u64, any::<u64>(), 0..64_u32), 0..8),
        has_live_value in any::<bool>(),
        at in any::<u8>(),
    ) {
        let mut dots = Vec::from_iter(dots.into_iter().map(|(by, number, shift)| dot(by, number >> shift)));
        dots.sort();
        dots.dedup();
        let mut marker = Marker::default();
        dots.iter().for_each(|dot| marker.0.insert(*dot));
        assert_eq!(Marker::decode(&marker.encode()), Ok(marker));

        let token = Token::new(dots, has_live_value);
        let mut text: String = token.encode();
        assert_eq!(Token::decode(&text), Ok(token));
        let at = usize::from(at) % text.len();
        assert_eq!(Token::decode(&text[..at]), Err(DecodeError::Malformed));
        text.replace_range(at..=at, if &text[at..=at] == "A" { "B" } else { "A" });
        assert_eq!(Token::decode(&text), Err(DecodeError::Malformed));
    }
}
