//! The document that completes an upload: the parts as the client names them.
//!
//! It is read here because the wire library does not know all checksums, and passes over what it does not know.

use s3s::xml::{DeError, DeResult, Deserialize, DeserializeContent, Deserializer};

use crate::checksum::{Algorithm, Checksum};
use crate::http::fault::{Code, Fault};
use crate::http::xml;
use crate::object::Etag;
use crate::store::multipart::{NamedPart, PART_NUMBER_MAX};

/// How deep elements may lie in one that nobody knows.
pub(crate) const UNKNOWN_MAX_DEPTH: u32 = 16;

/// The document, not checked yet.
#[derive(Default)]
struct CompletedUpload(Vec<Part>);

#[derive(Default)]
struct Part {
    number: Option<String>,
    etag: Option<String>,
    checksums: Vec<(Algorithm, String)>,
}

/// The parts that a document names.
pub(crate) fn named_parts(document: &[u8]) -> Result<Vec<NamedPart>, Fault> {
    let CompletedUpload(parts) = xml::read(document)?;
    if parts.is_empty() || parts.len() > usize::from(PART_NUMBER_MAX) {
        return Err(Code::MalformedXML.into());
    }
    parts.into_iter().map(Part::check).collect()
}

impl Part {
    fn check(self) -> Result<NamedPart, Fault> {
        let number = self.number.and_then(|text| text.trim().parse().ok());
        let number = number
            .filter(|number| (1..=PART_NUMBER_MAX).contains(number))
            .ok_or(Code::MalformedXML)?;
        let etag = self.etag.ok_or(Code::MalformedXML)?;
        let wrong = || Fault::new(Code::InvalidPart).field("PartNumber", number.to_string());
        let checksum = match self.checksums.as_slice() {
            [] => None,
            [(algorithm, text)] => Some(Checksum::from_base64(*algorithm, text.trim()).ok_or_else(wrong)?),
            [_, _, ..] => return Err(wrong()),
        };
        Ok(NamedPart {
            number,
            etag: Etag::parse(&etag),
            checksum,
        })
    }
}

impl<'xml> Deserialize<'xml> for CompletedUpload {
    fn deserialize(reader: &mut Deserializer<'xml>) -> DeResult<CompletedUpload> {
        let mut parts = Vec::new();
        reader.named_element("CompleteMultipartUpload", |reader| {
            reader.for_each_element(|reader, name| match name {
                b"Part" => {
                    parts.push(reader.content()?);
                    Ok(())
                }
                _ => pass_over(reader, UNKNOWN_MAX_DEPTH),
            })
        })?;
        Ok(CompletedUpload(parts))
    }
}

impl<'xml> DeserializeContent<'xml> for Part {
    fn deserialize_content(reader: &mut Deserializer<'xml>) -> DeResult<Part> {
        let mut part = Part::default();
        reader.for_each_element(|reader, name| {
            let field = match name {
                b"PartNumber" => &mut part.number,
                b"ETag" => &mut part.etag,
                _ => {
                    let known = |algorithm: &Algorithm| algorithm.element().as_bytes() == name;
                    return match Algorithm::ALL.into_iter().find(known) {
                        Some(algorithm) => {
                            part.checksums.push((algorithm, reader.content()?));
                            Ok(())
                        }
                        None => pass_over(reader, UNKNOWN_MAX_DEPTH),
                    };
                }
            };
            match field.replace(reader.content()?) {
                Some(_) => Err(DeError::DuplicateField),
                None => Ok(()),
            }
        })?;
        Ok(part)
    }
}

/// Passes over the content of an element that we do not know, as next year's clients may send it.
pub(crate) fn pass_over(reader: &mut Deserializer<'_>, depth: u32) -> DeResult {
    let deeper = depth.checked_sub(1).ok_or(DeError::InvalidContent)?;
    reader.for_each_element(|reader, _| pass_over(reader, deeper))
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

    fn refusal(parts: &str) -> Option<Code> {
        named_parts(document(parts).as_bytes()).err().map(|fault| fault.code)
    }

    /// A number, an entity tag, and with it perhaps a kind of checksum and what it is of.
    type Chosen = (u16, [u8; 16], Option<(u8, Vec<u8>)>);

    proptest! {
        #[test]
        fn the_parts_that_a_client_names_are_read_as_it_wrote_them(
            parts in vec((1..=PART_NUMBER_MAX, any::<[u8; 16]>(), any::<Option<(u8, Vec<u8>)>>()), 1..20),
        ) {
            let named = |(number, md5, sum): &Chosen| NamedPart {
                number: *number,
                etag: Etag::parse(&hex(md5)),
                checksum: sum.as_ref().map(|(kind, bytes)| {
                    Checksum::of(Algorithm::ALL[usize::from(*kind) % Algorithm::ALL.len()], bytes)
                }),
            };
            let parts: Vec<NamedPart> = parts.iter().map(named).collect();
            let written = |part: &NamedPart| {
                let sum = part.checksum.map_or(String::new(), |sum| {
                    let element = sum.algorithm().element();
                    format!("<{element}>{}</{element}>", sum.to_base64())
                });
                format!("<Part><ETag>{}</ETag>{sum}<PartNumber>{}</PartNumber></Part>", part.etag, part.number)
            };
            let text = document(&parts.iter().map(written).collect::<String>());
            prop_assert_eq!(named_parts(text.as_bytes()).ok(), Some(parts));
        }
    }

    #[test]
    fn white_space_and_what_nobody_knows_are_passed_over() {
        let text = document(
            "\n  <Part>\n    <PartNumber> 1\n</PartNumber>\n    <Later><Deep>1</Deep></Later>\n    <ETag>\n\"a\" </ETag>\n  </Part>\n<New/>",
        );
        let parts = named_parts(text.as_bytes()).unwrap();
        assert_eq!((parts[0].number, parts[0].etag.as_str()), (1, "a"));
    }

    #[test]
    fn wrong_parts_are_refused() {
        let etag = "<ETag>a</ETag>";
        let malformed = [
            String::new(),
            format!("<Part>{etag}</Part>"),
            format!("<Part>{etag}<PartNumber>0</PartNumber></Part>"),
            format!("<Part>{etag}<PartNumber>10001</PartNumber></Part>"),
            format!("<Part>{etag}{etag}<PartNumber>1</PartNumber></Part>"),
            "<Part><PartNumber>1</PartNumber></Part>".to_owned(),
            format!("<Part>{}", "<a>".repeat(100_000)),
        ];
        for parts in malformed {
            assert_eq!(refusal(&parts), Some(Code::MalformedXML), "{parts:.80}");
        }
        let sums = [
            "<ChecksumCRC32>AAA=</ChecksumCRC32>",
            "<ChecksumCRC32>AAAAAA==</ChecksumCRC32><ChecksumMD5>1B2M2Y8AsgTpgAmY7PhCfg==</ChecksumMD5>",
        ];
        for sum in sums {
            let part = format!("<Part>{etag}<PartNumber>1</PartNumber>{sum}</Part>");
            assert_eq!(refusal(&part), Some(Code::InvalidPart), "{sum}");
        }
    }
}
