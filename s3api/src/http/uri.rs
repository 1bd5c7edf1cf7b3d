//! Request targets: percent-encoding, query strings, and the addressed bucket and key.

use std::borrow::Cow;
use std::fmt::Write as _;

use super::error::{Code, S3Error};
use crate::bucket::BucketName;
use crate::object::{InvalidKey, ObjectKey};

/// Domains that support virtual-hosted requests without configuration. Every name below `localhost` is the local
/// machine (RFC 6761), so clients need no DNS records for them.
const LOCAL_DOMAINS: [&str; 2] = ["s3.localhost", "localhost"];

/// The decoded query parameters of a request, in their original order.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Query(Vec<(String, String)>);

/// The resource that a request addresses.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Target {
    /// All buckets.
    Service,
    /// One bucket.
    Bucket(BucketName),
    /// One object.
    Object(BucketName, ObjectKey),
}

impl Query {
    /// Parses a query string without its `?`. As in forms, `+` is a space.
    pub(crate) fn parse(text: &str) -> Result<Query, S3Error> {
        if text.is_empty() {
            return Ok(Query::default());
        }
        let pairs = text.split('&').filter(|pair| !pair.is_empty()).map(|pair| {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            Ok((decode_form(name)?, decode_form(value)?))
        });
        pairs.collect::<Result<_, S3Error>>().map(Query)
    }

    /// The value of a parameter, which is empty if it has no `=`.
    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        self.0.iter().find(|(candidate, _)| candidate == name).map(|(_, value)| value.as_str())
    }

    /// The value of a parameter, unless it is empty.
    pub(crate) fn text(&self, name: &str) -> Option<&str> {
        self.get(name).filter(|value| !value.is_empty())
    }

    /// Whether the parameter is present.
    pub(crate) fn has(&self, name: &str) -> bool {
        self.get(name).is_some()
    }

    /// All parameters.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().map(|(name, value)| (name.as_str(), value.as_str()))
    }

    /// Parses a parameter as an integer from 0 to `max`; `None` if it is absent or empty.
    pub(crate) fn number(&self, name: &str, max: u32) -> Result<Option<u32>, S3Error> {
        let Some(text) = self.text(name) else { return Ok(None) };
        let invalid =
            || S3Error::argument(name, text, format!("Argument {name} must be an integer between 0 and {max}"));
        text.parse::<u32>().ok().filter(|&number| number <= max).map(Some).ok_or_else(invalid)
    }
}

impl Target {
    /// Parses the target of a path-style or virtual-hosted request.
    pub(crate) fn parse(path: &str, host: &str, domain: Option<&str>) -> Result<Target, S3Error> {
        let path = path.strip_prefix('/').ok_or(Code::InvalidURI)?;
        let (bucket, key) = match bucket_in_host(host, domain) {
            Some(bucket) => (bucket, path),
            None => {
                let (bucket, key) = path.split_once('/').unwrap_or((path, ""));
                (decode(bucket)?, key)
            }
        };
        if bucket.is_empty() && key.is_empty() {
            return Ok(Target::Service);
        }
        let bucket = BucketName::parse(&bucket)
            .map_err(|_| S3Error::new(Code::InvalidBucketName).field("BucketName", bucket))?;
        match ObjectKey::parse(decode(key)?) {
            Ok(key) => Ok(Target::Object(bucket, key)),
            Err(InvalidKey::Empty) => Ok(Target::Bucket(bucket)),
            Err(InvalidKey::TooLong) => {
                Err(S3Error::new(Code::KeyTooLongError)
                    .field("MaxSizeAllowed", crate::object::KEY_MAX_BYTES.to_string()))
            }
        }
    }

    /// The addressed bucket, if any.
    pub(crate) fn bucket(&self) -> Option<&BucketName> {
        match self {
            Target::Service => None,
            Target::Bucket(bucket) | Target::Object(bucket, _) => Some(bucket),
        }
    }

    /// The addressed object key, if any.
    pub(crate) fn key(&self) -> Option<&ObjectKey> {
        match self {
            Target::Service | Target::Bucket(_) => None,
            Target::Object(_, key) => Some(key),
        }
    }
}

