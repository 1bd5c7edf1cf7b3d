//! Reads the versions of a bucket that have changed since the previous snapshot.

use std::collections::BTreeMap;
use std::sync::Arc;

use hyper::Method;
use tokio::sync::OnceCell;
use trellis_env::Boxed;
use trellis_s3api::checksum::{Algorithm, Checksum};

use super::advice::note_denial;
use super::bodies::Bodies;
use super::catalogue::{Listing, PartialGroups};
use super::digest::Verifier;
use super::repositories::Repositories;
use super::reuse::KnownVersions;
use crate::backup::entry::{Annotation, Document, StoredBucket, StoredVersion, header_text, select_headers};
use crate::backup::repository::{BodyWriter, Run};
use crate::backup::spawn;
use crate::bucket::{Bucket, Reading, Version};
use crate::client::{Download, bare_etag, header};
use crate::error::{Error, Result};
use crate::listing::{Entry, Merge, NULL_VERSION, Sorter};
use crate::loss::Loss;
use crate::object::Attributes;
use crate::object::acl::OBJECT_ACL;
use crate::object::annotations::ANNOTATIONS;
use crate::object::locks::{LEGAL_HOLD, RETENTION};
use crate::object::tags::TAGGING;
use crate::session::Session;

/// The number of times that a key is listed again because it has changed.
const CHANGES_MAX: u32 = 8;
/// The prefixes of the headers that describe a version, apart from its content headers and user metadata.
const ATTRIBUTE_HEADERS: [&str; 5] = [
    "x-amz-checksum-",
    "x-amz-missing-meta",
    "x-amz-object-lock-",
    "x-amz-server-side-encryption",
    "x-amz-storage-class",
];

pub(super) struct Objects {
    keys: Merge,
    reader: Arc<Reader>,
    /// The repositories whose files are omitted; `None` if they are copied too.
    repositories: Option<Repositories>,
}

struct Reader {
    session: Arc<Session>,
    bucket: Bucket,
    run: Run,
    bodies: Arc<Bodies>,
    /// A digest of the bucket's owner and object ownership, which change the ACLs of objects but not their tokens.
    token_suffix: String,
    /// Whether the key may read tags and locks. If it may not, responses omit the headers that reveal them.
    has_permissions: OnceCell<bool>,
}

impl Objects {
    pub(super) fn new(
        bucket: Bucket,
        stored: &StoredBucket,
        listing: Sorter,
        run: Run,
        bodies: Arc<Bodies>,
        omits_repositories: bool,
    ) -> Result<Objects> {
        let ownership = stored.settings.get("ownershipControls").map(|document| document.body.as_str());
        let context = [bucket.owner.as_deref(), ownership].map(Option::unwrap_or_default).concat();
        let reader = Reader {
            session: Arc::clone(&bucket.client.session),
            bucket,
            run,
            bodies,
            token_suffix: Checksum::of(Algorithm::Crc32, context.as_bytes()).to_base64(),
            has_permissions: OnceCell::new(),
        };
        Ok(Objects {
            keys: Merge::new(listing, Sorter::default(), Vec::new())?,
            reader: Arc::new(reader),
            repositories: omits_repositories.then(Repositories::default),
        })
    }
}

impl Listing for Objects {
    type Record = StoredVersion;

    async fn next_group(&mut self) -> Result<Option<Vec<StoredVersion>>> {
        while let Some(versions) = self.keys.next_key()? {
            if let Some(repositories) = &mut self.repositories
                && repositories.contain(&self.reader.bucket, &versions.key).await?
            {
                self.reader.session.progress().done += versions.source.len() as u64;
                continue;
            }
            return Ok(Some(self.reader.records(&versions.key, versions.source)));
        }
        Ok(None)
    }

    fn complete(
        &self,
        listed: Vec<StoredVersion>,
        base: Vec<StoredVersion>,
        partial: PartialGroups<StoredVersion>,
    ) -> Boxed<'static, Result<Vec<StoredVersion>>> {
        spawn(&self.reader.session.env, Box::pin(Arc::clone(&self.reader).read_key(listed, base, partial)))
    }

    fn count_unchanged(&self, records: u64) {
        self.reader.session.count(|counts| counts.unchanged += records);
    }
}

