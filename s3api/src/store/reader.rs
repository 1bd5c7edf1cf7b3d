//! Reading an object that a store has opened.

use std::any::Any;
use std::ops::Range;

use crate::body::{Body, ByteStream};
use crate::checksum::Algorithm;
use crate::encryption::BodyKey;
use crate::error::StoreError;
use crate::object::ObjectInfo;

/// One version of an object, opened for reading. Later writes to the key do not affect it.
pub trait ObjectReader: Any + Send + Sync {
    /// The attributes of the object.
    fn info(&self) -> &ObjectInfo;

    /// Makes subsequent reads decrypt the content with `key` ([`BodyKey::decrypt`]). Fails if the object's attributes
    /// cannot be authenticated. Afterwards, [`info`](Self::info) includes the checksums that are stored encrypted.
    fn unlock(&mut self, key: BodyKey) -> Result<(), StoreError>;

    /// Streams the bytes in `range`, which must be within the object.
    fn read(self: Box<Self>, range: Range<u64>) -> ByteStream;
}

/// An opened object of any store.
pub type Reader = Box<dyn ObjectReader>;

impl dyn ObjectReader {
    /// The reader as its store created it. Panics if another kind of store did.
    pub fn downcast<R: ObjectReader>(self: Box<Self>) -> Box<R> {
        let reader: Box<dyn Any> = self;
        reader.downcast().expect("a store receives only its own readers")
    }
}

/// Streams an entire object as a body, for a copy that cannot reuse the stored data. The body computes `checksum`, or
/// else the checksum algorithm of the source.
pub fn read_as_body(source: Reader, checksum: Option<Algorithm>) -> Body {
    let algorithm = checksum.or_else(|| source.info().checksum.map(|checksum| checksum.value.algorithm()));
    let size = source.info().size;
    Body::from_stream(source.read(0..size), size).with_checksum_algorithm(algorithm)
}
