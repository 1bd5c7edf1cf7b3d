//! XML in and out, with the schemas that the wire library knows.

use bytes::Bytes;
use s3s::dto;
use s3s::xml::{Deserialize, Deserializer, SerResult, Serialize, SerializeContent, Serializer};

use super::fault::{Code, Fault};
use crate::object::Timestamp;

/// How every document begins.
pub(super) const DECLARATION: &str = "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n";
const NAMESPACE: &str = "http://s3.amazonaws.com/doc/2006-03-01/";

/// Elements that hold text of a client's own, in which white space counts.
const TEXTS: [&str; 8] = [
    "ID",
    "Key",
    "KeyPrefixEquals",
    "Prefix",
    "ReplaceKeyPrefixWith",
    "ReplaceKeyWith",
    "Suffix",
    "Value",
];

/// Reads a document.
pub(crate) fn read<T: for<'xml> Deserialize<'xml>>(bytes: &[u8]) -> Result<T, Fault> {
    let text = std::str::from_utf8(bytes).map_err(|_| Code::MalformedXML)?;
    let text = resolve_controls(&trim_values(&resolve_sections(text)?));
    let mut reader = Deserializer::new(text.as_bytes());
    let value = T::deserialize(&mut reader).map_err(|_| Code::MalformedXML)?;
    reader.expect_eof().map_err(|_| Code::MalformedXML)?;
    Ok(value)
}

/// The reader passes over character sections as if they were comments; we turn them into plain text.
fn resolve_sections(text: &str) -> Result<String, Fault> {
    let mut resolved = String::with_capacity(text.len());
    let mut rest = text;
    while let Some((before, section)) = rest.split_once("<![CDATA[") {
        let (inside, after) = section.split_once("]]>").ok_or(Code::MalformedXML)?;
        resolved.push_str(before);
        resolved.push_str(&escape(inside));
        rest = after;
    }
    resolved.push_str(rest);
    Ok(resolved)
}

/// XML Schema lets white space stand around numbers, words and times; the reader takes every value as it is.
fn trim_values(text: &str) -> String {
    let mut trimmed = String::with_capacity(text.len());
    let mut pieces = text.split("</").peekable();
    while let Some(piece) = pieces.next() {
        let Some(next) = pieces.peek() else {
            trimmed.push_str(piece);
            break;
        };
        let name = next.split('>').next().unwrap_or_default().trim_end();
        match piece.rsplit_once('>') {
            Some((before, value)) if !TEXTS.contains(&name) => {
                trimmed.push_str(before);
                trimmed.push('>');
                trimmed.push_str(value.trim());
            }
            Some(_) | None => trimmed.push_str(piece),
        }
        trimmed.push_str("</");
    }
    trimmed
}

/// The reader refuses references to control characters, which S3 writes and clients send for keys that contain them.
fn resolve_controls(text: &str) -> String {
    let mut resolved = String::with_capacity(text.len());
    let mut rest = text;
    while let Some((before, reference)) = rest.split_once("&#") {
        resolved.push_str(before);
        match control_character(reference) {
            Some((character, after)) => {
                resolved.push(character);
                rest = after;
            }
            None => {
                resolved.push_str("&#");
                rest = reference;
            }
        }
    }
    resolved.push_str(rest);
    resolved
}

/// The control character that a reference (without its `&#`) stands for, and what follows.
fn control_character(reference: &str) -> Option<(char, &str)> {
    // Only where it can be: a document may hold any number of beginnings without an end.
    let end = reference.bytes().take(9).position(|byte| byte == b';')?;
    let (number, after) = (&reference[..end], &reference[end + 1..]);
    let code = match number.strip_prefix('x') {
        Some(digits) => u32::from_str_radix(digits, 16).ok()?,
        None => number.parse().ok()?,
    };
    char::from_u32(code)
        .filter(char::is_ascii_control)
        .map(|character| (character, after))
}

/// Writes a document.
pub(crate) fn write(value: &impl Serialize) -> Result<Bytes, Fault> {
    written(|serializer| value.serialize(serializer))
}

