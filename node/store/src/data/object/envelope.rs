//! Authenticates the row of an object that is encrypted with AES-GCM, and encrypts its checksums and ETag.
//!
//! Each write of an object or a part is encrypted as a separate *stream*, whose unique ID keeps the nonces of different
//! writes apart. The *envelope* is a header that holds the ID of the object's stream, *sealed* (encrypted and
//! authenticated) with the object's key. It is bound to the row's key, the size, the ETag and the list of parts.
//! Without the object's key, it is impossible to truncate the object, to reorder or replace its parts, or to move it to
//! another name. The object's key itself is stored, wrapped, in its [`Seal`].
//!
//! A client may complete an SSE-C upload without sending its key. The envelope of such an object, and that of every
//! part, is sealed with a key that is derived from the cluster secret instead.

use std::ops::Range;
use std::sync::Arc;

use trellis_s3api::checksum::{Algorithm, ObjectChecksum};
use trellis_s3api::encryption::{
    AttributeKey, BodyKey, CustomerKey, Seal, StreamId, StreamRange, UnsealError, is_authenticated,
};
use trellis_s3api::error::StoreError;
use trellis_s3api::object::{Etag, ObjectInfo, ObjectPart};
use trellis_spec::register::OpId;
use trellis_spec::row::{Address, Object, Part, PartRef, RowKey, UploadId};

use super::attributes::{self, Headers};
use crate::access::keys::wrapping::{Generations, newest};
use crate::data::body::download::overlapping;
use crate::encryption::etags::EtagKeys;
use crate::encryption::keyring::EncryptionKeys;

const ENVELOPE: &str = "x-trellis-envelope";

/// The inputs for the envelope of a new body: the key and the stream with which the body was encrypted.
pub(crate) struct EnvelopeParams {
    pub key: AttributeKey,
    pub stream: StreamId,
}

impl EnvelopeParams {
    /// Returns `None` for a scheme without envelopes.
    pub(crate) fn new(key: &BodyKey, stream: StreamId) -> Option<EnvelopeParams> {
        let key = key.attribute_key()?;
        Some(EnvelopeParams { key, stream })
    }
}

/// The data needed to verify the envelope of a stored object.
pub(super) struct Envelope {
    /// The data that the envelope must be bound to.
    context: Vec<u8>,
    /// The parts of a multipart object. Reads use this list and do not load the manifest again, so that they follow the
    /// list that was verified.
    parts: Vec<PartRef>,
    /// The candidate keys for a multipart object that was completed without its customer key.
    upload_keys: Option<UploadKeys>,
    /// The row whose replicas hold the inline body.
    pub(super) stored_at: Option<Address>,
}

/// The keys of one upload under each generation of the cluster secret.
struct UploadKeys {
    generations: Generations,
    upload: [u8; 16],
}

impl UploadKeys {
    fn open(&self, context: &[u8], sealed: &str) -> Option<Vec<u8>> {
        let mut newest_first = self.generations.iter().rev();
        newest_first.find_map(|keys| AttributeKey::derive(&keys.objects, &self.upload).open(context, sealed))
    }
}

impl Envelope {
    /// Verifies the envelope, decrypts the checksums into `info`, and returns the ID of the object's stream.
    pub(super) fn open(&self, key: &BodyKey, object: &Object, info: &mut ObjectInfo) -> Result<StreamId, StoreError> {
        let key = key.attribute_key().ok_or_else(altered)?;
        let sealed_envelope = object.headers.get(ENVELOPE).ok_or_else(altered)?;
        let has_customer_key =
            || Seal::from_internal_metadata(&object.headers).is_ok_and(|seal| seal.is_some_and(uses_customer_key));
        let upload_keys = self.upload_keys.as_ref().filter(|_| has_customer_key());
        let stream =
            key.open(&self.context, sealed_envelope).or_else(|| upload_keys?.open(&self.context, sealed_envelope));
        let stream: StreamId = stream.and_then(|id| id.try_into().ok()).ok_or_else(altered)?;
        info.checksum = attributes::checksum(&open_checksums(&key, &stream, &object.headers)?);
        for (part, part_info) in self.parts.iter().zip(&mut info.parts) {
            let checksums = open_checksums(&key, &part_stream(part.op, part.number), &part.checksums)?;
            part_info.checksum = attributes::checksums(&checksums).into_iter().next();
        }
        Ok(stream)
    }

