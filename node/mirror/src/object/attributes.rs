//! The attributes of a version that the headers of a GET or HEAD show.

use std::collections::BTreeMap;

use hyper::header::HeaderMap;
use trellis_s3api::checksum::{Algorithm, Checksum, ChecksumKind};
use trellis_s3api::encryption::DEFAULT_KEY;
use trellis_s3api::object::import::{HAS_ACL, HAS_ANNOTATIONS, INSPECT, WITHHELD};
use trellis_s3api::object::{STANDARD, unhex};

use crate::client::{bare_etag, header};
use crate::listing::Entry;
use crate::xml::parse_time;

/// The headers that are stored with an object, apart from user metadata.
const STORED_HEADERS: [&str; 7] = [
    "cache-control",
    "content-disposition",
    "content-encoding",
    "content-language",
    "content-type",
    "expires",
    "x-amz-website-redirect-location",
];
const ENCRYPTION: &str = "x-amz-server-side-encryption";
const KMS_KEY: &str = "x-amz-server-side-encryption-aws-kms-key-id";

/// Header values by their names. Values need not be ASCII.
pub(crate) type Headers = BTreeMap<String, Vec<u8>>;

#[derive(Debug, Clone)]
pub(crate) struct Attributes {
    /// The ETag without quotes.
    pub(crate) etag: String,
    pub(crate) headers: Headers,
    /// The `x-amz-meta-` headers.
    pub(crate) metadata: Headers,
    /// Whether the store omitted metadata that is not valid in a header.
    pub(crate) has_hidden_metadata: bool,
    /// `None` for the standard class.
    pub(crate) storage_class: Option<String>,
    pub(crate) encryption: Encryption,
    pub(crate) checksum: Option<StoredChecksum>,
    /// The MD5 of the content, if the ETag is known to be that.
    pub(crate) md5: Option<[u8; 16]>,
    pub(crate) retention: Option<Retention>,
    pub(crate) has_legal_hold: bool,
    /// Also true if the store may not report tags in a header.
    pub(crate) has_tags: bool,
    pub(crate) may_have_acl: bool,
    pub(crate) may_have_annotations: bool,
    /// Whether the response may omit tags or locks because the key may not read them.
    pub(crate) may_be_withheld: bool,
    /// `Last-Modified`, in seconds since the Unix epoch.
    pub(crate) modified_s: Option<u64>,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Encryption {
    None,
    /// SSE-S3.
    Managed,
    /// SSE-KMS, with the algorithm, and the name of the key unless that is the store's default.
    Kms(String, Option<String>),
    /// SSE-C, with the index of the key in the options.
    Customer(usize),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct StoredChecksum {
    pub(crate) value: Checksum,
    pub(crate) kind: ChecksumKind,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Retention {
    pub(crate) is_compliance: bool,
    pub(crate) until_ms: u64,
}

impl Attributes {
    pub(super) fn parse(headers: &HeaderMap, entry: &Entry, customer_key: Option<usize>) -> Attributes {
        let text = |name: &str| header(headers, name);
        let select = |is_wanted: &dyn Fn(&str) -> bool| {
            let names = headers.keys().filter(|name| is_wanted(name.as_str()));
            let values = names.map(|name| {
                let values: Vec<&[u8]> = headers.get_all(name).iter().map(|value| value.as_bytes()).collect();
                (name.as_str().to_owned(), values.join(&b','))
            });
            values.collect::<Headers>()
        };
        let may_have = |property: &str| text(INSPECT).is_none_or(|list| list.split(',').any(|name| name == property));
        let encryption = customer_key.map_or_else(|| Encryption::parse(headers), Encryption::Customer);
        let until_ms = text("x-amz-object-lock-retain-until-date").and_then(parse_time);
        let retention = text("x-amz-object-lock-mode")
            .zip(until_ms)
            .map(|(mode, until_ms)| Retention { is_compliance: mode == "COMPLIANCE", until_ms });
        let modified = text("last-modified").and_then(|date| httpdate::parse_http_date(date).ok());
        let modified = modified.and_then(|time| time.duration_since(std::time::UNIX_EPOCH).ok());
        let mut stored_headers = select(&|name| STORED_HEADERS.contains(&name));
        stored_headers.retain(|_, value| !value.is_empty());
        // Some stores keep this coding, which applied only to the upload.
        if let Some(codings) = text("content-encoding").and_then(|codings| codings.strip_prefix("aws-chunked")) {
            match codings.trim_start_matches([',', ' ']) {
                "" => stored_headers.remove("content-encoding"),
                codings => stored_headers.insert("content-encoding".to_owned(), codings.into()),
            };
        }
        let etag = text("etag").map(bare_etag).unwrap_or_default();
        Attributes {
            etag: etag.to_owned(),
            headers: stored_headers,
            metadata: select(&|name| name.starts_with("x-amz-meta-")),
            has_hidden_metadata: headers.contains_key("x-amz-missing-meta"),
            storage_class: text("x-amz-storage-class").filter(|class| *class != STANDARD).map(str::to_owned),
            md5: unhex(etag).filter(|_| encryption.shows_md5()),
            encryption,
            checksum: StoredChecksum::parse(headers, entry.parts().is_some()),
            retention,
            has_legal_hold: text("x-amz-object-lock-legal-hold") == Some("ON"),
            has_tags: text("x-amz-tagging-count").is_some_and(|count| count != "0"),
            may_have_acl: may_have(HAS_ACL),
            may_have_annotations: may_have(HAS_ANNOTATIONS),
            may_be_withheld: may_have(WITHHELD),
            modified_s: modified.map(|duration| duration.as_secs()),
        }
    }
}

impl Encryption {
    /// The encryption that a response reports. The index of an SSE-C key is always 0.
    pub(crate) fn parse(headers: &HeaderMap) -> Encryption {
        match header(headers, ENCRYPTION) {
            None if headers.contains_key("x-amz-server-side-encryption-customer-algorithm") => Encryption::Customer(0),
            None => Encryption::None,
            Some("AES256") => Encryption::Managed,
            Some(algorithm) => {
                let name = header(headers, KMS_KEY).map(key_name).filter(|name| *name != DEFAULT_KEY);
                Encryption::Kms(algorithm.to_owned(), name.map(str::to_owned))
            }
        }
    }

    /// Whether the ETag of a single-part object or of a part is the MD5 of its content.
    pub(crate) fn shows_md5(&self) -> bool {
        matches!(self, Encryption::None | Encryption::Managed)
    }

    pub(crate) fn customer_key(&self) -> Option<usize> {
        if let Encryption::Customer(index) = self { Some(*index) } else { None }
    }

    /// The headers that request this encryption, other than those of SSE-C.
    pub(crate) fn headers(&self) -> Vec<(&'static str, String)> {
        match self {
            Encryption::None | Encryption::Customer(_) => Vec::new(),
            Encryption::Managed => vec![(ENCRYPTION, "AES256".to_owned())],
            Encryption::Kms(algorithm, name) => {
                let name = name.clone().map(|name| (KMS_KEY, name));
                [(ENCRYPTION, algorithm.clone())].into_iter().chain(name).collect()
            }
        }
    }

    /// Whether a copy with the encryption `copy` preserves this one.
    pub(crate) fn is_preserved_by(&self, copy: &Encryption) -> bool {
        match (self, copy) {
            (Encryption::None, _)
            | (Encryption::Kms(_, None), Encryption::Kms(..))
            | (Encryption::Customer(_), Encryption::Customer(_)) => true,
            _ => self == copy,
        }
    }

    pub(crate) fn describe(&self) -> String {
        match self {
            Encryption::None => "no encryption".to_owned(),
            Encryption::Managed => "SSE-S3".to_owned(),
            Encryption::Kms(_, None) => "SSE-KMS".to_owned(),
            Encryption::Kms(_, Some(name)) => format!("SSE-KMS with the key {name}"),
            Encryption::Customer(_) => "SSE-C".to_owned(),
        }
    }
}

/// The name of a KMS key, without the prefix of an ARN or an alias, which differs between stores.
fn key_name(id: &str) -> &str {
    id.rsplit([':', '/']).next().unwrap_or(id)
}

impl StoredChecksum {
    fn parse(headers: &HeaderMap, is_multipart: bool) -> Option<StoredChecksum> {
        let find = |algorithm: Algorithm| Some((algorithm, header(headers, algorithm.header())?));
        let (algorithm, text) = Algorithm::ALL.into_iter().find_map(find)?;
        let (digest, parts) = text.split_once('-').unwrap_or((text, ""));
        let kind = match header(headers, "x-amz-checksum-type").and_then(ChecksumKind::parse) {
            _ if !is_multipart => ChecksumKind::FullObject,
            Some(kind) => kind,
            None if parts.is_empty() && algorithm.supports(ChecksumKind::FullObject) => ChecksumKind::FullObject,
            None => ChecksumKind::Composite,
        };
        let value = Checksum::from_base64(algorithm, digest)?;
        Some(StoredChecksum { value, kind })
    }

    /// Checksums of the same method can be compared.
    pub(crate) fn method(&self) -> (Algorithm, ChecksumKind) {
        (self.value.algorithm(), self.kind)
    }
}
