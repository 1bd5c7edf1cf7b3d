//! Multipart uploads, including invalid completions that must be rejected.

use std::ops::Bound;

use bytes::Bytes;
use futures_util::future::join_all;
use md5::{Digest, Md5};
use trellis_s3api::body::Body;
use trellis_s3api::bucket::BucketInfo;
use trellis_s3api::error::StoreError;
use trellis_s3api::object::{Etag, ObjectInfo};
use trellis_s3api::store::multipart::{Completion, NamedPart};
use trellis_s3api::store::scan::{UploadBound, UploadId, UploadScan};
use trellis_s3api::store::{CompleteUpload, NewUpload, ObjectStore, PartTarget};

use super::session::{ObjectPath, Session, Size, key, write_condition};
use crate::history::{Action, Condition, Outcome};
use crate::simulation::cluster::Response;
use crate::simulation::faults::cuts::Change;

/// The most attempts of a step that gets no successful response.
const ATTEMPTS_MAX: usize = 3;
/// The possible numbers of parts in an upload.
const PART_COUNTS: [u16; 4] = [1, 2, 3, 4];

/// A part that was acknowledged.
struct UploadedPart {
    named: NamedPart,
    body: Bytes,
    /// The earlier part with the same number that this one replaced.
    replaced: Option<NamedPart>,
}

impl Session {
    /// Runs a multipart upload. The parts are sent concurrently, each through a random node.
    pub(crate) async fn upload(&self, node: usize, path: &ObjectPath, condition: Condition) {
        let sim = &self.world.sim;
        let counters = &self.world.counters;
        let Some(upload) = self.create_upload(node, path).await else {
            return;
        };
        let count = *sim.pick(&PART_COUNTS);
        let uploaded = join_all((1..=count).map(|number| self.send_part(path, &upload, number))).await;
        let Some(mut parts) = uploaded.into_iter().collect::<Option<Vec<UploadedPart>>>() else {
            return;
        };
        if parts.len() > 1 && sim.percent(20) {
            // The object consists only of the parts that the completion lists.
            parts.remove(sim.below(parts.len()));
            counters.count("an uploaded part was left out of the completion");
        }
        if sim.percent(10) {
            return self.abort(node, path, &upload, &parts).await;
        }
        if sim.percent(20) {
            self.complete_invalid(node, path, &upload, &parts).await;
        }
        self.complete(node, path, &upload, &parts, condition).await;
    }

    /// Starts an upload and sends its parts. Also returns the ETag of the object that they form.
    pub(crate) async fn upload_parts(
        &self,
        node: usize,
        path: &ObjectPath,
    ) -> Option<(UploadId, Vec<NamedPart>, String)> {
        let upload = self.create_upload(node, path).await?;
        let count = *self.world.sim.pick(&PART_COUNTS[..2]);
        let uploaded = join_all((1..=count).map(|number| self.send_part(path, &upload, number))).await;
        let parts: Vec<UploadedPart> = uploaded.into_iter().collect::<Option<_>>()?;
        Some((upload, named_parts(&parts), self.multipart_etag(&parts)))
    }

    /// Aborts every upload that is open in a bucket.
    pub(crate) async fn abort_uploads(&self, node: usize, bucket: &BucketInfo) {
        let mut next = Some(UploadBound::Key(Bound::Unbounded));
        while let Some(from) = next.take() {
            let scanned_bucket = bucket.clone();
            let scan = all_uploads(from);
            let response =
                self.send(node, |store| async move { store.scan_uploads(&scanned_bucket, scan).await }).await;
            let Response::Received(Ok(page)) = response else { return };
            for upload_entry in page.entries {
                let _exposure = self.expose(Change::AbortUpload, node);
                let bucket = bucket.clone();
                let origin = self.origin(None);
                self.send(node, |store| async move {
                    store.abort_upload(&origin, &bucket, &upload_entry.key, &upload_entry.id).await
                })
                .await;
            }
            next = page.resume.map(|(key, upload)| UploadBound::After(key, upload));
        }
    }

    async fn create_upload(&self, node: usize, path: &ObjectPath) -> Option<UploadId> {
        let _exposure = self.expose(Change::CreateUpload, node);
        let bucket = path.bucket.clone();
        let key = key(path);
        let origin = self.origin(None);
        let encryption = self.encryption();
        let mut upload = NewUpload::default();
        let created = self
            .send(node, |store| async move {
                encryption.seal(&store, &mut upload.metadata).await?;
                store.create_upload(&origin, &bucket, &key, upload).await
            })
            .await;
        match created {
            Response::Received(Ok(upload)) => Some(upload),
            Response::Received(Err(_)) | Response::NotSent | Response::Crashed | Response::Abandoned => None,
        }
    }

