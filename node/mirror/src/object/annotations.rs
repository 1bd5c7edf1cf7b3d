//! The annotations of a version.

use std::collections::BTreeMap;

use bytes::Bytes;
use hyper::Method;

use super::compare::{Comparison, Update};
use super::{Attributes, Description};
use crate::bucket::{Bucket, Reading, Subresource, Version};
use crate::client::Call;
use crate::error::{Error, Result};
use crate::job::Job;
use crate::journal::{Journal, Mark};
use crate::loss::Loss;

/// One page lists all 1,000 annotations that an object can have.
pub(crate) const ANNOTATIONS: Subresource = Subresource {
    query: "annotation",
    operations: ["ListObjectAnnotations", "PutObjectAnnotation"],
    roots: &["ListObjectAnnotationsResult", "ListObjectAnnotationsOutput"],
};

/// The ETags of annotations by their names.
pub(crate) type Annotations = BTreeMap<String, String>;

/// The name of an annotation in the ledger.
fn attribute_name(name: &str) -> String {
    format!("{} {name}", ANNOTATIONS.query)
}

impl Bucket {
    /// Completes a listing of annotations whose first page has been read.
    pub(crate) async fn annotations(&self, version: Version<'_>, first_page: &Reading) -> Result<Annotations> {
        let mut annotations = Annotations::new();
        let mut page = first_page.document().cloned();
        while let Some(document) = page.take() {
            for entry in document.list("Annotations", "AnnotationEntry") {
                let text = |name: &str| entry.get(name).unwrap_or_default().to_owned();
                annotations.insert(text("AnnotationName"), text("ETag"));
            }
            if let Some(token) = document.get("NextContinuationToken") {
                let call = self.get(ANNOTATIONS, Some(version)).query("continuation-token", token);
                page = Some(self.client.send(call).await?.xml(ANNOTATIONS.roots)?);
            }
        }
        Ok(annotations)
    }

    fn call_annotation(&self, operation: &'static str, method: Method, version: Version<'_>, name: &str) -> Call {
        let call = self.call_version(operation, method, version);
        call.query("annotation", "").query("annotationName", name)
    }

    pub(crate) async fn annotation(&self, version: Version<'_>, name: &str) -> Result<Bytes> {
        let call = self.call_annotation("GetObjectAnnotation", Method::GET, version, name);
        Ok(self.client.send(call).await.map_err(Error::or_changed)?.body)
    }
}

impl Job {
    /// Records the annotations that a restore must add to the version that it is about to write. Without that record, a
    /// rerun could not tell them from annotations that a client has removed.
    pub(crate) fn record_pending_annotations(&self, source: Version<'_>, original: &Description) {
        if let Some(journal) = &self.journal {
            let names = original.annotations.iter().flat_map(Annotations::keys);
            journal.insert_all(names.map(|name| Mark::Annotation(&self.destination.name, source, name)));
        }
    }

    /// Whether the run may add an annotation that a copy lacks.
    fn may_add_annotation(&self, source: Version<'_>, name: &str) -> bool {
        let is_pending = |journal: &Journal| journal.contains(Mark::Annotation(&self.destination.name, source, name));
        !self.keeps_existing() || self.journal.as_ref().is_some_and(is_pending)
    }

    fn settle_annotation(&self, source: Version<'_>, name: &str) {
        let mark = Mark::Annotation(&self.destination.name, source, name);
        if let Some(journal) = self.journal.as_ref().filter(|journal| journal.contains(mark)) {
            journal.remove(mark);
        }
    }

    /// Whether no client has written an annotation of an object in a destination without versioning.
    pub(super) async fn may_discard_annotations(&self, existing: Version<'_>, attributes: &Attributes) -> Result<bool> {
        if !attributes.may_have_annotations {
            return Ok(true);
        }
        let reading = self.destination.read(ANNOTATIONS, Some(existing)).await?;
        let annotations = self.destination.annotations(existing, &reading).await?;
        Ok(annotations
            .iter()
            .all(|(name, etag)| self.may_replace(self.attribute(existing, &attribute_name(name)), Some(etag))))
    }