impl Reader {
    fn records(&self, key: &str, entries: Vec<Entry>) -> Vec<StoredVersion> {
        let record = |entry: Entry| StoredVersion {
            key: key.to_owned(),
            version: entry.version,
            etag: entry.etag,
            size: entry.size,
            modified_ms: entry.modified_ms,
            token: entry.token.map(|token| format!("{token} {}", self.token_suffix)),
            ..StoredVersion::default()
        };
        entries.into_iter().map(record).collect()
    }

    /// Reads the versions of a key as of one listing. A version that cannot be read is reported, and stored with its
    /// error. Fails only if the bucket or the repository is unusable.
    async fn read_key(
        self: Arc<Self>,
        mut versions: Vec<StoredVersion>,
        base: Vec<StoredVersion>,
        partial: PartialGroups<StoredVersion>,
    ) -> Result<Vec<StoredVersion>> {
        let key = versions[0].key.clone();
        let mut known = KnownVersions::default();
        known.extend(base);
        let mut index = 0;
        let mut changes = 0;
        while let Some(listed) = versions.get(index) {
            let previous = known.find(listed, &self.bodies, &self.bucket, &self.run).await;
            let is_new = previous.as_ref().is_none_or(|previous| previous.etag.is_none());
            let result = self.read_version(listed, previous).await;
            versions[index] = match result {
                Ok(stored) => {
                    if is_new && index + 1 < versions.len() {
                        partial.lock().entry(key.clone()).or_default().push(stored.clone());
                    }
                    stored
                }
                Err(error) => {
                    if let Some(failure) = self.run.failure() {
                        return Err(failure);
                    }
                    // This also distinguishes an unreadable object from an unreachable store.
                    let (entries, _) = Box::pin(self.bucket.look_up(&key)).await?;
                    if matches!(error, Error::Changed) && changes < CHANGES_MAX {
                        versions.truncate(index);
                        known.extend(versions);
                        (versions, index, changes) = (self.records(&key, entries), 0, changes + 1);
                        continue;
                    }
                    if matches!(error, Error::Corrupt(_)) {
                        self.lose(Loss::Integrity, &key, format!("not copied: {error}"))
                    } else {
                        self.session.fail(&self.bucket.name, Some(&key), error.to_string())
                    }
                    note_denial(&self.bucket.client, &self.bucket.name, &error);
                    unreadable(listed, error.to_string())
                }
            };
            index += 1;
        }
        Ok(versions)
    }

    /// `previous` is an earlier record of the same content.
    async fn read_version(&self, listed: &StoredVersion, mut previous: Option<StoredVersion>) -> Result<StoredVersion> {
        let session = &self.session;
        if let Some(unchanged) = previous.take_if(|previous| listed.token.is_some() && previous.token == listed.token) {
            session.count(|counts| counts.unchanged += 1);
            return Ok(unchanged);
        }
        let mut retry = 0;
        let mut is_first_mismatch = true;
        let stored = loop {
            if listed.etag.is_none() {
                break listed.clone();
            }
            match Box::pin(self.fetch(listed, previous.as_ref(), is_first_mismatch)).await {
                Err(Error::Corrupt(_)) if is_first_mismatch => is_first_mismatch = false,
                Err(error) if error.is_temporary() && retry < session.options.retries => {
                    session.back_off(retry).await;
                    retry += 1;
                }
                result => break result?,
            }
        };
        session.count(|counts| match &previous {
            _ if stored.error.is_some() => {}
            Some(previous) if *previous == stored => counts.unchanged += 1,
            Some(_) => counts.updated += 1,
            None if stored.etag.is_none() => counts.delete_markers += 1,
            None => (counts.versions, counts.bytes) = (counts.versions + 1, counts.bytes + stored.size),
        });
        Ok(stored)
    }