/// The path-style form of a request's path, with its original percent-encoding.
pub(crate) fn full_path<'p>(path: &'p str, host: &str, domain: Option<&str>) -> Cow<'p, str> {
    match bucket_in_host(host, domain) {
        Some(bucket) => Cow::Owned(format!("/{bucket}{path}")),
        None => Cow::Borrowed(path),
    }
}

/// The bucket name in a virtual-hosted request. If several domains match, the longest takes precedence.
pub(crate) fn bucket_in_host(host: &str, domain: Option<&str>) -> Option<String> {
    let host = lowercase(host_name(host)?);
    let domain = domain.map(lowercase);
    let prefix_before = |domain: &str| match host.strip_suffix(domain)? {
        "" => Some(""),
        rest => rest.strip_suffix('.'),
    };
    let domains = domain.as_deref().into_iter().chain(LOCAL_DOMAINS);
    let bucket = domains.filter_map(prefix_before).min_by_key(|bucket| bucket.len())?;
    (!bucket.is_empty()).then(|| bucket.to_owned())
}

/// The text in ASCII lower case. It is copied only if that changes it.
pub(crate) fn lowercase(text: &str) -> Cow<'_, str> {
    if text.bytes().any(|byte| byte.is_ascii_uppercase()) {
        Cow::Owned(text.to_ascii_lowercase())
    } else {
        Cow::Borrowed(text)
    }
}

/// The name in a `Host` header, without its port or a trailing dot; `None` for an IPv6 address.
pub(crate) fn host_name(host: &str) -> Option<&str> {
    let name = host.split(':').next().filter(|_| !host.starts_with('['))?;
    Some(name.strip_suffix('.').unwrap_or(name))
}

/// Decodes percent-encoding. The result must be UTF-8.
pub(crate) fn decode(text: &str) -> Result<String, S3Error> {
    if !text.contains('%') {
        return Ok(text.to_owned());
    }
    String::from_utf8(decode_bytes(text)).map_err(|_| Code::InvalidURI.into())
}

fn decode_form(text: &str) -> Result<String, S3Error> {
    decode(&text.replace('+', " "))
}

/// Decodes percent-encoding. A percent sign that is not followed by two hexadecimal digits is kept literally.
pub(crate) fn decode_bytes(text: &str) -> Vec<u8> {
    let bytes = text.as_bytes();
    let mut decoded = Vec::with_capacity(bytes.len());
    let mut rest = bytes;
    while let [first, tail @ ..] = rest {
        let escaped = (*first == b'%').then(|| tail.get(..2).and_then(hex_byte)).flatten();
        decoded.push(escaped.unwrap_or(*first));
        rest = if escaped.is_some() { tail.get(2..).unwrap_or_default() } else { tail };
    }
    decoded
}

fn hex_byte(digits: &[u8]) -> Option<u8> {
    crate::object::unhex::<1>(std::str::from_utf8(digits).ok()?).map(|[byte]| byte)
}

/// Whether a byte never needs percent-encoding.
pub(crate) fn is_unreserved(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.' | b'_' | b'~')
}

/// Percent-encodes as signatures require: every byte except letters, digits, `-._~` and the bytes in `unreserved`.
pub(crate) fn encode(bytes: &[u8], unreserved: &[u8]) -> String {
    let mut encoded = String::with_capacity(bytes.len());
    for &byte in bytes {
        if is_unreserved(byte) || unreserved.contains(&byte) {
            encoded.push(char::from(byte));
        } else {
            // Writing to a string cannot fail.
            let _ = write!(encoded, "%{byte:02X}");
        }
    }
    encoded
}

#[cfg(test)]
mod tests {
    use proptest::prelude::{any, prop_assert_eq, proptest};

    use super::*;

    fn target(path: &str) -> Result<Target, Code> {
        Target::parse(path, "localhost:3900", Some("s3.example.com")).map_err(|error| error.code)
    }