/// Writes a document whose root is called `root`.
pub(crate) fn write_as(root: &str, content: &impl SerializeContent) -> Result<Bytes, Fault> {
    written(|serializer| serializer.content_with_ns(root, NAMESPACE, content))
}

fn written(write: impl FnOnce(&mut Serializer<&mut Vec<u8>>) -> SerResult) -> Result<Bytes, Fault> {
    let mut bytes = DECLARATION.as_bytes().to_vec();
    write(&mut Serializer::new(&mut bytes)).map_err(|_| Code::InternalError)?;
    Ok(escape_controls(bytes).into())
}

/// The document of an error.
pub(crate) fn error(fault: &Fault, resource: &str, request_id: &str) -> Bytes {
    let mut text = format!("{DECLARATION}<Error><Code>{}</Code>", fault.code.name());
    let last = [("Resource", resource), ("RequestId", request_id)];
    let fields = fault.fields.iter().map(|(name, value)| (*name, value.as_str()));
    for (name, value) in [("Message", fault.message.as_ref())]
        .into_iter()
        .chain(fields)
        .chain(last)
    {
        text.push_str(&format!("<{name}>{}</{name}>", escape(value)));
    }
    text.push_str("</Error>");
    escape_controls(text.into_bytes()).into()
}

/// Text that can stand between tags.
pub(crate) fn escape(text: &str) -> String {
    text.replace('&', "&amp;")
        .replace('<', "&lt;")
        .replace('>', "&gt;")
        .replace('"', "&quot;")
}

/// Adds text that can stand between tags, written as the wire library writes it.
pub(crate) fn push_text(document: &mut String, text: &str) {
    let reference = |character| match character {
        b'&' => Some("&amp;"),
        b'<' => Some("&lt;"),
        b'>' => Some("&gt;"),
        b'"' => Some("&quot;"),
        b'\'' => Some("&apos;"),
        _ => None,
    };
    let mut written = 0;
    for (at, byte) in text.bytes().enumerate() {
        if let Some(reference) = reference(byte) {
            document.push_str(&text[written..at]);
            document.push_str(reference);
            written = at + 1;
        }
    }
    document.push_str(&text[written..]);
}

/// Control characters cannot stand in XML as they are, and a reader would turn a carriage return into a line feed.
/// Like S3 we write them as character references.
fn escape_controls(bytes: Vec<u8>) -> Vec<u8> {
    let special = |byte: u8| byte < 0x20 && byte != b'\n' && byte != b'\t';
    let has_special = |piece: &[u8]| piece.iter().copied().any(special);
    let (words, rest) = bytes.as_chunks();
    if !words.iter().any(|word| has_control(*word) && has_special(word)) && !has_special(rest) {
        return bytes;
    }
    let mut escaped = Vec::with_capacity(bytes.len() + 64);
    for byte in bytes {
        if special(byte) {
            escaped.extend_from_slice(format!("&#x{byte:x};").as_bytes());
        } else {
            escaped.push(byte);
        }
    }
    escaped
}

/// Is one of these bytes below 0x20? Only such a byte gains its highest bit when 0x20 is taken from each.
fn has_control(bytes: [u8; 8]) -> bool {
    let (word, each) = (u64::from_ne_bytes(bytes), |byte| u64::from_ne_bytes([byte; 8]));
    word.wrapping_sub(each(0x20)) & !word & each(0x80) != 0
}

/// A document with this element as its root.
pub(crate) fn document(root: &str, content: &str) -> String {
    format!("<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n<{root} xmlns=\"{NAMESPACE}\">{content}</{root}>")
}

/// A time in a document: like the headers of an object, documents tell whole seconds.
pub(crate) fn time(time: Timestamp) -> Option<dto::Timestamp> {
    Some(dto::Timestamp::from(
        std::time::SystemTime::UNIX_EPOCH + std::time::Duration::from_secs(time.seconds()),
    ))
}

