//! The entries of an object listing.
//!
//! Their elements are in the same order as on S3, because some clients search the text of a listing for a key and the
//! elements that follow it.

use std::collections::BTreeMap;

use super::attributes::ObjectAttributes;
use super::write_common_prefixes;
use crate::http::budget::meter;
use crate::http::xml::Writer;
use crate::object::STANDARD;
use crate::object::import::CHANGE_TOKEN;
use crate::s3::ops::import::format_change_token;
use crate::s3::ops::response::{KeyEncoding, write_checksum_kind, write_identity};
use crate::store::listing::{self, Entry, Listing};
use crate::store::scan::ListedObject;
use crate::store::versions::ListedVersion;

/// The approximate size of an entry without its key.
const ENTRY_BYTES: usize = 352;

/// An entry of a listing.
pub(super) trait XmlEntry: listing::Listed {
    /// The name of the entry's XML element.
    fn element(&self) -> &'static str;

    /// Writes the elements between `Key` and `ETag`.
    fn write_details(&self, writer: &mut Writer);

    /// The object, unless the entry is a delete marker.
    fn object(&self) -> Option<&ListedObject>;
}

impl XmlEntry for ListedObject {
    fn element(&self) -> &'static str {
        "Contents"
    }

    fn write_details(&self, writer: &mut Writer) {
        writer.time("LastModified", self.modified);
    }

    fn object(&self) -> Option<&ListedObject> {
        Some(self)
    }
}

impl XmlEntry for ListedVersion {
    fn element(&self) -> &'static str {
        if self.object.is_some() { "Version" } else { "DeleteMarker" }
    }

    /// SDKs return versions and delete markers in separate lists, which clients merge by time. The time therefore has
    /// milliseconds.
    fn write_details(&self, writer: &mut Writer) {
        writer
            .text("VersionId", self.version.as_str())
            .value("IsLatest", self.is_latest)
            .time_ms("LastModified", self.modified)
            .optional(CHANGE_TOKEN, self.token.map(format_change_token));
    }

    fn object(&self) -> Option<&ListedObject> {
        self.object.as_ref()
    }
}

/// A page of a listing, and how to present it.
pub(super) struct ListingPage<'l, T> {
    pub(super) listing: &'l Listing<T>,
    pub(super) encoding: KeyEncoding,
    /// The owner of the objects, if the response includes it.
    pub(super) owner: Option<&'l str>,
    /// The metadata and tags of the objects by key, if the response includes them.
    pub(super) attributes: Option<&'l BTreeMap<String, ObjectAttributes>>,
}

impl<T: XmlEntry> ListingPage<'_, T> {
    /// Returns the document, once the memory budget covers it.
    pub(super) async fn render(&self, mut writer: Writer) -> String {
        let names = || self.listing.entries.iter().map(Entry::name);
        let escape_bytes: usize = names().map(|name| escape_bytes(name, self.encoding)).sum();
        meter::charge_response(escape_bytes).await;
        writer.reserve(escape_bytes + names().map(|name| ENTRY_BYTES + name.len()).sum::<usize>());
        self.finish(writer)
    }

    /// Appends the entries and the common prefixes, and returns the document.
    fn finish(&self, mut writer: Writer) -> String {
        for entry in self.listing.entries.iter().filter_map(Entry::item) {
            writer.group(entry.element(), |writer| self.write(writer, entry));
        }
        write_common_prefixes(&mut writer, &self.listing.entries, self.encoding);
        writer.finish()
    }

    fn write(&self, writer: &mut Writer, entry: &T) {
        match self.encoding {
            KeyEncoding::Plain => writer.text("Key", entry.key()),
            KeyEncoding::Url => writer.text("Key", self.encoding.apply(entry.key())),
        };
        entry.write_details(writer);
        if let Some(object) = entry.object() {
            writer.etag(&object.etag);
            write_checksum_kind(writer, object.checksum);
            writer.value("Size", object.size);
        }
        if let Some(owner) = self.owner {
            write_identity(writer, "Owner", owner);
        }
        if let Some(object) = entry.object() {
            writer.text("StorageClass", object.storage_class.as_deref().unwrap_or(STANDARD));
        }
        if let Some(attributes) = self.attributes.and_then(|attributes| attributes.get(entry.key())) {
            attributes.write(writer);
        }
    }
}

/// An upper bound for the bytes that escaping adds to a key.
fn escape_bytes(key: &str, encoding: KeyEncoding) -> usize {
    let is_escaped = |byte: &u8| matches!(byte, ..b' ' | b'&' | b'<' | b'>' | b'"' | b'\'');
    match encoding {
        KeyEncoding::Plain => 5 * key.bytes().filter(is_escaped).count(),
        KeyEncoding::Url => 2 * key.bytes().filter(|byte| !byte.is_ascii_alphanumeric()).count(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checksum::{Algorithm, ChecksumKind};
    use crate::http::xml::document;
    use crate::object::version::VersionId;
    use crate::object::{Etag, ObjectKey, Timestamp};

    fn format_listing(entry: impl XmlEntry, encoding: KeyEncoding, owner: Option<&str>) -> String {
        let listing = &Listing { entries: vec![Entry::Item(entry)], truncated: false };
        ListingPage { listing, encoding, owner, attributes: None }.finish(Writer::new("List"))
    }

    #[test]
    fn entries_have_the_element_order_of_s3() {
        let object = ListedObject {
            key: ObjectKey::parse("a <'\r").unwrap(),
            size: 7,
            etag: Etag::parse("e-3"),
            modified: Timestamp::from_ms(1_369_353_600_999),
            checksum: Some((Algorithm::Crc32c, ChecksumKind::Composite)),
            storage_class: None,
        };
        let listed = ListedVersion {
            key: object.key.clone(),
            version: VersionId::null(),
            is_latest: true,
            modified: object.modified,
            object: Some(object.clone()),
            token: None,
        };
        let common = "</LastModified><ETag>\"e-3\"</ETag>\
                      <ChecksumAlgorithm>CRC32C</ChecksumAlgorithm><ChecksumType>COMPOSITE</ChecksumType><Size>7</Size>";
        let class = "<StorageClass>STANDARD</StorageClass>";
        let plain = format!(
            "<Contents><Key>a &lt;&apos;&#xd;</Key><LastModified>2013-05-24T00:00:00.000Z{common}{class}</Contents>"
        );
        assert_eq!(format_listing(object, KeyEncoding::Plain, None), document("List", &plain));
        let version = format!(
            "<Version><Key>a%20%3C%27%0D</Key><VersionId>null</VersionId><IsLatest>true</IsLatest>\
             <LastModified>2013-05-24T00:00:00.999Z{common}\
             <Owner><DisplayName>o&amp;</DisplayName><ID>o&amp;</ID></Owner>{class}</Version>"
        );
        assert_eq!(format_listing(listed, KeyEncoding::Url, Some("o&")), document("List", &version));
    }
}