    /// Uploads a part, and sometimes replaces it with another part of the same number.
    async fn send_part(&self, path: &ObjectPath, upload: &UploadId, number: u16) -> Option<UploadedPart> {
        // The first part keeps the content of the object unique.
        if self.world.params.has_cuts
            && number > 1
            && self.world.sim.percent(30)
            && let Some(copied) = Box::pin(self.copy_part(path, upload, number)).await
        {
            return Some(copied);
        }
        let first = self.put_part(path, upload, number).await?;
        if self.world.sim.percent(70) {
            return Some(first);
        }
        let second = self.put_part(path, upload, number).await?;
        self.world.counters.count("a part replaced another");
        Some(UploadedPart { replaced: Some(first.named), ..second })
    }

    /// Copies the key's current object into a part, if it has one that is not a multipart object.
    async fn copy_part(&self, path: &ObjectPath, upload: &UploadId, number: u16) -> Option<UploadedPart> {
        let node = self.world.sim.below(self.world.cluster.len());
        let source = self.open(node, path).await?;
        let etag = source.info().etag.clone();
        etag.md5()?;
        let body = self.world.journal.body(etag.as_str())?;
        let range = 0..source.info().size;
        let bucket = path.bucket.clone();
        let origin = self.origin(None);
        let target = PartTarget { key: key(path), upload: upload.clone(), number };
        let _exposure = self.expose(Change::CopyPart, node);
        let copy =
            self.send(node, |store| async move { store.copy_part(&origin, source, range, &bucket, &target).await });
        let Response::Received(Ok(part)) = copy.await else {
            return None;
        };
        if part.etag != etag {
            let problem = "a copied part has the wrong ETag".to_owned();
            self.world.journal.fail_key(path.name(), problem);
        }
        self.world.counters.count("a part was copied");
        let named = NamedPart { number, etag, checksum: None };
        Some(UploadedPart { named, body, replaced: None })
    }

    /// Uploads a part, with retries.
    async fn put_part(&self, path: &ObjectPath, upload: &UploadId, number: u16) -> Option<UploadedPart> {
        let (body, etag_text) = self.body(*self.world.sim.pick(&[Size::Small, Size::Large]));
        let etag = Etag::parse(&etag_text);
        for _ in 0..ATTEMPTS_MAX {
            let node = self.world.sim.below(self.world.cluster.len());
            let _exposure = self.expose(Change::PutPart, node);
            let bucket = path.bucket.clone();
            let origin = self.origin(None);
            let bytes = body.clone();
            let target = PartTarget { key: key(path), upload: upload.clone(), number };
            let stored =
                self.send(node, |store| async move {
                    store.put_part(&origin, &bucket, &target, Body::from_bytes(bytes)).await
                })
                .await;
            if let Response::Received(Ok(part)) = stored {
                if part.etag != etag {
                    self.world.journal.fail_key(path.name(), "a part has the wrong ETag".to_owned());
                }
                let named = NamedPart { number, etag, checksum: None };
                return Some(UploadedPart { named, body, replaced: None });
            }
        }
        None
    }

    /// Returns the ETag of the object that consists of these parts, and records its body in the journal.
    fn multipart_etag(&self, parts: &[UploadedPart]) -> String {
        let mut digests = Md5::new();
        let mut body = Vec::new();
        for part in parts {
            digests.update(part.named.etag.md5().unwrap_or_default());
            body.extend_from_slice(&part.body);
        }
        let etag = Etag::of_parts(digests.finalize().into(), parts.len());
        self.world.journal.add_body(etag.as_str(), &Bytes::from(body));
        etag.as_str().to_owned()
    }

