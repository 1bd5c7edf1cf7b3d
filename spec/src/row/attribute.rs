//! A change of an object's tags or ACL takes effect at most once (model-checked as claim `attributes`).
//!
//! A change is a compare-and-swap, whose outcome can be unknown. The attribute's value cannot show whether it took
//! effect, because another client may have seen the change and restored the earlier value. Each change therefore also
//! stores a unique *mark* for its attribute, which changes of other attributes preserve, and which never returns.
//!
//! After an unknown outcome, the writer settles the row, so that its proposal can no longer take effect, and continues
//! according to its [`Fate`]. Without versioning, a read is enough: each proposal is conditional on the exact value that
//! the writer has read, so all later values void it, and it competes with its own repetition for that value.

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use super::{Object, ObjectChange};
use crate::flaw::{Flaw, Rules};
use crate::register::OpId;

/// The prefix of the headers that hold marks. They are not returned to clients.
pub const MARK_PREFIX: &str = "x-trellis-mark:";

/// A client's change of one attribute, which is a set of headers that are always written together.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AttributeChange {
    /// The headers to set or, if `None`, to remove.
    values: BTreeMap<String, Option<String>>,
    mark_name: String,
    mark: String,
}

/// What has become of a change whose compare-and-swap was not confirmed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fate {
    /// The object has the mark of the change.
    Applied,
    /// The change has never taken effect, so it can be tried again.
    Void,
    /// Another client has changed the attribute, or has replaced or deleted the object, during the request. The change
    /// took effect before that or not at all, and readers cannot distinguish the latter from an effect immediately
    /// before. It therefore succeeds.
    Superseded,
}

impl AttributeChange {
    /// Creates a change. `id` must be unique, and is the same for all its attempts.
    pub fn new(values: BTreeMap<String, Option<String>>, id: OpId) -> Self {
        let names: Vec<&str> = values.keys().map(String::as_str).collect();
        AttributeChange {
            mark_name: format!("{MARK_PREFIX}{}", names.join(",")),
            mark: format!("{:x}", u128::from_be_bytes(id.0)),
            values,
        }
    }

    /// The unconditional amendment that stores the values and the mark.
    pub fn amendment(&self) -> ObjectChange {
        let mut headers = self.values.clone();
        headers.insert(self.mark_name.clone(), Some(self.mark.clone()));
        ObjectChange { headers, ..ObjectChange::default() }
    }

    /// The object after this change.
    pub fn apply(&self, mut object: Object) -> Object {
        self.amendment().change_headers(&mut object);
        object
    }

    /// Evaluates the row after an attempt. `before` is the object that the request found before that attempt, and
    /// `after` the one that the row holds now, if any.
    pub fn fate<R: Rules>(&self, before: &Object, after: Option<&Object>) -> Fate {
        let Some(after) = after.filter(|after| after.version == before.version) else {
            return Fate::Superseded;
        };
        if after.headers.get(&self.mark_name) == Some(&self.mark) {
            return Fate::Applied;
        }
        let differs = |name: &String| before.headers.get(name) != after.headers.get(name);
        let is_changed = if R::has_flaw(Flaw::AttributeChangeComparesValues) {
            self.values.keys().all(differs)
        } else if R::has_flaw(Flaw::OtherAttributeSupersedes) {
            before.headers != after.headers
        } else {
            differs(&self.mark_name)
        };
        if is_changed { Fate::Superseded } else { Fate::Void }
    }
}

/// Whether the row of a version must be settled before a change determines its [`Fate`]. An amendment applies to
/// whatever the version holds, so a minority can still have a proposal that is newer than the value that a read returns.
pub fn settles_version<R: Rules>() -> bool {
    !R::has_flaw(Flaw::AttributeChangeUnsettled)
}
