//! Finds the content of a version among the earlier versions of its key, or else under another key, so that it is stored once.

use std::collections::HashMap;

use trellis_s3api::object::hex;

use super::bodies::{Bodies, Body};
use crate::backup::entry::StoredVersion;
use crate::backup::repository::Run;
use crate::bucket::{Bucket, Version};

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
            self.bodies.extend(hints(&version).map(|hint| (hint, Body::of(&version))));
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
                let hinted = hints(listed).find_map(|hint| self.bodies.get(&hint)).cloned();
                let body = Box::pin(find_body(listed, hinted, others, bucket, run)).await?;
                StoredVersion { body: body.extents, sha256: body.sha256, ..StoredVersion::default() }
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

/// A stored body that has the SHA-256 of a version in the source. `hinted` is a candidate from the version's own key.
async fn find_body(
    listed: &StoredVersion,
    hinted: Option<Body>,
    others: &Bodies,
    bucket: &Bucket,
    run: &Run,
) -> Option<Body> {
    let session = &bucket.client.session;
    let candidate = match hinted {
        Some(body) => Some(body),
        None => others.with_etag(listed, run, session).await,
    };
    if candidate.is_none() && !others.has_other_parts(listed, run, session).await {
        return None;
    }
    let _permit = session.stream_permit(listed.size).await;
    let version = Version { key: &listed.key, entry: &listed.entry() };
    let sha256 = hex(&bucket.hash(version).await.ok()??);
    let Some(mut body) = candidate else {
        return others.with_hash(listed.size, sha256, run, session).await;
    };
    if body.sha256.is_none() {
        body.sha256 = Some(run.repository().hash_body(&body.extents, listed.size).await.ok()?);
    }
    (body.sha256 == Some(sha256)).then_some(body)
}