/// Reads a time of a document; nothing for one before 1970 or within a second.
pub(crate) fn read_time(time: &dto::Timestamp) -> Option<Timestamp> {
    let mut text = Vec::new();
    time.format(dto::TimestampFormat::EpochSeconds, &mut text).ok()?;
    let seconds: u64 = std::str::from_utf8(&text).ok()?.parse().ok()?;
    seconds.checked_mul(1000).map(Timestamp::from_ms)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::{any, prop_assert_eq, proptest};
    use s3s::dto::{Delete, ObjectIdentifier};

    /// With a look at all that follows, each would take as long as the whole document.
    #[test]
    fn references_without_an_end_are_passed_over_at_once() {
        let text = "&#".repeat(1 << 20);
        assert!(resolve_controls(&text) == text);
        assert_eq!(
            resolve_controls("&#x0000a;&#65;&#1;&#000000001;"),
            "\n&#65;\u{1}&#000000001;"
        );
    }

    proptest! {
        /// Clients name in documents what they were told in documents.
        #[test]
        fn any_key_comes_back(key in any::<String>()) {
            let object = ObjectIdentifier { key: key.clone(), ..Default::default() };
            let delete = Delete { objects: vec![object], quiet: None };
            let read = read::<Delete>(&write(&delete).unwrap()).unwrap();
            prop_assert_eq!(&read.objects[0].key, &key);
        }
    }

    #[test]
    fn every_control_is_escaped_wherever_it_stands() {
        for others in [b' ', b'\n', 0xff] {
            for (byte, at) in (0..=255).flat_map(|byte| (0..19).map(move |at| (byte, at))) {
                let mut bytes = vec![others; 19];
                bytes[at] = byte;
                let is_special = matches!(byte, 0..=8 | 0xb..=0x1f);
                assert_eq!(escape_controls(bytes.clone()) != bytes, is_special, "{bytes:?}");
            }
        }
    }

    #[test]
    fn errors_are_escaped() {
        let fault = Fault::with(Code::InvalidArgument, "a<b").field("Key", "x\u{1}\r&");
        let text = String::from_utf8(error(&fault, "/bucket/<", "ID").to_vec()).unwrap();
        assert!(text.ends_with(
            "<Error><Code>InvalidArgument</Code><Message>a&lt;b</Message><Key>x&#x1;&#xd;&amp;</Key>\
             <Resource>/bucket/&lt;</Resource><RequestId>ID</RequestId></Error>"
        ));
    }

    #[test]
    fn odd_documents_are_refused_and_never_panic() {
        let deep = "<Delete>".repeat(10_000);
        let entity = "<!DOCTYPE a [<!ENTITY b \"c\">]><Delete><Object><Key>&b;</Key></Object></Delete>";
        let documents = [
            "",
            "<",
            "<Delete>",
            "<Other/>",
            "</Delete>",
            "\u{0}",
            entity,
            deep.as_str(),
            "<Delete/>x",
        ];
        for document in documents {
            let result = read::<Delete>(document.as_bytes());
            assert_eq!(
                result.err().map(|fault| fault.code),
                Some(Code::MalformedXML),
                "{document:.60}"
            );
        }
        assert!(read::<Delete>(&[0xff, 0xfe, 0x00]).is_err());
    }

    #[test]
    fn white_space_counts_in_keys_alone() {
        let pretty = "\n <Delete xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\">\r\n\t<Quiet>\n  true\n </Quiet >\n <Object>\n  \
                      <Key> a\t</Key>\n  <Size> 7 </Size>\n </Object>\n</Delete>\n";
        for start in [
            "",
            "\u{feff}",
            "<?xml version=\"1.0\"?>",
            "\u{feff}<?xml version='1.0' encoding='UTF-8' ?>",
            "\n<?xml version=\"1.0\"?>",
        ] {
            let delete = read::<Delete>(format!("{start}{pretty}").as_bytes()).unwrap();
            assert_eq!((delete.quiet, delete.objects[0].size), (Some(true), Some(7)));
            assert_eq!(delete.objects[0].key, " a\t");
        }
    }

    #[test]
    fn references_to_characters_are_read() {
        let document = "<Delete><Object><Key>a&#x1;&#13;&amp;&#233;\u{e9}<![CDATA[<&>]]>z</Key></Object></Delete>";
        let delete = read::<Delete>(document.as_bytes()).unwrap();
        assert_eq!(delete.objects[0].key, "a\u{1}\r&\u{e9}\u{e9}<&>z");
    }
}
