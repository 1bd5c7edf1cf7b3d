//! Tests of checksums against independent implementations.

use bytes::Bytes;
use futures_util::future::join_all;
use proptest::collection::vec as vectors;
use proptest::prelude::{Strategy, any, prop_assert_eq, prop_oneof, proptest};

use super::batch::BatchHasher;
use super::*;

/// The results of `awscrt` 0.38 and Python's `hashlib` for the empty input, for nine digits, and for all byte values
/// repeated eight times. The last input is long enough to reach every code path of XXH3.
const REFERENCE_VALUES: [(Algorithm, [&str; 3]); 10] = [
    (Algorithm::Crc32, ["AAAAAA==", "y/Q5Jg==", "n17dWA=="]),
    (Algorithm::Crc32c, ["AAAAAA==", "4waSgw==", "XzKLMQ=="]),
    (Algorithm::Crc64Nvme, ["AAAAAAAAAAA=", "rosUhgp5mIg=", "iZ519nKzzD8="]),
    (Algorithm::Sha1, ["2jmj7l5rSw0yVb/vlWAYkK/YBwk=", "98O8HYCOBHMq32eZZczDTKeuNEE=", "8QzP3mDBfbJufYXTVmXHZh276yw="]),
    (
        Algorithm::Sha256,
        [
            "47DEQpj8HBSa+/TImW+5JCeuQeRkm5NMpJWZG3hSuFU=",
            "FeKw08M4keuw8e9gnsQZQgwg4yDOlMZfvIwzEkSOsiU=",
            "EPw8UaFS6Q5bkDGbYB2SzPNykO9Tw1/5JQdofYqRGgg=",
        ],
    ),
    (
        Algorithm::Sha512,
        [
            "z4PhNX7vuL3xVChQ1m2AB9Yg5AULVxXcg/SpIdNs6c5H0NE8XYXysP+DGNKHfuwvY7kxvUdBeoGlODJ6+SfaPg==",
            "2eZ2LdHI6vbWGzxhkvxAjU1tXxF20MKRabwk5xw/J0rSf81YEbMT1oH35V7ALXPUmclUVba1u1A6z1dPuo/+hQ==",
            "N4YOfSXZ+YQ+PccTlXNCBP0TrSM5FjJfmT487j8RNvnJZghwzEnY4H2hV2JxpsmkJGD83p2y8dLC+y2/t/SB1A==",
        ],
    ),
    (Algorithm::Md5, ["1B2M2Y8AsgTpgAmY7PhCfg==", "JfnnlDI7RTiF9RgfG2JNCw==", "FXapTWyzNN0SbLHCfxng8g=="]),
    (Algorithm::Xxhash64, ["70bbN1HY6Zk=", "jLhB20DmroM=", "aFNKSLe/X00="]),
    (Algorithm::Xxhash3, ["LQaABTjTlMI=", "ctyxi2ehff8=", "3UIEcf+WvQA="]),
    (Algorithm::Xxhash128, ["maoG0wFHmNhgAcMkRo1Jfw==", "MxGUd+3l3NXpcWQnaB1YYA==", "33Pgdo3Rg/rdQgRx/5a9AA=="]),
];

#[test]
fn checksums_match_reference_values() {
    assert_eq!(REFERENCE_VALUES.map(|(algorithm, _)| algorithm), Algorithm::ALL);
    let all_bytes: Vec<u8> = (0..=255).collect();
    for (algorithm, values) in REFERENCE_VALUES {
        let encoded_checksum = |bytes: &[u8]| Checksum::of(algorithm, bytes).to_base64();
        assert_eq!(
            [encoded_checksum(b""), encoded_checksum(b"123456789"), encoded_checksum(&all_bytes.repeat(8))],
            values
        );
        // The result must not depend on how the input is split.
        let mut hasher = algorithm.hasher();
        all_bytes.repeat(8).chunks(7).for_each(|chunk| hasher.update(chunk));
        assert_eq!(hasher.finish().to_base64(), values[2]);
    }
}

#[test]
fn header_and_element_names_follow_the_algorithm_name() {
    for algorithm in Algorithm::ALL {
        let name = algorithm.name();
        assert_eq!(algorithm.header(), format!("x-amz-checksum-{}", name.to_lowercase()));
        assert_eq!(algorithm.element(), format!("Checksum{name}"));
    }
}