    /// Makes one attempt to read a version. If `is_strict`, its digest must match even if that loss is accepted.
    async fn fetch(
        &self,
        listed: &StoredVersion,
        previous: Option<&StoredVersion>,
        is_strict: bool,
    ) -> Result<StoredVersion> {
        let bucket = &self.bucket;
        let entry = listed.entry();
        let mut stored = listed.clone();
        let version = Version { key: &listed.key, entry: &entry };
        let (method, bytes) = if previous.is_some() { (Method::HEAD, 0) } else { (Method::GET, listed.size) };
        let _permit = self.session.stream_permit(bytes).await;
        let mut writer = self.run.body(bytes).await;
        let Some((attributes, download)) = bucket.open_version(method, version).await? else {
            self.lose(Loss::CustomerKeys, version.key, "not copied: no SSE-C key matches".to_owned());
            return Ok(unreadable(listed, "no SSE-C key matched".to_owned()));
        };
        stored.headers = select_headers(&download.headers, &ATTRIBUTE_HEADERS);
        for (name, value) in attributes.headers.iter().chain(&attributes.metadata) {
            stored.headers.insert(name.clone(), header_text(value));
        }
        if entry.etag.as_deref() != Some(attributes.etag.as_str()) {
            // Only other stores list an object with another ETag than the one that they return.
            if bucket.is_trellis() {
                return Err(Error::Changed);
            }
            stored.headers.insert("etag".to_owned(), attributes.etag.clone());
        }
        stored.parts = match previous.filter(|previous| previous.etag == listed.etag) {
            Some(previous) => previous.parts.clone(),
            None => {
                let sizes = bucket.part_sizes(version, attributes.encryption.customer_key()).await?;
                sizes.unwrap_or_default()
            }
        };
        if let Some(previous) = previous {
            drop(writer);
            stored.body.clone_from(&previous.body);
            stored.sha256.clone_from(&previous.sha256);
        } else {
            let verifier = Verifier::new(&attributes, &stored.parts, bucket.is_trellis() || bucket.is_amazon());
            if !self.download(version, &attributes, download, &mut writer, verifier).await? {
                if is_strict || !self.session.options.accepts(Loss::Integrity) {
                    return Err(Error::Corrupt("the content does not match its checksum or ETag".to_owned()));
                }
                self.lose(Loss::Integrity, version.key, "copied as it was read".to_owned());
            }
            stored.sha256 = (stored.size > 0).then(|| writer.sha256());
            stored.body = writer.finish().await?;
        }
        Box::pin(self.read_subresources(version, &attributes, previous, &mut stored)).await?;
        Ok(stored)
    }

    /// Stores the content, and returns whether it matches its digest. An interrupted download continues at its offset.
    async fn download(
        &self,
        version: Version<'_>,
        attributes: &Attributes,
        mut download: Download,
        writer: &mut BodyWriter,
        mut verifier: Option<Verifier>,
    ) -> Result<bool> {
        let mut offset = 0;
        let mut retry = 0;
        while offset < version.entry.size {
            let remaining = usize::try_from(version.entry.size - offset).unwrap_or(usize::MAX);
            let mut error = match download.chunk(remaining).await {
                Ok(Some(bytes)) => {
                    if let Some(verifier) = &mut verifier {
                        verifier.update(&bytes);
                    }
                    writer.write(&bytes).await?;
                    (offset, retry) = (offset + bytes.len() as u64, 0);
                    continue;
                }
                Ok(None) => Error::Network("the source sent fewer bytes than it listed".to_owned()),
                Err(error) => error,
            };
            download = loop {
                if !error.is_temporary() {
                    return Err(error);
                } else if retry == self.session.options.retries {
                    return Err(Error::Unavailable(error.to_string()));
                }
                self.session.back_off(retry).await;
                retry += 1;
                match self.reopen(version, attributes, offset).await {
                    Ok(download) => break download,
                    Err(next) => error = next,
                }
            };
        }
        Ok(verifier.is_none_or(Verifier::matches))
    }

