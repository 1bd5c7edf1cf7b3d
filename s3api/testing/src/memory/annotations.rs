//! Annotations in memory. They are stored inside their object, and so are dropped with it.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use trellis_s3api::body::Body;
use trellis_s3api::error::StoreError;
use trellis_s3api::object::ObjectInfo;
use trellis_s3api::object::condition::WriteCondition;
use trellis_s3api::object::lock::{Bypass, Lock};
use trellis_s3api::store::annotations::{
    ANNOTATIONS_MAX, Annotation, AnnotationDirective, AnnotationName, AnnotationPage, AnnotationScan, PutAnnotation,
    prepare_copy, seal,
};
use trellis_s3api::store::scan::Page;
use trellis_s3api::store::{CopyObject, ObjectAddress};

use super::state::Object;
use super::{MemoryReader, MemoryStore, collect_object, now};

type Annotations = BTreeMap<AnnotationName, Arc<Object>>;

impl MemoryStore {
    pub(super) async fn annotate(
        &self,
        address: ObjectAddress<'_>,
        put: PutAnnotation,
        text: Body,
        bypass: Bypass,
    ) -> Result<ObjectInfo, StoreError> {
        let object = self.open(address)?.object;
        let (metadata, text) = seal(self, &object.info.metadata, text).await?;
        let text = collect_object(metadata, text).await?;
        let info = text.info.clone();
        let mut state = self.state();
        let object = state.bucket_mut(address.bucket)?.object_mut((address.key, address.version))?;
        put.object.holds(Some(&object.info.etag))?;
        if object.annotations.len() >= ANNOTATIONS_MAX && !object.annotations.contains_key(&put.name) {
            return Err(StoreError::TooManyAnnotations);
        }
        object.check_annotation_lock(&put.name, bypass)?;
        object.annotations.insert(put.name, Arc::new(text));
        Ok(info)
    }

    pub(super) fn remove_annotation(
        &self,
        address: ObjectAddress<'_>,
        name: &AnnotationName,
        condition: &WriteCondition,
        bypass: Bypass,
    ) -> Result<(), StoreError> {
        let mut state = self.state();
        let object = state.bucket_mut(address.bucket)?.object_mut((address.key, address.version))?;
        condition.holds(Some(&object.info.etag))?;
        object.check_annotation_lock(name, bypass)?;
        object.annotations.remove(name);
        Ok(())
    }

    /// The annotations of a copy.
    pub(super) async fn copied_annotations(
        &self,
        source: &Object,
        copy: &CopyObject,
    ) -> Result<Annotations, StoreError> {
        let mut annotations = Annotations::new();
        if copy.annotations == AnnotationDirective::Exclude {
            return Ok(annotations);
        }
        for (name, text) in &source.annotations {
            let text = MemoryReader { object: Arc::clone(text), key: None };
            let (metadata, text) = prepare_copy(self, text.into_reader(), &copy.metadata, copy.checksum).await?;
            annotations.insert(name.clone(), Arc::new(collect_object(metadata, text).await?));
        }
        Ok(annotations)
    }
}

impl MemoryReader {
    pub(super) fn annotation(&self, name: &AnnotationName) -> Result<MemoryReader, StoreError> {
        let text = self.object.annotations.get(name).cloned();
        let object = text.ok_or(StoreError::NoSuchAnnotation)?;
        Ok(MemoryReader { object, key: None })
    }
}

impl Object {
    /// Fails if the annotation exists and the lock of the version protects it.
    fn check_annotation_lock(&self, name: &AnnotationName, bypass: Bypass) -> Result<(), StoreError> {
        if self.annotations.contains_key(name) {
            Lock::from_metadata(&self.info.metadata).check_delete(now(), bypass)
        } else {
            Ok(())
        }
    }

    pub(super) fn list_annotations(&self, scan: &AnnotationScan) -> AnnotationPage {
        let from = match &scan.after {
            Some(after) if *after >= scan.prefix => Bound::Excluded(after.as_str()),
            Some(_) | None => Bound::Included(scan.prefix.as_str()),
        };
        let following = self.annotations.range::<str, _>((from, Bound::Unbounded));
        let mut matching = following.take_while(|(name, _)| name.as_str().starts_with(&scan.prefix));
        let annotation =
            |(name, text): (&AnnotationName, &Arc<Object>)| Annotation { name: name.clone(), info: text.info.clone() };
        let entries: Vec<Annotation> = matching.by_ref().take(scan.limit).map(annotation).collect();
        let last = entries.last().map(|last| last.name.as_str().to_owned());
        let resume = matching.next().and(last);
        Page { entries, resume }
    }
}