proptest! {
    #[test]
    fn checksum_round_trips_through_base64(data in any::<Vec<u8>>(), cut in any::<usize>()) {
        for algorithm in Algorithm::ALL {
            let checksum = Checksum::of(algorithm, &data);
            let text = checksum.to_base64();
            prop_assert_eq!(Checksum::from_base64(algorithm, &text), Some(checksum));
            prop_assert_eq!(Checksum::from_base64(algorithm, &text[..cut % text.len()]), None);
        }
    }
}

#[test]
fn checksum_of_the_wrong_length_is_rejected() {
    for algorithm in Algorithm::ALL {
        assert_eq!(Checksum::from_base64(algorithm, "AAA="), None);
        assert_eq!(Checksum::from_base64(algorithm, "?"), None);
        assert_eq!(Algorithm::parse(&algorithm.name().to_lowercase()), Some(algorithm));
    }
}

proptest! {
    #[test]
    fn crcs_combine_and_hashes_do_not(a in any::<Vec<u8>>(), b in any::<Vec<u8>>()) {
        for algorithm in Algorithm::ALL {
            let expected = Checksum::of(algorithm, &[&a[..], &b[..]].concat());
            let combined = Checksum::of(algorithm, &a).combine(Checksum::of(algorithm, &b), b.len() as u64);
            prop_assert_eq!(combined, algorithm.supports(ChecksumKind::FullObject).then_some(expected));
        }
    }

    #[test]
    fn composite_checksum_parses_after_removing_its_part_count(data in any::<Vec<u8>>(), parts in 1..10_000_usize) {
        for (algorithm, kind) in Algorithm::ALL.into_iter().zip([ChecksumKind::FullObject, ChecksumKind::Composite].into_iter().cycle()) {
            let value = Checksum::of(algorithm, &data);
            let text = ObjectChecksum { value, kind }.to_text(parts);
            prop_assert_eq!(Checksum::from_base64(algorithm, without_parts(&text)), Some(value));
        }
    }
}

/// Generates inputs, many with lengths near MD5's block and padding boundaries, each with a chunk size.
fn streams(max_count: usize) -> impl Strategy<Value = Vec<(Vec<u8>, usize)>> {
    let length = prop_oneof![0..200_usize, 54..66_usize, 118..130_usize, 1_000..5_000_usize];
    let stream =
        (length, any::<u8>()).prop_map(|(length, first)| (0..length).map(|index| first ^ index as u8).collect());
    vectors((stream, 1..300_usize), 1..=max_count)
}

fn md5_of(bytes: &[u8]) -> [u8; 16] {
    md5::Md5::digest(bytes).into()
}

proptest! {
    #[test]
    fn md5_is_the_same_for_single_and_batched_streams(streams in streams(2 * trellis_md5::LANES + 1)) {
        let mut hashers = vec![Md5::default(); streams.len()];
        let mut chunks: Vec<_> = streams.iter().map(|(bytes, step)| bytes.chunks(*step)).collect();
        while chunks.iter().any(|chunks| chunks.len() > 0) {
            let next = chunks.iter_mut().map(|chunks| chunks.next().unwrap_or_default());
            trellis_md5::update_all(hashers.iter_mut().zip(next).collect());
        }
        for ((bytes, step), hasher) in streams.iter().zip(hashers) {
            let mut single = Md5::default();
            bytes.chunks(*step).for_each(|chunk| single.update(chunk));
            prop_assert_eq!([hasher.finish(), single.finish()], [md5_of(bytes); 2]);
        }
    }
}

#[tokio::test]
async fn batch_hashing_gives_each_body_its_own_checksums() {
    let body = |number: u8| async move {
        let algorithms = [Algorithm::Md5, Algorithm::Sha256, Algorithm::Crc64Nvme];
        let bytes = Bytes::from(vec![number; 50_000 + 10_000 * usize::from(number)]);
        let mut batch_hasher = BatchHasher::new().unwrap();
        let mut hashers = algorithms.map(Algorithm::hasher).to_vec();
        for offset in (0..bytes.len()).step_by(30_000) {
            batch_hasher.hash(&mut hashers, bytes.slice(offset..bytes.len().min(offset + 30_000))).await;
            // Interleave the bodies, so that some fall behind.
            tokio::task::yield_now().await;
        }
        batch_hasher.flush(&mut hashers).await;
        let actual: Vec<Checksum> = hashers.into_iter().map(Hasher::finish).collect();
        assert_eq!(actual, algorithms.map(|algorithm| Checksum::of(algorithm, &bytes)));
    };
    join_all((0..20).map(body)).await;
}
