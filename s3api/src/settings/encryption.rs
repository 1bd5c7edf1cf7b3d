//! Default encryption, which applies to writes that specify none. It is configured per bucket or for the server.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::encryption::{DEFAULT_KEY, Method};
use crate::http::error::{Code, S3Error};
use crate::http::xml::schema::{boolean, choice, group, token};
use crate::http::xml::{self, Schema, document, escape};

/// The maximum size of an encryption configuration.
pub(crate) const DOCUMENT_MAX_BYTES: u64 = 16 << 10;
/// The maximum length of a key ID, which may be an ARN.
pub(crate) const KEY_ID_MAX_BYTES: usize = 2048;

const CONFIGURATION: Schema = group("ServerSideEncryptionConfiguration", &[RULE.required()]);
const RULE: Schema = group(
    "Rule",
    &[
        group(
            "ApplyServerSideEncryptionByDefault",
            &[choice("SSEAlgorithm", &["AES256", "aws:kms", "aws:kms:dsse"]), token("KMSMasterKeyID")],
        ),
        boolean("BucketKeyEnabled"),
        group("BlockedEncryptionTypes", &[choice("EncryptionType", &["SSE-C", "NONE"]).repeated()]),
    ],
);

/// The default encryption of a bucket or a server.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Defaults {
    /// `AES256` or `aws:kms`; `None` if objects are not encrypted by default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    algorithm: Option<String>,
    /// The key ID for `aws:kms`, as it was given; `None` for the default key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    key: Option<String>,
    #[serde(default)]
    bucket_key: bool,
    /// Whether writes with SSE-C are rejected.
    #[serde(default)]
    blocks_customer_keys: bool,
}

/// The error for text that is not a valid default encryption.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("expected AES256, aws:kms or aws:kms:KEY_NAME")]
pub struct InvalidDefaults;

/// Parses `AES256`, `aws:kms` or `aws:kms:NAME`.
impl FromStr for Defaults {
    type Err = InvalidDefaults;

    fn from_str(text: &str) -> Result<Defaults, InvalidDefaults> {
        let (algorithm, key) = match text.strip_prefix("aws:kms") {
            None if text == "AES256" => (text, None),
            Some("") => (text, None),
            Some(key) => {
                let key = key.strip_prefix(':').filter(|key| !key.is_empty() && *key != "dsse");
                ("aws:kms", Some(key.ok_or(InvalidDefaults)?))
            }
            None => return Err(InvalidDefaults),
        };
        Ok(Defaults { algorithm: Some(algorithm.to_owned()), key: key.map(str::to_owned), ..Defaults::default() })
    }
}

impl fmt::Display for Defaults {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.algorithm.as_deref().unwrap_or_default())?;
        match &self.key {
            Some(key) => write!(f, ":{key}"),
            None => Ok(()),
        }
    }
}

impl Defaults {
    /// Parses the stored form of a bucket's defaults.
    pub fn from_stored(text: &str) -> Option<Defaults> {
        serde_json::from_str(text).ok()
    }

    /// The stored form, which is JSON.
    pub(crate) fn to_text(&self) -> String {
        serde_json::to_string(self).unwrap_or_default()
    }

    /// The name of the cluster's key for a write that specifies no encryption.
    pub fn key_name(&self) -> Option<String> {
        self.method()?.key_name().map(str::to_owned)
    }

    /// The encryption method for a write that specifies none.
    pub(crate) fn method(&self) -> Option<Method> {
        Some(match self.algorithm.as_deref()? {
            "aws:kms" => Method::Named {
                id: self.key.clone().unwrap_or_else(|| DEFAULT_KEY.to_owned()),
                bucket_key: self.bucket_key,
                context: None,
            },
            _ => Method::Cluster,
        })
    }

    /// Whether writes with SSE-C are rejected.
    pub fn blocks_customer_keys(&self) -> bool {
        self.blocks_customer_keys
    }

    /// Parses an XML configuration and validates it as S3 does.
    pub(crate) fn parse(bytes: &[u8]) -> Result<Defaults, S3Error> {
        let configuration = xml::read(bytes, &CONFIGURATION)?;
        let rule = configuration.child("Rule").ok_or(Code::MalformedXML)?;
        let by_default = |name| rule.child("ApplyServerSideEncryptionByDefault")?.text(name);
        let algorithm = by_default("SSEAlgorithm");
        let key = by_default("KMSMasterKeyID").filter(|key| !key.is_empty());
        let blocked = rule.children("BlockedEncryptionTypes");
        let blocked: Vec<&str> = blocked.flat_map(|types| types.texts("EncryptionType")).collect();
        let malformed = |cause: &str| xml::malformed("ServerSideEncryptionConfiguration/Rule", cause);
        match algorithm {
            Some("aws:kms:dsse") => return Err(S3Error::not_implemented("Dual-layer encryption (aws:kms:dsse)")),
            Some("AES256") if key.is_some() => {
                let text = "a KMSMasterKeyID is not applicable if the default sse algorithm is not aws:kms";
                return Err(S3Error::with(Code::InvalidArgument, text));
            }
            None if key.is_some() || blocked.is_empty() => {
                return Err(malformed("ApplyServerSideEncryptionByDefault must contain an SSEAlgorithm"));
            }
            Some(_) | None => {}
        }
        if key.is_some_and(|key| key.len() > KEY_ID_MAX_BYTES) {
            return Err(malformed(&format!("KMSMasterKeyID is longer than {KEY_ID_MAX_BYTES} bytes")));
        }
        Ok(Defaults {
            algorithm: algorithm.map(str::to_owned),
            key: key.map(str::to_owned),
            bucket_key: rule.boolean("BucketKeyEnabled") == Some(true),
            blocks_customer_keys: blocked.contains(&"SSE-C"),
        })
    }

