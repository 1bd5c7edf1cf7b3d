//! A reader behind a trait object.

use std::any::Any;
use std::ops::Range;

use crate::body::ByteStream;
use crate::encryption::BodyKey;
use crate::error::StoreError;
use crate::object::ObjectInfo;
use crate::store::ObjectReader;

/// An [`ObjectReader`] whose type has been erased.
pub(crate) struct AnyReader(Box<dyn DynReader>);

trait DynReader: Any + Send + Sync {
    fn info(&self) -> &ObjectInfo;
    fn unlock(&mut self, key: BodyKey);
    fn try_unlock(&mut self, key: BodyKey) -> Result<(), StoreError>;
    fn read(self: Box<Self>, range: Range<u64>) -> ByteStream;
}

impl AnyReader {
    pub(super) fn new(reader: impl ObjectReader) -> AnyReader {
        AnyReader(Box::new(reader))
    }

    /// The reader as its store returned it.
    pub(super) fn into_original<R: ObjectReader>(self) -> R {
        let reader: Box<dyn Any> = self.0;
        *reader
            .downcast()
            .expect("a server has only one store, and so only one type of reader")
    }
}

impl<R: ObjectReader> DynReader for R {
    fn info(&self) -> &ObjectInfo {
        ObjectReader::info(self)
    }

    fn unlock(&mut self, key: BodyKey) {
        ObjectReader::unlock(self, key);
    }

    fn try_unlock(&mut self, key: BodyKey) -> Result<(), StoreError> {
        ObjectReader::try_unlock(self, key)
    }

    fn read(self: Box<Self>, range: Range<u64>) -> ByteStream {
        ObjectReader::read(*self, range)
    }
}

impl ObjectReader for AnyReader {
    fn info(&self) -> &ObjectInfo {
        self.0.info()
    }

    fn unlock(&mut self, key: BodyKey) {
        self.0.unlock(key);
    }

    fn try_unlock(&mut self, key: BodyKey) -> Result<(), StoreError> {
        self.0.try_unlock(key)
    }

    fn read(self, range: Range<u64>) -> ByteStream {
        self.0.read(range)
    }
}
