//! Shortens session policies by replacing common phrases with two bytes.
//!
//! Every request of a session carries its token, and the signature hashes it. General-purpose compression gains little
//! on so short a text.

/// Precedes the index of a phrase. This byte does not occur in UTF-8.
const MARKER: u8 = 0xff;

/// The phrases are part of the token format, so changing them requires a new format. A phrase precedes its prefixes.
const PHRASES: [&str; 32] = [
    r#"{"Version":"2012-10-17","Statement":[{"#,
    r#""Version":"2012-10-17""#,
    r#""Statement":["#,
    r#""Effect":"Allow","Action":"#,
    r#""Effect":"Allow""#,
    r#""Effect":"Deny""#,
    r#""Action":"#,
    r#","Resource":"#,
    r#""Sid":""#,
    r#","Condition":{"String"#,
    r#""s3:prefix":"#,
    r#""arn:aws:s3:::"#,
    r#""s3:GetObjectVersion""#,
    r#""s3:GetObject""#,
    r#""s3:GetObject"#,
    r#""s3:PutObject""#,
    r#""s3:PutObject"#,
    r#""s3:DeleteObjectVersion""#,
    r#""s3:DeleteObject""#,
    r#""s3:ListBucketMultipartUploads""#,
    r#""s3:ListBucketVersions""#,
    r#""s3:ListBucket""#,
    r#""s3:ListMultipartUploadParts""#,
    r#""s3:AbortMultipartUpload""#,
    r#""s3:GetBucketLocation""#,
    r#""s3:"#,
    r#""kms:GenerateDataKey""#,
    r#""kms:Decrypt""#,
    "${jwt:sub}",
    r#"/*"}]}"#,
    r#"*"}]}"#,
    "},{",
];

pub(super) fn pack(text: &str) -> Vec<u8> {
    let mut packed = Vec::new();
    let mut rest = text.as_bytes();
    while let Some((first, tail)) = rest.split_first() {
        let strip = |(index, phrase): (u8, &str)| Some((index, rest.strip_prefix(phrase.as_bytes())?));
        match (0..).zip(PHRASES).find_map(strip) {
            Some((index, tail)) => {
                packed.extend([MARKER, index]);
                rest = tail;
            }
            None => {
                packed.push(*first);
                rest = tail;
            }
        }
    }
    packed
}

/// Reverses [`pack`]; `None` if the input is malformed.
pub(super) fn unpack(packed: &[u8]) -> Option<String> {
    let mut text = Vec::new();
    let mut bytes = packed.iter().copied();
    while let Some(byte) = bytes.next() {
        match byte {
            MARKER => text.extend(PHRASES.get(usize::from(bytes.next()?))?.bytes()),
            _ => text.push(byte),
        }
    }
    String::from_utf8(text).ok()
}