    /// The XML document that GetBucketEncryption returns.
    pub(crate) fn document(&self) -> String {
        let element = |name: &str, text: &str| format!("<{name}>{}</{name}>", escape(text));
        let key = self.key.as_deref().map(|key| element("KMSMasterKeyID", key));
        let default = self.algorithm.as_deref().map(|algorithm| {
            let algorithm = element("SSEAlgorithm", algorithm);
            format!(
                "<ApplyServerSideEncryptionByDefault>{algorithm}{}</ApplyServerSideEncryptionByDefault>",
                key.unwrap_or_default()
            )
        });
        let bucket_key = element("BucketKeyEnabled", if self.bucket_key { "true" } else { "false" });
        let blocked = if self.blocks_customer_keys {
            "<BlockedEncryptionTypes><EncryptionType>SSE-C</EncryptionType></BlockedEncryptionTypes>"
        } else {
            ""
        };
        let rule = format!("<Rule>{}{bucket_key}{blocked}</Rule>", default.unwrap_or_default());
        document("ServerSideEncryptionConfiguration", &rule)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(rule: &str) -> Result<Defaults, Code> {
        let text = format!("<ServerSideEncryptionConfiguration>{rule}</ServerSideEncryptionConfiguration>");
        Defaults::parse(text.as_bytes()).map_err(|error| error.code)
    }

    fn by_default(content: &str) -> String {
        format!("<Rule><ApplyServerSideEncryptionByDefault>{content}</ApplyServerSideEncryptionByDefault></Rule>")
    }

    #[test]
    fn defaults_round_trip_through_storage_and_xml() {
        let algorithm = "<SSEAlgorithm>aws:kms</SSEAlgorithm>";
        let rules = [
            by_default("<SSEAlgorithm>AES256</SSEAlgorithm>"),
            by_default(&format!("{algorithm}<KMSMasterKeyID>alias/a&amp;b</KMSMasterKeyID>")),
            "<Rule><BlockedEncryptionTypes><EncryptionType>SSE-C</EncryptionType></BlockedEncryptionTypes></Rule>"
                .into(),
            by_default(algorithm).replace("</Rule>", "<BucketKeyEnabled>true</BucketKeyEnabled></Rule>"),
        ];
        for rule in rules {
            let defaults = parse(&rule).unwrap();
            assert_eq!(Defaults::from_stored(&defaults.to_text()), Some(defaults.clone()));
            assert_eq!(Defaults::parse(defaults.document().as_bytes()), Ok(defaults), "{rule}");
        }
    }

    #[test]
    fn invalid_documents_are_rejected_with_the_codes_of_s3() {
        let rejected = [
            ("", Code::MalformedXML),
            ("<Rule></Rule>", Code::MalformedXML),
            (&by_default("<SSEAlgorithm>AES128</SSEAlgorithm>"), Code::MalformedXML),
            (&by_default("<KMSMasterKeyID>a</KMSMasterKeyID>"), Code::MalformedXML),
            (
                &by_default("<SSEAlgorithm>AES256</SSEAlgorithm><KMSMasterKeyID>a</KMSMasterKeyID>"),
                Code::InvalidArgument,
            ),
            (&by_default("<SSEAlgorithm>aws:kms:dsse</SSEAlgorithm>"), Code::NotImplemented),
        ];
        for (rule, code) in rejected {
            assert_eq!(parse(rule), Err(code), "{rule}");
        }
    }

    #[test]
    fn server_setting_parses_an_algorithm_and_an_optional_key() {
        let method = |text: &str| text.parse::<Defaults>().map(|defaults| defaults.method().unwrap());
        assert_eq!(method("AES256"), Ok(Method::Cluster));
        for (text, key) in [("aws:kms", DEFAULT_KEY), ("aws:kms:photos", "photos")] {
            assert_eq!(method(text).unwrap().key_name(), Some(key));
            assert_eq!(text.parse::<Defaults>().unwrap().to_string(), text);
        }
        for invalid in ["", "aes256", "aws:kms:", "aws:kmsx", "aws:kms:dsse"] {
            assert_eq!(method(invalid), Err(InvalidDefaults), "{invalid}");
        }
    }
}