    /// Whether the object was created by a multipart upload.
    pub(super) fn has_parts(&self) -> bool {
        !self.parts.is_empty()
    }

    /// The parts that overlap `range`, each with its share of the range. Empty if the object has no parts.
    pub(super) fn parts_in(&self, range: Range<u64>) -> Vec<(PartRef, StreamRange)> {
        let part_range = |(part, range): (&PartRef, Range<u64>)| {
            let id = part_stream(part.op, part.number);
            let size = part.size;
            (part.clone(), StreamRange { id, size, range })
        };
        let sized_parts = self.parts.iter().map(|part| (part.size, part));
        overlapping(sized_parts, range).map(part_range).collect()
    }
}

/// The stream of one write of a part. It includes the part number, so that not even the holder of the cluster secret
/// can renumber the parts of an SSE-C object.
pub(crate) fn part_stream(op: OpId, number: u16) -> StreamId {
    let mut id = op.0;
    id[..2].copy_from_slice(&number.to_be_bytes());
    id
}

/// Seals and verifies the rows of encrypted objects and parts, and converts rows to what clients see.
pub(crate) struct Envelopes {
    pub encryption_keys: Arc<EncryptionKeys>,
    pub(crate) etags: Arc<EtagKeys>,
}

impl Envelopes {
    /// Adds the checksum to a new row. With `envelope_params`, also encrypts the checksum and the ETag, and adds the
    /// envelope.
    pub(crate) fn finish_object(
        &self,
        row: &RowKey,
        object: &mut Object,
        checksum: Option<ObjectChecksum>,
        parts: &[PartRef],
        envelope_params: Option<EnvelopeParams>,
    ) {
        attributes::put_checksum(&mut object.headers, checksum);
        let Some(EnvelopeParams { key, stream }) = envelope_params else {
            return;
        };
        self.seal_checksums(&key, &stream, &mut object.headers);
        self.encrypt_etag(&mut object.etag);
        let envelope = key.seal(&*self.encryption_keys, &object_context(row, object, parts), &stream);
        object.headers.insert(ENVELOPE.to_owned(), envelope);
    }

    /// Encrypts the checksums and the ETag of a new part, and adds its envelope.
    pub(crate) fn seal_part(&self, upload: UploadId, part: &mut Part, envelope_params: &EnvelopeParams) {
        self.seal_checksums(&envelope_params.key, &envelope_params.stream, &mut part.checksums);
        self.encrypt_etag(&mut part.etag);
        let context = part_context(&envelope_params.stream, part.size, &part.etag);
        let envelope = self.upload_key(upload.0).seal(&*self.encryption_keys, &context, &[]);
        part.checksums.insert(ENVELOPE.to_owned(), envelope);
    }

    /// Verifies the envelope of a part.
    pub(crate) fn verify_part(
        &self,
        upload: UploadId,
        stream: &StreamId,
        (size, etag): (u64, &str),
        checksums: &Headers,
    ) -> Result<(), StoreError> {
        let sealed_envelope = checksums.get(ENVELOPE).ok_or_else(altered)?;
        let plaintext = self.upload_keys(upload.0).open(&part_context(stream, size, etag), sealed_envelope);
        plaintext.map(drop).ok_or_else(altered)
    }

    /// The key, derived from the cluster secret, that seals an upload's envelopes when its own key is not used.
    pub(crate) fn upload_key(&self, upload: [u8; 16]) -> AttributeKey {
        AttributeKey::derive(&newest(&self.encryption_keys.generations()).objects, &upload)
    }

    fn upload_keys(&self, upload: [u8; 16]) -> UploadKeys {
        let generations = self.encryption_keys.generations();
        UploadKeys { generations, upload }
    }

    /// Prepares the verification of an object's envelope. Returns `None` if the object's scheme has no envelope.
    pub(super) fn envelope(&self, row: &RowKey, object: &Object, parts: Vec<PartRef>) -> Option<Box<Envelope>> {
        is_authenticated(&object.headers).then(|| {
            Box::new(Envelope {
                context: object_context(row, object, &parts),
                upload_keys: (!parts.is_empty()).then(|| self.upload_keys(object.body_owner().0)),
                parts,
                stored_at: None,
            })
        })
    }