    pub(super) async fn source_annotations(
        &self,
        version: Version<'_>,
        attributes: &Attributes,
    ) -> Result<Option<Annotations>> {
        if !attributes.may_have_annotations {
            return Ok(Some(Annotations::new()));
        }
        let reading = self.source.read(ANNOTATIONS, Some(version)).await?;
        if let Reading::Denied(error) = reading {
            self.lose(Loss::Annotations, Some(version.key), error);
            return Ok(None);
        }
        self.source.annotations(version, &reading).await.map(Some)
    }

    pub(super) async fn update_annotations(&self, comparison: Comparison<'_>) -> Result<Update> {
        let options = self.options();
        let version = comparison.destination;
        let may_delete = options.delete && comparison.copy.may_have_annotations;
        let wanted = comparison.original.annotations.as_ref();
        let Some(wanted) = wanted.filter(|wanted| !wanted.is_empty() || may_delete) else {
            return Ok(Update::Unneeded);
        };
        let reading = self.destination.read(ANNOTATIONS, Some(version)).await?;
        if let Some(obstacle) = reading.obstacle().filter(|_| !wanted.is_empty()) {
            return Ok(Update::Impossible(obstacle));
        }
        let existing = self.destination.annotations(version, &reading).await?;
        let extra = existing.keys().filter(|name| may_delete && !wanted.contains_key(*name));
        let names: Vec<String> = wanted.keys().chain(extra).cloned().collect();
        let mut update = Update::Unneeded;
        let mut written = Vec::new();
        for name in names {
            let etags = [wanted, &existing].map(|annotations| annotations.get(&name));
            let outcome = self.update_annotation(comparison, &name, etags).await?;
            self.settle_annotation(comparison.source, &name);
            if outcome == Update::Done {
                written.push(name);
            }
            if update == Update::Unneeded || matches!(outcome, Update::Conflict | Update::Impossible(_)) {
                update = outcome;
            }
        }
        if !written.is_empty() && self.ledger.is_some() && !options.dry_run {
            let reading = self.destination.read(ANNOTATIONS, Some(version)).await?;
            let stored = self.destination.annotations(version, &reading).await?;
            for (name, etag) in stored.iter().filter(|(name, _)| written.contains(name)) {
                self.record_copy(self.attribute(comparison.source, &attribute_name(name)), Some(etag));
            }
        }
        Ok(update)
    }

    /// Gives a copy one annotation of its source, or deletes it if the source has none of that name.
    async fn update_annotation(
        &self,
        comparison: Comparison<'_>,
        name: &str,
        [wanted_etag, existing_etag]: [Option<&String>; 2],
    ) -> Result<Update> {
        let version = comparison.destination;
        let attribute = attribute_name(name);
        let subject = self.attribute(comparison.source, &attribute);
        let call = match wanted_etag {
            None if !self.may_replace(subject, existing_etag) => return Ok(Update::Conflict),
            None => self.destination.call_annotation("DeleteObjectAnnotation", Method::DELETE, version, name),
            Some(etag) if existing_etag == Some(etag) => {
                self.record_copy(subject, Some(etag));
                return Ok(Update::Unneeded);
            }
            Some(_) if existing_etag.is_none() && !self.may_add_annotation(comparison.source, name) => {
                return Ok(Update::Conflict);
            }
            Some(wanted_etag) => {
                let text = self.source.annotation(comparison.source, name).await?;
                if let Some(etag) = existing_etag {
                    // The ETags of encrypted annotations differ even if their texts are equal.
                    if self.destination.annotation(version, name).await? == text {
                        self.record_copy(subject, Some(etag));
                        return Ok(Update::Unneeded);
                    } else if !self.may_replace(subject, Some(etag)) {
                        return Ok(Update::Conflict);
                    }
                }
                self.record_attempt(subject, Some(wanted_etag));
                let call = self.destination.call_annotation("PutObjectAnnotation", Method::PUT, version, name);
                call.document(text)
            }
        };
        if let Some(error) = self.try_write(call).await? {
            return Ok(Update::Impossible(format!("{name}: {error}")));
        }
        if wanted_etag.is_none() {
            self.record_absence(subject);
        }
        Ok(Update::Done)
    }
}
