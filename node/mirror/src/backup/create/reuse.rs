//! Finds the content of a version among the earlier versions of its key, or else under another key, so that it is stored once.

use std::collections::HashMap;

use ring::digest;
use trellis_s3api::object::hex;

use super::bodies::{Bodies, Body};
use crate::backup::entry::StoredVersion;
use crate::backup::repository::Run;
use crate::bucket::{Bucket, Version};
use crate::error::Result;

/// A sign that two versions of equal size have equal content. It is no evidence, because ETags can be made to collide.
#[derive(PartialEq, Eq, Hash)]
enum Hint {
    Etag(Box<str>),
    /// A restore keeps the modification time, but changes the ETag of an encrypted object.
    Time(u64),
}

/// The versions of a key that the repository has.
#[derive(Default)]
pub(super) struct KnownVersions {
    by_id: HashMap<Box<str>, StoredVersion>,
    /// The bodies by their sizes and hints.
    bodies: HashMap<(u64, Hint), Body>,
}

fn hints(version: &StoredVersion) -> impl Iterator<Item = (u64, Hint)> + use<> {
    let etag = version.etag.clone().filter(|_| version.size > 0);
    let hints = etag.map(|etag| [Hint::Etag(etag), Hint::Time(version.modified_ms)]);
    let size = version.size;
    hints.into_iter().flatten().map(move |hint| (size, hint))
}

impl KnownVersions {
    pub(super) fn extend(&mut self, versions: Vec<StoredVersion>) {
        for version in versions.into_iter().filter(|version| version.error.is_none()) {
            self.bodies
                .extend(hints(&version).map(|hint| (hint, Body::of(&version))));
            self.by_id.insert(version.version.clone(), version);
        }
    }

    /// An earlier record of a listed version. If only its content is known, the record has nothing but the body
    /// and its hash.
    ///
    /// The result uses no retired pack. Any error only means that the version is copied from the source.
    pub(super) async fn find(
        &mut self,
        listed: &StoredVersion,
        others: &Bodies,
        bucket: &Bucket,
        run: &Run,
    ) -> Option<StoredVersion> {
        let same = self.by_id.remove(&listed.version);
        let mut found = match same.filter(|known| known.entry() == listed.entry()) {
            Some(known) => known,
            None => {
                let body = match hints(listed).find_map(|hint| self.bodies.get(&hint)) {
                    Some(body) => body.clone(),
                    None => Box::pin(others.find(listed, run, &bucket.client.session)).await?,
                };
                let sha256 = Box::pin(confirm(listed, &body, bucket, run)).await.ok()??;
                StoredVersion {
                    body: body.extents,
                    sha256: Some(sha256),
                    ..StoredVersion::default()
                }
            }
        };
        let annotations = found.annotations.values_mut().map(|annotation| &mut annotation.body);
        let bodies: Vec<_> = annotations.chain([&mut found.body]).collect();
        for body in bodies {
            if !run.can_reuse_body(body) {
                Box::pin(run.relocate(body)).await.ok()?;
            }
        }
        Some(found)
    }
}

/// Reads a version in the source, and returns its SHA-256 if a stored body has the same. The body is read only if its entry
/// has no hash.
async fn confirm(listed: &StoredVersion, body: &Body, bucket: &Bucket, run: &Run) -> Result<Option<String>> {
    let _permit = bucket.client.session.stream_permit(listed.size).await;
    let stored = match &body.sha256 {
        Some(sha256) => sha256.clone(),
        None => {
            let mut reader = run.repository().body(&body.extents, 0..listed.size);
            let mut context = digest::Context::new(&digest::SHA256);
            while let Some(chunk) = reader.chunk().await? {
                context.update(&chunk);
            }
            hex(context.finish().as_ref())
        }
    };
    let version = Version {
        key: &listed.key,
        entry: &listed.entry(),
    };
    let current = bucket.hash(version).await?;
    Ok(current.map(|hash| hex(&hash)).filter(|hash| *hash == stored))
}
