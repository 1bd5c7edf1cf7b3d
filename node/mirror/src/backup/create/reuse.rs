//! Finds the content of a version among the earlier versions of its key, so that it is stored once.

use std::collections::HashMap;

use ring::digest;

use crate::backup::entry::StoredVersion;
use crate::backup::repository::{Extent, Run};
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
    bodies: HashMap<(u64, Hint), Vec<Extent>>,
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
                .extend(hints(&version).map(|hint| (hint, version.body.clone())));
            self.by_id.insert(version.version.clone(), version);
        }
    }

    /// An earlier record of a listed version. If only its content is known, the record has nothing but the body.
    ///
    /// The result uses no retired pack. Any error only means that the version is copied from the source.
    pub(super) async fn find(&mut self, listed: &StoredVersion, bucket: &Bucket, run: &Run) -> Option<StoredVersion> {
        let same = self.by_id.remove(&listed.version);
        let mut found = match same.filter(|known| known.entry() == listed.entry()) {
            Some(known) => known,
            None => {
                let body = hints(listed).find_map(|hint| self.bodies.get(&hint))?.clone();
                let is_equal = Box::pin(has_content(listed, &body, bucket, run)).await.ok()?;
                is_equal.then(|| StoredVersion {
                    body,
                    ..StoredVersion::default()
                })?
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

/// Reads a stored body and a version in the source, and returns whether they have the same SHA-256.
async fn has_content(listed: &StoredVersion, body: &[Extent], bucket: &Bucket, run: &Run) -> Result<bool> {
    let _permit = bucket.client.session.stream_permit(listed.size).await;
    let mut reader = run.repository().body(body, 0..listed.size);
    let mut stored = digest::Context::new(&digest::SHA256);
    while let Some(chunk) = reader.chunk().await? {
        stored.update(&chunk);
    }
    let version = Version {
        key: &listed.key,
        entry: &listed.entry(),
    };
    Ok(bucket.hash(version).await?.as_deref() == Some(stored.finish().as_ref()))
}