    async fn reopen(&self, version: Version<'_>, attributes: &Attributes, offset: u64) -> Result<Download> {
        let call = self.bucket.call_content(Method::GET, version, attributes.encryption.customer_key());
        let call = call.header("range", format!("bytes={offset}-"));
        let download = self.bucket.client.open(&call).await.map_err(Error::or_changed)?;
        let is_rest = header(&download.headers, "etag").map(bare_etag) == Some(attributes.etag.as_str())
            && header(&download.headers, "content-range")
                .is_some_and(|range| range.starts_with(&format!("bytes {offset}-")));
        if is_rest { Ok(download) } else { Err(Error::Changed) }
    }

    /// Adds the tags, the ACL and the annotations.
    async fn read_subresources(
        &self,
        version: Version<'_>,
        attributes: &Attributes,
        previous: Option<&StoredVersion>,
        stored: &mut StoredVersion,
    ) -> Result<()> {
        // A node of 0.6.0 does not report that it withholds attributes, so one object of each bucket is always checked.
        let check = || self.check_permissions(version);
        let has_permissions = if attributes.may_be_withheld {
            check().await?
        } else {
            *self.has_permissions.get_or_try_init(check).await?
        };
        if !has_permissions {
            stored.token = None;
        }
        let mut has_read = false;
        for (may_exist, subresource, loss) in [
            (attributes.has_tags, TAGGING, Loss::Tags),
            (attributes.may_have_acl, OBJECT_ACL, Loss::Acls),
            (attributes.may_have_annotations, ANNOTATIONS, Loss::Annotations),
        ] {
            if !may_exist {
                continue;
            }
            let reading = self.bucket.read(subresource, Some(version)).await?;
            has_read |= reading.obstacle().is_none();
            match &reading {
                Reading::Present(..) if loss == Loss::Annotations => {
                    stored.annotations = self.read_annotations(version, &reading, previous).await?
                }
                Reading::Present(reply, _) => {
                    drop(stored.documents.insert(subresource.query.to_owned(), Document::of(reply)))
                }
                Reading::Denied(error) => {
                    self.lose(loss, version.key, error.clone());
                    stored.token = None;
                }
                Reading::Absent | Reading::Unsupported => {}
            }
        }
        // Without a version ID, these attributes could belong to an object that has replaced the content.
        if has_read && &*stored.version == NULL_VERSION {
            let current = self.bucket.head(version).await?;
            if current.is_none_or(|current| current.etag != attributes.etag) {
                return Err(Error::Changed);
            }
        }
        Ok(())
    }

    async fn read_annotations(
        &self,
        version: Version<'_>,
        first_page: &Reading,
        previous: Option<&StoredVersion>,
    ) -> Result<BTreeMap<String, Annotation>> {
        let mut annotations = BTreeMap::new();
        for (name, etag) in self.bucket.annotations(version, first_page).await? {
            let body = match previous.and_then(|previous| previous.annotations.get(&name)) {
                Some(known) if known.etag == etag => known.body.clone(),
                Some(_) | None => {
                    let bytes = self.bucket.annotation(version, &name).await?;
                    let mut writer = self.run.body(bytes.len() as u64).await;
                    writer.write(&bytes).await?;
                    writer.finish().await?
                }
            };
            annotations.insert(name, Annotation { etag, body });
        }
        Ok(annotations)
    }

    async fn check_permissions(&self, version: Version<'_>) -> Result<bool> {
        let mut has_all = true;
        for (subresource, loss) in [(TAGGING, Loss::Tags), (RETENTION, Loss::Locks), (LEGAL_HOLD, Loss::Locks)] {
            if (loss == Loss::Tags || self.bucket.has_lock != Some(false))
                && let Reading::Denied(error) = self.bucket.read(subresource, Some(version)).await?
            {
                self.session.lose(loss, &self.bucket.name, None, error);
                has_all = false;
            }
        }
        Ok(has_all)
    }

    fn lose(&self, loss: Loss, key: &str, detail: String) {
        self.session.lose(loss, &self.bucket.name, Some(key), detail);
    }
}

fn unreadable(listed: &StoredVersion, error: String) -> StoredVersion {
    StoredVersion { token: None, error: Some(error), ..listed.clone() }
}
