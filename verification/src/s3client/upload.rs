//! Multipart uploads.

use bytes::Bytes;
use hyper::{Method, StatusCode};
use md5::{Digest, Md5};

use super::{Reply, Session, etag_of};
use crate::history::{Action, Condition, Outcome};

/// The minimum size of every part except the last.
pub const PART_MIN_BYTES: usize = 5 << 20;
/// The maximum number of attempts to upload a part.
const PART_ATTEMPTS_MAX: usize = 5;

impl Session {
    /// Performs a multipart upload. Only its completion is recorded in the history, because that creates the object.
    /// The value is the multipart ETag: the MD5 of the parts' MD5s, followed by the number of parts.
    pub async fn upload(&mut self, key: &str, parts: &[Bytes], condition: Condition) -> Outcome {
        let not_completed = |cause: &str| Outcome::Failed { reason: format!("the upload was not completed: {cause}") };
        let initiate = self.request(Method::POST, key).with_query("uploads", "");
        let Some(id) = self.send(&initiate).await.response.ok().as_ref().and_then(upload_id) else {
            return not_completed("it could not be initiated");
        };
        let mut digests = Md5::new();
        let mut part_list = String::new();
        for (number, part) in (1..).zip(parts) {
            if !self.send_part(key, &id, number, part).await {
                return not_completed("a part was not stored");
            }
            digests.update(Md5::digest(part));
            let etag = etag_of(part);
            part_list += &format!("<Part><PartNumber>{number}</PartNumber><ETag>\"{etag}\"</ETag></Part>");
        }
        let digest: String = digests.finalize().iter().map(|byte| format!("{byte:02x}")).collect();
        let value = format!("{digest}-{}", parts.len());
        self.recorder.record_multipart_md5(&value, etag_of(&parts.concat()));
        let list = format!("<CompleteMultipartUpload>{part_list}</CompleteMultipartUpload>");
        let complete = self.request(Method::POST, key).with_query("uploadId", &id);
        let complete = complete.with_condition(&condition).with_body(list.into());
        let key = key.to_owned();
        self.write(Action::Put { key, value, condition }, &complete).await.0
    }

    /// Uploads a part with retries, which is safe because that is idempotent.
    async fn send_part(&mut self, key: &str, id: &str, number: u32, part: &Bytes) -> bool {
        let request = self.request(Method::PUT, key).with_query("partNumber", &number.to_string());
        let request = request.with_query("uploadId", id).with_unsigned_body(part.clone());
        for _ in 0..PART_ATTEMPTS_MAX {
            if self.send(&request).await.response.is_ok_and(|reply| reply.status == StatusCode::OK) {
                return true;
            }
        }
        false
    }
}

fn upload_id(reply: &Reply) -> Option<String> {
    let text = String::from_utf8_lossy(&reply.body);
    let (_, rest) = text.split_once("<UploadId>")?;
    Some(rest.split_once("</UploadId>")?.0.to_owned())
}