    /// Completes the upload, and retries if the outcome is unknown. Each attempt is a separate write. All of them start
    /// with the first, because a retry can return the result of an earlier attempt. A conditional completion is not
    /// retried.
    async fn complete(
        &self,
        node: usize,
        path: &ObjectPath,
        upload: &UploadId,
        parts: &[UploadedPart],
        condition: Condition,
    ) {
        let attempts = if condition.is_always() { ATTEMPTS_MAX } else { 1 };
        let mut node = node;
        let value = self.multipart_etag(parts);
        let call = self.world.journal.now();
        let action = Action::Put { key: path.name(), value: value.clone(), condition: condition.clone() };
        self.world.counters.count("the completion of an upload was requested");
        for _ in 0..attempts {
            let response = self.send_completion(node, path, upload, named_parts(parts), &condition).await;
            if let Response::Received(Ok(object)) = &response
                && object.etag.as_str() != value
            {
                self.world.journal.fail_key(path.name(), format!("completed as {}, not as {value}", object.etag));
            }
            let outcome = self.write_outcome(response, &condition);
            if outcome == Outcome::Done && parts.len() > 1 {
                self.world.counters.count("an upload of several parts was completed");
            }
            self.record(call, action.clone(), outcome.clone());
            if !matches!(outcome, Outcome::Unknown { .. } | Outcome::Failed { .. }) {
                break;
            }
            node = self.world.sim.below(self.world.cluster.len());
        }
    }

    /// Sends an invalid completion, which must have no effect. The upload can still be completed afterwards. If the
    /// object were created, a reader would see an ETag that no write in the history has.
    async fn complete_invalid(&self, node: usize, path: &ObjectPath, upload: &UploadId, parts: &[UploadedPart]) {
        let (named, expected) = self.invalid_parts(parts);
        let response = self.send_completion(node, path, upload, named, &Condition::Always).await;
        match response {
            Response::Received(Ok(_)) => {
                self.world.journal.fail_key(path.name(), format!("an upload was completed, although {expected}"))
            }
            Response::Received(Err(error)) if error == expected => {
                self.world.counters.count("an invalid completion was rejected")
            }
            Response::Received(Err(error)) => self.count_error(&error),
            Response::NotSent | Response::Crashed | Response::Abandoned => {}
        }
    }

    /// Returns an invalid list of parts, and the error that it must cause.
    fn invalid_parts(&self, parts: &[UploadedPart]) -> (Vec<NamedPart>, StoreError) {
        let sim = &self.world.sim;
        let mut named = named_parts(parts);
        let replaced = parts.iter().find_map(|part| part.replaced.as_ref());
        if let Some(old) = replaced
            && sim.percent(50)
        {
            let number = old.number;
            let same_number = named.iter_mut().filter(|part| part.number == number);
            same_number.for_each(|part| *part = old.clone());
            return (named, StoreError::InvalidPart { number });
        }
        if named.len() > 1 && sim.percent(50) {
            named.reverse();
            return (named, StoreError::InvalidPartOrder);
        }
        let number = named.last().map_or(1, |last| last.number + 1);
        named.push(NamedPart { number, etag: Etag::parse("of a part that nobody sent"), checksum: None });
        (named, StoreError::InvalidPart { number })
    }

    async fn send_completion(
        &self,
        node: usize,
        path: &ObjectPath,
        upload: &UploadId,
        parts: Vec<NamedPart>,
        condition: &Condition,
    ) -> Response<ObjectInfo> {
        let _exposure = self.expose(Change::CompleteUpload, node);
        let bucket = path.bucket.clone();
        let key = key(path);
        let origin = self.origin(None);
        let upload = upload.clone();
        let precondition = write_condition(condition);
        let completion = Completion { parts, ..Completion::default() };
        self.send(node, |store| async move {
            store
                .complete_upload(&origin, &bucket, &key, CompleteUpload::new(&upload, completion, precondition))
                .await
                .map(|written| written.info)
        })
        .await
    }

    /// Aborts an upload instead of completing it. Its object must never appear.
    async fn abort(&self, node: usize, path: &ObjectPath, upload: &UploadId, parts: &[UploadedPart]) {
        let value = self.multipart_etag(parts);
        let _exposure = self.expose(Change::AbortUpload, node);
        let call = self.world.journal.now();
        let bucket = path.bucket.clone();
        let key = key(path);
        let origin = self.origin(None);
        let upload = upload.clone();
        self.send(node, |store| async move { store.abort_upload(&origin, &bucket, &key, &upload).await }).await;
        let action = Action::Put { key: path.name(), value, condition: Condition::Always };
        self.record(call, action, Outcome::Failed { reason: "the upload was aborted".to_owned() });
    }
}

fn named_parts(parts: &[UploadedPart]) -> Vec<NamedPart> {
    parts.iter().map(|part| part.named.clone()).collect()
}

fn all_uploads(from: UploadBound) -> UploadScan {
    UploadScan { prefix: String::new(), from, limit: 100 }
}
