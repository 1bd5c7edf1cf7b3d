//! The values of the modelled rows, and the conditions on them.
//!
//! Every write creates a distinct value, identified by its operation, so that a history shows which write a read
//! returned.

use std::fmt;
use std::marker::PhantomData;

use serde::{Deserialize, Serialize};

use trellis_spec::flaw::Rules;
use trellis_spec::gate::{DeletionDecision, Gate, may_decide};
use trellis_spec::register::{Accepted, Change, Content, Decision, OpId, Value};

/// The key of a row in the modelled partition. Rows are listed in key order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Key(pub u8);

/// The position of an operation in its script.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct OpIndex(pub u8);

impl fmt::Debug for OpIndex {
    /// Uses the notation of transcripts, such as `#0`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "#{}", self.0)
    }
}

/// The inline body of an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Body {
    /// The object is stored in blocks, and has no inline body.
    Absent,
    /// The inline body is included.
    Here,
    /// The object has an inline body, but this copy holds only the metadata.
    Detached,
}

/// The value of a row.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum RowValue {
    /// The object that this operation wrote.
    Object(OpIndex, Body),
    /// The bucket's gate.
    Gate(Gate),
    /// The bucket.
    Bucket(Bucket),
}

/// The bucket's row.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Bucket {
    /// The bucket is in use. A row that was never written also has this state.
    Active,
    /// The deletion with this ID is checking whether the bucket is empty.
    Deleting(OpId),
    /// The bucket is permanently deleted.
    Deleted,
}

impl Value for RowValue {
    fn head(&self) -> Self {
        match *self {
            RowValue::Object(writer, Body::Here) => RowValue::Object(writer, Body::Detached),
            RowValue::Object(_, Body::Absent | Body::Detached) | RowValue::Gate(_) | RowValue::Bucket(_) => *self,
        }
    }

    fn is_whole(&self) -> bool {
        !matches!(self, RowValue::Object(_, Body::Detached))
    }

    fn keeps_stamp(&self) -> bool {
        matches!(self, RowValue::Gate(_))
    }
}

/// Returns the operation that wrote the object in a row, or `None` if the row holds no object.
pub fn writer(row: Option<&Accepted<RowValue>>) -> Option<OpIndex> {
    match row?.content.live()? {
        RowValue::Object(writer, _) => Some(*writer),
        RowValue::Gate(_) | RowValue::Bucket(_) => None,
    }
}

/// The condition of a conditional write.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Condition {
    /// `If-None-Match: *`.
    Absent,
    /// `If-Match: *`.
    Present,
    /// `If-Match` with the ETag of the object that this operation wrote.
    WrittenBy(OpIndex),
}

impl Condition {
    /// Returns whether the condition holds for a row with this object.
    pub fn holds(self, object: Option<OpIndex>) -> bool {
        match self {
            Condition::Absent => object.is_none(),
            Condition::Present => object.is_some(),
            Condition::WrittenBy(op) => object == Some(op),
        }
    }
}

/// A conditional write of an object.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ConditionalChange {
    /// The condition on the current object.
    pub condition: Condition,
    /// The content to write if the condition holds.
    pub content: Content<RowValue>,
}

impl Change<RowValue> for ConditionalChange {
    fn decide(&self, current: Option<&Accepted<RowValue>>) -> Decision<RowValue> {
        if self.condition.holds(writer(current)) { Decision::Write(self.content.clone()) } else { Decision::Refuse }
    }
}

/// The compare-and-swaps of a bucket deletion.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct BucketChange<R> {
    /// The ID of the deletion.
    pub me: OpId,
    /// The deletion's decision, or `None` for the first swap, which sets the bucket's state to `Deleting`.
    pub fate: Option<DeletionDecision>,
    /// The protocol rules, which differ in a mutant.
    pub rules: PhantomData<R>,
}

impl<R: Rules> Change<RowValue> for BucketChange<R> {
    fn decide(&self, current: Option<&Accepted<RowValue>>) -> Decision<RowValue> {
        let state = match current.and_then(|row| row.content.live()) {
            Some(RowValue::Bucket(state)) => *state,
            Some(RowValue::Object(..) | RowValue::Gate(_)) | None => Bucket::Active,
        };
        let next = match (state, self.fate) {
            (Bucket::Active | Bucket::Deleting(_), None) => Some(Bucket::Deleting(self.me)),
            (Bucket::Deleting(claimant), Some(decision)) if may_decide::<R>(claimant, self.me) => {
                Some(match decision {
                    DeletionDecision::Active => Bucket::Active,
                    DeletionDecision::Deleted => Bucket::Deleted,
                })
            }
            (Bucket::Active | Bucket::Deleting(_), Some(_)) | (Bucket::Deleted, _) => None,
        };
        next.map_or(Decision::Refuse, |next| Decision::Write(Content::Value(RowValue::Bucket(next))))
    }
}