    #[test]
    fn keys_in_paths_are_decoded_but_not_normalized() {
        let bucket = BucketName::parse("bucket").unwrap();
        let object = |key: &str| Ok(Target::Object(bucket.clone(), ObjectKey::parse(key).unwrap()));
        assert_eq!(target("/"), Ok(Target::Service));
        assert_eq!(target("/bucket"), Ok(Target::Bucket(bucket.clone())));
        assert_eq!(target("/bucket/"), Ok(Target::Bucket(bucket.clone())));
        assert_eq!(target("/bucket/a%2Fb+c%20d"), object("a/b+c d"));
        assert_eq!(target("/bucket//"), object("/"));
        assert_eq!(target("/bucket/../x"), object("../x"));
        assert_eq!(target("/bucket/%00%0a%"), object("\u{0}\n%"));
        assert_eq!(target("/bucket/%ff"), Err(Code::InvalidURI));
        assert_eq!(target("/Bucket/x"), Err(Code::InvalidBucketName));
        assert_eq!(target(&format!("/bucket/{}", "x".repeat(1025))), Err(Code::KeyTooLongError));
    }

    #[test]
    fn virtual_host_prefix_selects_the_bucket() {
        let domain = Some("S3.example.com");
        let buckets = [
            ("bucket.s3.example.com:80", Some("bucket")),
            ("my.bucket.S3.Example.COM.", Some("my.bucket")),
            ("s3.example.com", None),
            ("example.com", None),
            ("buckets3.example.com", None),
            ("bucket.localhost", Some("bucket")),
            ("My.Bucket.LocalHost.:3900", Some("my.bucket")),
            ("bucket.s3.localhost:3900", Some("bucket")),
            ("my.bucket.s3.localhost", Some("my.bucket")),
            ("s3.localhost:3900", None),
            ("localhost:3900", None),
            ("localhost.", None),
            ("notlocalhost", None),
            ("127.0.0.1:3900", None),
            ("[::1]:3900", None),
            ("[::1]", None),
            ("", None),
        ];
        for (host, bucket) in buckets {
            assert_eq!(bucket_in_host(host, domain).as_deref(), bucket, "{host}");
            let path = bucket.map_or("/a%2fb".to_owned(), |bucket| format!("/{bucket}/a%2fb"));
            assert_eq!(full_path("/a%2fb", host, domain), path, "{host}");
        }
        // An endpoint with a custom name below `localhost` must be configured as the domain.
        assert_eq!(bucket_in_host("store.localhost", Some("store.localhost")), None);
        let target = |path: &str, host: &str| Target::parse(path, host, domain).map_err(|error| error.code);
        let bucket = BucketName::parse("my.bucket").unwrap();
        let key = ObjectKey::parse("a/b").unwrap();
        assert_eq!(target("/", "my.bucket.localhost"), Ok(Target::Bucket(bucket.clone())));
        assert_eq!(target("/a/b", "my.bucket.localhost"), Ok(Target::Object(bucket, key)));
        assert_eq!(target("/a/b", "my_bucket.localhost"), Err(Code::InvalidBucketName));
    }

    #[test]
    fn queries_are_decoded() {
        let query = Query::parse("acl&prefix=a%2Fb+c&empty=&=x&n=7").unwrap();
        assert_eq!(query.get("acl"), Some(""));
        assert_eq!(query.get("prefix"), Some("a/b c"));
        assert_eq!(query.text("empty"), None);
        assert_eq!(query.number("n", 10), Ok(Some(7)));
        assert!(query.number("n", 6).is_err());
        assert!(query.number("prefix", 6).is_err());
        assert!(Query::parse("%ff").is_err());
    }

    proptest! {
        #[test]
        fn encoded_keys_and_parameters_round_trip(
            key in "(?s).{1,40}",
            parameters in any::<Vec<(String, String)>>(),
        ) {
            let bucket = BucketName::parse("bucket").unwrap();
            let object = Target::Object(bucket, ObjectKey::parse(key.as_str()).unwrap());
            prop_assert_eq!(target(&format!("/bucket/{}", encode(key.as_bytes(), b"/"))), Ok(object));
            let encoded = |text: &str| encode(text.as_bytes(), b"");
            let pairs = parameters.iter().map(|(name, value)| format!("{}={}", encoded(name), encoded(value)));
            let query = Query::parse(&pairs.collect::<Vec<_>>().join("&"));
            prop_assert_eq!(query.ok(), Some(Query(parameters)));
        }
    }

    #[test]
    fn percent_encoding_round_trips() {
        let all_bytes: Vec<u8> = (0..=255).collect();
        assert_eq!(decode_bytes(&encode(&all_bytes, b"/")), all_bytes);
        assert_eq!(encode("a b/\u{e9}~".as_bytes(), b""), "a%20b%2F%C3%A9~");
    }
}