    /// An object as clients see it, without the checksums that are stored encrypted.
    pub(crate) fn describe(&self, object: &Object, parts: &[PartRef]) -> ObjectInfo {
        let part = |part: &PartRef| ObjectPart {
            number: part.number,
            size: part.size,
            checksum: attributes::checksums(&part.checksums).into_iter().next(),
        };
        let mut info = attributes::info(object, parts.iter().map(part).collect());
        if is_authenticated(&object.headers) {
            info.etag = self.etags.decrypt(&object.etag);
            info.metadata.internal.remove(ENVELOPE);
        }
        info
    }

    /// Like [`Self::describe`], but also verifies the envelope and decrypts the checksums if the object's key can be
    /// unwrapped.
    pub(crate) async fn describe_with_key(
        &self,
        row: &RowKey,
        object: &Object,
        parts: Vec<PartRef>,
        customer: Option<&CustomerKey>,
    ) -> Result<ObjectInfo, StoreError> {
        let mut info = self.describe(object, &parts);
        if let Some(envelope) = self.envelope(row, object, parts)
            && let Some(key) = self.available_key(&object.headers, customer).await?
        {
            envelope.open(&key, object, &mut info)?;
        }
        Ok(info)
    }

    /// The key of an object or upload. Returns `None` if the key that wraps it was deleted, or is not the request's
    /// customer key.
    pub(crate) async fn available_key(
        &self,
        headers: &Headers,
        customer: Option<&CustomerKey>,
    ) -> Result<Option<BodyKey>, StoreError> {
        let Some(seal) = Seal::from_internal_metadata(headers).map_err(|_| altered())? else {
            return Ok(None);
        };
        match seal.open(&*self.encryption_keys, customer).await {
            Ok(key) => Ok(Some(key)),
            Err(UnsealError::Store(error)) => Err(error),
            // `Broken` is also the result after a key was deleted and another one was created under its name.
            Err(
                UnsealError::NeedsKey
                | UnsealError::OtherKey
                | UnsealError::NotApplicable
                | UnsealError::NoSuchKey(_)
                | UnsealError::Broken,
            ) => Ok(None),
        }
    }

    /// A sealed checksum keeps its header name, so that listings still show the algorithm. It is too long to parse as a
    /// checksum.
    fn seal_checksums(&self, key: &AttributeKey, stream: &StreamId, headers: &mut Headers) {
        for name in Algorithm::ALL.map(Algorithm::header) {
            if let Some(value) = headers.get_mut(name) {
                *value = key.seal(&*self.encryption_keys, &checksum_context(stream, name), value.as_bytes());
            }
        }
    }

    fn encrypt_etag(&self, etag: &mut String) {
        if let Some(encrypted) = self.etags.encrypt(&Etag::parse(etag)) {
            *etag = encrypted;
        }
    }
}

/// A copy of the headers with their checksums decrypted.
pub(crate) fn open_checksums(key: &AttributeKey, stream: &StreamId, headers: &Headers) -> Result<Headers, StoreError> {
    let mut decrypted_headers = headers.clone();
    for name in Algorithm::ALL.map(Algorithm::header) {
        if let Some(value) = decrypted_headers.get_mut(name) {
            let plaintext = key.open(&checksum_context(stream, name), value);
            *value = plaintext.and_then(|plaintext| String::from_utf8(plaintext).ok()).ok_or_else(altered)?;
        }
    }
    Ok(decrypted_headers)
}

fn uses_customer_key(seal: Seal) -> bool {
    seal.method.key_name().is_none()
}

// Stored data is bound to these encodings, so they must never change.

fn object_context(row: &RowKey, object: &Object, parts: &[PartRef]) -> Vec<u8> {
    let mut context = b"object".to_vec();
    for field in [&row[..], object.etag.as_bytes()] {
        context.extend((field.len() as u64).to_be_bytes());
        context.extend(field);
    }
    context.extend(object.size.to_be_bytes());
    for part in parts {
        context.extend(part_stream(part.op, part.number));
        context.extend(part.size.to_be_bytes());
    }
    context
}

fn part_context(stream: &StreamId, size: u64, etag: &str) -> Vec<u8> {
    [b"part", &stream[..], &size.to_be_bytes(), etag.as_bytes()].concat()
}

fn checksum_context(stream: &StreamId, name: &str) -> Vec<u8> {
    [b"checksum", &stream[..], name.as_bytes()].concat()
}

pub(super) fn altered() -> StoreError {
    StoreError::Internal(
        "the metadata of an encrypted object failed authentication: it is corrupt or was altered".to_owned(),
    )
}
