//! Builds the row and the manifest of a multipart object from the parts that the client lists.

use std::collections::BTreeMap;

use trellis_cluster::encode;
use trellis_s3api::checksum::Algorithm;
use trellis_s3api::encryption::{BodyKey, CustomerKey, Seal, is_authenticated};
use trellis_s3api::error::StoreError;
use trellis_s3api::object::ObjectKey;
use trellis_s3api::store::Origin;
use trellis_s3api::store::multipart::{
    Completion as CompletionBody, PartInfo, assemble, check_completion, open_upload,
};
use trellis_spec::row::{BlockName, Body, Manifest, Object, PageRef, PartRef, RowKey, UploadState, VersionId};

use super::{StoredUpload, Uploads, upload_info};
use crate::access::keys::wrapping::{DerivedKeys, newest};
use crate::common::support::CoordinatorExt;
use crate::data::body::parts::{StoredPart, newest_part};
use crate::data::object::attributes;
use crate::data::object::envelope::EnvelopeParams;
use crate::write_failed;

/// The number of parts that one manifest page lists. Every read of a range decodes one page.
const PARTS_IN_PAGE: usize = 100;

/// A request to complete an upload.
#[derive(Clone, Copy)]
pub struct Request<'a> {
    pub origin: &'a Origin,
    pub completion: &'a CompletionBody,
    pub(crate) customer: Option<&'a CustomerKey>,
}

impl Uploads {
    /// Validates the request, and returns the object and the pages of its manifest. `row` is the key of the object's
    /// row.
    pub(super) async fn assemble(
        &self,
        (key, row): (&ObjectKey, &RowKey),
        upload: &StoredUpload,
        stored_parts: &BTreeMap<u16, Vec<StoredPart>>,
        Request { completion, customer, .. }: Request<'_>,
    ) -> Result<(Object, Vec<Manifest>), StoreError> {
        let info = upload_info(key, upload);
        let metadata = attributes::to_metadata(&upload.row.headers);
        check_completion(&metadata, info.checksum.is_some(), completion)?;
        let body_key = open_upload(&*self.encryption_keys, &metadata, customer).await?;
        let attribute_key = body_key.as_ref().and_then(BodyKey::attribute_key);
        let is_sealed = is_authenticated(&upload.row.headers);
        let keyless_request = (is_sealed && attribute_key.is_none()).then(|| without_part_checksums(completion));
        if let Some(keyless_request) = &keyless_request {
            check_completion(&metadata, info.checksum.is_some() || completion.checksum.is_some(), keyless_request)?;
        }
        let mut selected_parts: BTreeMap<u16, (&StoredPart, PartInfo)> = BTreeMap::new();
        for requested_part in &completion.parts {
            if let Some(part) = stored_parts.get(&requested_part.number).and_then(|writes| newest_part(writes)) {
                selected_parts
                    .insert(requested_part.number, (part, self.part_info(upload, part, attribute_key.as_ref())?));
            }
        }
        let lookup = |number: u16| selected_parts.get(&number).map(|(_, info)| info);
        let min_part_bytes = self.coordinator.limits.part_min_bytes;
        let assembly = assemble(&info, keyless_request.as_ref().unwrap_or(completion), min_part_bytes, lookup)?;

        let algorithm = info.checksum.map_or(Algorithm::Crc64Nvme, |(algorithm, _)| algorithm);
        let parts: Vec<PartRef> = selected_parts.values().map(|(part, _)| part_ref(part, algorithm)).collect();
        let pages = parts.chunks(PARTS_IN_PAGE);
        let total_bytes = |page: &[PartRef]| page.iter().map(|part| part.size).sum();
        // Every completion of an upload uses the upload's ID as the object's version ID, so the garbage collector keeps
        // the parts while that version is current.
        let mut object = Object {
            version: VersionId(upload.id.0),
            modified_ms: self.coordinator.creation_ms().await.map_err(write_failed)?,
            size: assembly.size,
            etag: assembly.etag.as_str().to_owned(),
            headers: attributes::to_headers(&metadata),
            body: Body::Paged(PageRef {
                manifest: self.coordinator.fresh_version(),
                page_bytes: pages.clone().map(total_bytes).collect(),
            }),
        };
        let envelope_params = is_sealed.then(|| EnvelopeParams {
            key: attribute_key.unwrap_or_else(|| self.envelopes.upload_key(upload.id.0)),
            stream: upload.id.0,
        });
        self.envelopes.finish_object(row, &mut object, assembly.checksum, &parts, envelope_params);
        Ok((object, pages.map(|page| Manifest::Parts(page.to_vec())).collect()))
    }

    /// The digest by which a retry of this request is recognised.
    ///
    /// The digest is stored, so for an encrypted upload it must not let anyone confirm a guess of the content. It is
    /// therefore keyed with the cluster secret. SSE-C also protects against the holder of that secret, so there the
    /// digest omits the checksums.
    pub(super) fn request_digest(&self, upload: &StoredUpload, completion: &CompletionBody) -> [u8; 32] {
        if !is_authenticated(&upload.row.headers) {
            return fingerprint(completion);
        }
        let seal = Seal::from_internal_metadata(&upload.row.headers).ok().flatten();
        let digest = if seal.is_some_and(|seal| seal.method.key_name().is_some()) {
            fingerprint(completion)
        } else {
            fingerprint(&CompletionBody { checksum: None, ..without_part_checksums(completion) })
        };
        let generations = self.encryption_keys.generations();
        let keyed = |keys: &DerivedKeys| keys.objects.mac("completion", &digest);
        // The first attempt may have preceded a rotation of the cluster secret.
        let recorded = match &upload.row.state {
            UploadState::Completing(earlier) | UploadState::Completed(earlier) => Some(earlier.asked),
            UploadState::Open | UploadState::Aborted => None,
        };
        let retried = recorded.filter(|recorded| generations.iter().any(|keys| keyed(keys) == *recorded));
        retried.unwrap_or_else(|| keyed(newest(&generations)))
    }
}

/// The request without the fields that cannot be validated without the customer key. The ETags still identify each
/// part.
fn without_part_checksums(completion: &CompletionBody) -> CompletionBody {
    let mut completion = CompletionBody { customer_md5: None, ..completion.clone() };
    completion.parts.iter_mut().for_each(|part| part.checksum = None);
    completion
}

/// The entry of a part in a manifest. A manifest keeps one checksum of each part, in its stored form.
fn part_ref(part: &StoredPart, algorithm: Algorithm) -> PartRef {
    let checksum = part.checksums.get_key_value(algorithm.header());
    PartRef {
        part: part.address.clone(),
        number: part.info.number,
        size: part.info.size,
        op: part.op,
        checksums: checksum.map(|(name, value)| (name.clone(), value.clone())).into_iter().collect(),
    }
}

/// A digest of a completion request. It is stored, so later releases must produce the same encoding.
pub fn fingerprint(completion: &CompletionBody) -> [u8; 32] {
    BlockName::of(&encode(completion)).0
}
