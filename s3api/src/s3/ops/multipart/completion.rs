//! The body of CompleteMultipartUpload.

use crate::checksum::{Algorithm, Checksum};
use crate::http::error::{Code, S3Error};
use crate::http::xml::schema::{group, integer, token};
use crate::http::xml::{self, Element, Schema};
use crate::object::Etag;
use crate::store::multipart::{NamedPart, PART_NUMBER_MAX};

const COMPLETION: Schema =
    group("CompleteMultipartUpload", &[group("Part", &PART).required().at_most(PART_NUMBER_MAX as usize)]);

/// The children of a `Part` element. `LastModified` and `Size` are ignored: clients that resume an upload copy them
/// from the response of ListParts.
const PART: [Schema; 4 + Algorithm::ALL.len()] = {
    let mut children = [token("ETag").required(); 4 + Algorithm::ALL.len()];
    children[1] = integer("PartNumber", 1, PART_NUMBER_MAX as i64).required();
    children[2] = token("LastModified");
    children[3] = token("Size");
    let mut index = 0;
    while index < Algorithm::ALL.len() {
        children[4 + index] = token(Algorithm::ALL[index].element());
        index += 1;
    }
    children
};

/// Parses the list of parts.
pub(crate) fn parse_parts(document: &[u8]) -> Result<Vec<NamedPart>, S3Error> {
    xml::read(document, &COMPLETION)?.children("Part").map(parse_part).collect()
}

fn parse_part(part: &Element) -> Result<NamedPart, S3Error> {
    let number = part.integer("PartNumber").and_then(|number| u16::try_from(number).ok());
    let number = number.ok_or(Code::MalformedXML)?;
    let invalid = |message: String| S3Error::with(Code::InvalidPart, message).field("PartNumber", number.to_string());
    let mut checksums =
        Algorithm::ALL.into_iter().filter_map(|algorithm| Some((algorithm, part.text(algorithm.element())?)));
    let checksum = match (checksums.next(), checksums.next()) {
        (None, _) => None,
        (Some((algorithm, text)), None) => {
            let malformed =
                || invalid(format!("The {} of part {number} is not a valid Base64 checksum.", algorithm.element()));
            Some(Checksum::from_base64(algorithm, text).ok_or_else(malformed)?)
        }
        (Some(_), Some(_)) => return Err(invalid(format!("Part {number} has more than one checksum."))),
    };
    Ok(NamedPart { number, etag: Etag::parse(part.text("ETag").unwrap_or_default()), checksum })
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::{any, prop_assert_eq, proptest};

    use super::*;
    use crate::object::hex;

    fn document(parts: &str) -> String {
        format!(
            "<CompleteMultipartUpload xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\">{parts}</CompleteMultipartUpload>"
        )
    }

    fn error_code(parts: &str) -> Option<Code> {
        parse_parts(document(parts).as_bytes()).err().map(|error| error.code)
    }

    /// A part number, an MD5, and optionally a checksum algorithm with the bytes to checksum.
    type PartInput = (u16, [u8; 16], Option<(u8, Vec<u8>)>);

    proptest! {
        #[test]
        fn part_list_round_trips_through_xml(
            parts in vec((1..=PART_NUMBER_MAX, any::<[u8; 16]>(), any::<Option<(u8, Vec<u8>)>>()), 1..20),
        ) {
            let to_part = |(number, md5, checksum): &PartInput| NamedPart {
                number: *number,
                etag: Etag::parse(&hex(md5)),
                checksum: checksum.as_ref().map(|(kind, bytes)| {
                    Checksum::of(Algorithm::ALL[usize::from(*kind) % Algorithm::ALL.len()], bytes)
                }),
            };
            let parts: Vec<NamedPart> = parts.iter().map(to_part).collect();
            let to_xml = |part: &NamedPart| {
                let checksum = part.checksum.map_or(String::new(), |checksum| {
                    let element = checksum.algorithm().element();
                    format!("<{element}>{}</{element}>", checksum.to_base64())
                });
                format!("<Part><ETag>{}</ETag>{checksum}<PartNumber>{}</PartNumber></Part>", part.etag, part.number)
            };
            let text = document(&parts.iter().map(to_xml).collect::<String>());
            prop_assert_eq!(parse_parts(text.as_bytes()).ok(), Some(parts));
        }
    }

    #[test]
    fn white_space_and_the_elements_of_list_parts_are_ignored() {
        let text = document(
            "\n  <Part>\n    <PartNumber> 1\n</PartNumber>\n    <Size>1</Size><LastModified/>\n    <ETag>\n\"a\" </ETag>\n  </Part>\n",
        );
        let parts = parse_parts(text.as_bytes()).unwrap();
        assert_eq!((parts[0].number, parts[0].etag.as_str()), (1, "a"));
    }

    #[test]
    fn invalid_parts_are_rejected() {
        let etag = "<ETag>a</ETag>";
        let malformed = [
            String::new(),
            format!("<Part>{etag}</Part>"),
            format!("<Part>{etag}<PartNumber>0</PartNumber></Part>"),
            format!("<Part>{etag}<PartNumber>10001</PartNumber></Part>"),
            format!("<Part>{etag}{etag}<PartNumber>1</PartNumber></Part>"),
            format!("<Part>{etag}<PartNumber>1st</PartNumber></Part>"),
            format!("<Part>{etag}<PartNumber>1</PartNumber><ChecksumSHA3>AA==</ChecksumSHA3></Part>"),
            format!("<Part>{etag}<PartNumber>1</PartNumber></Part><part/>"),
            "<Part><PartNumber>1</PartNumber></Part>".to_owned(),
            format!("<Part>{}", "<a>".repeat(100_000)),
        ];
        for parts in malformed {
            assert_eq!(error_code(&parts), Some(Code::MalformedXML), "{parts:.80}");
        }
        let checksums = [
            "<ChecksumCRC32>AAA=</ChecksumCRC32>",
            "<ChecksumCRC32>AAAAAA==</ChecksumCRC32><ChecksumMD5>1B2M2Y8AsgTpgAmY7PhCfg==</ChecksumMD5>",
        ];
        for checksum in checksums {
            let part = format!("<Part>{etag}<PartNumber>1</PartNumber>{checksum}</Part>");
            assert_eq!(error_code(&part), Some(Code::InvalidPart), "{checksum}");
        }
    }
}
