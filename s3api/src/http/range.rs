//! Pure functions that resolve a range or a part number to the bytes of an object.

use std::ops::Range;

use super::error::{Code, S3Error};
use crate::object::ObjectInfo;

/// The bytes to send.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Extent {
    /// The entire object, with status `200`.
    Whole,
    /// A range of the object, with status `206`.
    Part(Range<u64>),
}

/// Resolves a `Range` header. As in S3, and as RFC 9110 allows, anything but a single well-formed byte range is
/// ignored.
pub(crate) fn resolve_header(text: &str, size: u64) -> Result<Extent, S3Error> {
    let Some((first, last)) = parse(text) else {
        return Ok(Extent::Whole);
    };
    let range = match (first, last) {
        (Some(first), Some(last)) if first > last => return Ok(Extent::Whole),
        (Some(first), last) => first..last.map_or(size, |last| last.saturating_add(1).min(size)),
        (None, Some(suffix)) => size.saturating_sub(suffix)..size,
        (None, None) => return Ok(Extent::Whole),
    };
    if range.is_empty() {
        return Err(S3Error::new(Code::InvalidRange)
            .field("RangeRequested", text)
            .field("ActualObjectSize", size.to_string())
            .header("content-range", format!("bytes */{size}")));
    }
    Ok(Extent::Part(range))
}

/// Parses `bytes=first-last`, in which either number may be missing.
fn parse(text: &str) -> Option<(Option<u64>, Option<u64>)> {
    let number = |text: &str| -> Option<Option<u64>> {
        let is_digits = text.bytes().all(|byte| byte.is_ascii_digit());
        if text.is_empty() { Some(None) } else { is_digits.then(|| Some(text.parse().unwrap_or(u64::MAX))) }
    };
    let (unit, range) = text.split_once('=')?;
    let (first, last) = range.trim().split_once('-')?;
    let is_bytes = unit.trim().eq_ignore_ascii_case("bytes");
    is_bytes.then_some((number(first.trim())?, number(last.trim())?))
}

/// Resolves a part number. An object that is not from a multipart upload has one part.
pub(crate) fn resolve_part(number: u32, object: &ObjectInfo) -> Result<Extent, S3Error> {
    let out_of_range = || {
        let parts = object.parts.len().max(1).to_string();
        S3Error::new(Code::InvalidPartNumber)
            .field("PartNumberRequested", number.to_string())
            .field("ActualPartCount", parts)
    };
    if object.parts.is_empty() {
        return if number == 1 { Ok(Extent::Part(0..object.size)) } else { Err(out_of_range()) };
    }
    // The number is the part's position in the object, which can differ from its number in the upload.
    let mut start = 0;
    for (position, part) in (1_u32..).zip(&object.parts) {
        if position == number {
            return Ok(Extent::Part(start..start + part.size));
        }
        start += part.size;
    }
    Err(out_of_range())
}

/// Resolves `x-amz-copy-source-range`, which must be well-formed and within the source object.
pub(crate) fn resolve_copy_source(text: &str, size: u64) -> Result<Range<u64>, S3Error> {
    let invalid = |message: String| S3Error::argument("x-amz-copy-source-range", text, message);
    match parse(text) {
        Some((Some(first), Some(last))) if first <= last && last < size => Ok(first..last + 1),
        Some((Some(first), Some(last))) if first <= last => {
            Err(invalid(format!("Range specified is not valid for source object of size: {size}")))
        }
        Some(_) | None => Err(invalid(
            "The x-amz-copy-source-range value must be of the form bytes=first-last where first and last are the \
             zero-based offsets of the first and last bytes to copy"
                .to_owned(),
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::object::{Etag, Metadata, ObjectPart, Timestamp};

    #[test]
    fn range_header_is_clamped_rejected_or_ignored() {
        let resolve = |text, size| resolve_header(text, size).map_err(|error| error.code);
        assert_eq!(resolve("bytes=0-9", 100), Ok(Extent::Part(0..10)));
        assert_eq!(resolve("bytes=90-", 100), Ok(Extent::Part(90..100)));
        assert_eq!(resolve("bytes=90-1000", 100), Ok(Extent::Part(90..100)));
        assert_eq!(resolve("bytes=-10", 100), Ok(Extent::Part(90..100)));
        assert_eq!(resolve("bytes=-1000", 100), Ok(Extent::Part(0..100)));
        assert_eq!(resolve("bytes=0-99999999999999999999999999", 100), Ok(Extent::Part(0..100)));
        assert_eq!(resolve("bytes=100-", 100), Err(Code::InvalidRange));
        assert_eq!(resolve("bytes=-0", 100), Err(Code::InvalidRange));
        assert_eq!(resolve("bytes=0-0", 0), Err(Code::InvalidRange));
        assert_eq!(resolve("bytes=-5", 0), Err(Code::InvalidRange));
        for ignored in ["bytes=9-0", "bytes=-", "bytes=a-b", "bytes=0-1,5-6", "items=0-1", "bytes", "", "bytes=+1-2"] {
            assert_eq!(resolve(ignored, 100), Ok(Extent::Whole), "{ignored}");
        }
    }

    #[test]
    fn copy_source_range_must_be_complete_and_in_bounds() {
        let resolve = |text| resolve_copy_source(text, 10).ok();
        assert_eq!(resolve("bytes=0-9"), Some(0..10));
        assert_eq!(resolve("bytes=0-10"), None);
        assert_eq!(resolve("bytes=5-"), None);
        assert_eq!(resolve("bytes=-5"), None);
        assert_eq!(resolve("0-5"), None);
    }

    #[test]
    fn part_number_selects_a_part_by_position() {
        let part = |number, size| ObjectPart { number, size, checksum: None };
        let mut object = ObjectInfo {
            size: 30,
            etag: Etag::parse("a"),
            modified: Timestamp::from_ms(0),
            metadata: Metadata::default(),
            checksum: None,
            parts: vec![part(3, 20), part(7, 10)],
        };
        assert_eq!(resolve_part(1, &object), Ok(Extent::Part(0..20)));
        assert_eq!(resolve_part(2, &object), Ok(Extent::Part(20..30)));
        assert_eq!(resolve_part(3, &object).map_err(|error| error.code), Err(Code::InvalidPartNumber));
        object.parts.clear();
        assert_eq!(resolve_part(1, &object), Ok(Extent::Part(0..30)));
        assert_eq!(resolve_part(2, &object).map_err(|error| error.code), Err(Code::InvalidPartNumber));
    }
}
