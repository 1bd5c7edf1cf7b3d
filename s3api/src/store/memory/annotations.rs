//! Annotations in memory: they are part of their object, so they go with it.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use super::state::{Object, State};
use super::{MemoryReader, MemoryStore, object_of};
use crate::body::Body;
use crate::bucket::BucketInfo;
use crate::error::StoreError;
use crate::object::condition::WriteCondition;
use crate::object::{ObjectInfo, ObjectKey};
use crate::store::annotations::{
    ANNOTATIONS_MAX, Annotation, AnnotationDirective, AnnotationName, AnnotationPage, AnnotationScan, PutAnnotation,
    copied, seal,
};
use crate::store::scan::Page;
use crate::store::{CopyObject, ObjectStore as _};

type Annotations = BTreeMap<AnnotationName, Arc<Object>>;

impl MemoryStore {
    pub(super) async fn annotate(
        &self,
        bucket: &BucketInfo,
        key: &ObjectKey,
        put: PutAnnotation,
        text: Body,
    ) -> Result<ObjectInfo, StoreError> {
        let object = self.head_object(bucket, key).await?;
        let (metadata, text) = seal(self, &object.metadata, text).await?;
        let text = object_of(metadata, text).await?;
        let info = text.info.clone();
        self.state()
            .change_annotations(bucket, key, &put.object, |annotations| {
                if annotations.len() >= ANNOTATIONS_MAX && !annotations.contains_key(&put.name) {
                    return Err(StoreError::TooManyAnnotations);
                }
                annotations.insert(put.name, Arc::new(text));
                Ok(info)
            })?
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
            let text = MemoryReader {
                object: Arc::clone(text),
                key: None,
            };
            let (metadata, text) = copied(self, text, &copy.metadata, copy.checksum).await?;
            annotations.insert(name.clone(), Arc::new(object_of(metadata, text).await?));
        }
        Ok(annotations)
    }
}

impl State {
    /// Changes the annotations of an object of which the condition holds.
    pub(super) fn change_annotations<T>(
        &mut self,
        bucket: &BucketInfo,
        key: &ObjectKey,
        condition: &WriteCondition,
        change: impl FnOnce(&mut Annotations) -> T,
    ) -> Result<T, StoreError> {
        let object = self.bucket_mut(bucket)?.objects.get_mut(key);
        let object = object.ok_or(StoreError::NoSuchKey)?;
        condition.holds(Some(&object.info.etag))?;
        let mut changed = Object::clone(object);
        let result = change(&mut changed.annotations);
        *object = Arc::new(changed);
        Ok(result)
    }
}

impl Object {
    pub(super) fn list_annotations(&self, scan: &AnnotationScan) -> AnnotationPage {
        let from = match &scan.after {
            Some(after) if *after >= scan.prefix => Bound::Excluded(after.as_str()),
            Some(_) | None => Bound::Included(scan.prefix.as_str()),
        };
        let found = self.annotations.range::<str, _>((from, Bound::Unbounded));
        let mut wanted = found.take_while(|(name, _)| name.as_str().starts_with(&scan.prefix));
        let annotation = |(name, text): (&AnnotationName, &Arc<Object>)| Annotation {
            name: name.clone(),
            info: text.info.clone(),
        };
        let entries: Vec<Annotation> = wanted.by_ref().take(scan.limit).map(annotation).collect();
        let last = entries.last().map(|last| last.name.as_str().to_owned());
        let resume = wanted.next().and(last);
        Page { entries, resume }
    }
}
