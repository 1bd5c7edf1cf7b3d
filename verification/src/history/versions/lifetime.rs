//! The bounds on the creation and the deletion of each version other than the null version. A version's *stamp* is the
//! number in its ID, which orders the versions.

use std::collections::BTreeMap;

use super::{Action, Content, Id, Operation, Outcome, Span, Window};

/// A time, and the index of the operation that establishes it.
pub(super) type Bound = (u64, usize);

/// What the responses show about one version.
pub(super) struct Lifetime<'a> {
    pub(super) content: Option<&'a Content>,
    /// The write whose response named the version. Without one, the version is from an attempt to write that was not
    /// acknowledged.
    pub(super) acknowledged: Option<&'a Operation>,
    /// The version existed by this time.
    pub(super) created_by: Bound,
    /// The version still existed at this time.
    pub(super) last_seen: Bound,
    /// The version had been deleted by this time.
    pub(super) deleted_by: Option<Bound>,
}

/// The lifetimes of all versions that appear in a response.
pub(super) fn lifetimes(operations: &[Operation]) -> BTreeMap<u128, Lifetime<'_>> {
    let mut versions = BTreeMap::new();
    for (index, operation) in operations.iter().enumerate() {
        let Span { start, end } = operation.span;
        for (id, content) in operation.sightings() {
            let Id::Stamped(stamp) = id else { continue };
            let version = versions.entry(stamp).or_insert(Lifetime {
                content,
                acknowledged: None,
                created_by: (end, index),
                last_seen: (start, index),
                deleted_by: None,
            });
            version.content = version.content.or(content);
            version.created_by = version.created_by.min((end, index));
            version.last_seen = version.last_seen.max((start, index));
            if matches!(operation.outcome, Outcome::Written(written, _) if written == id) {
                version.acknowledged = Some(operation);
            }
        }
    }
    for (stamp, version) in &mut versions {
        let proofs = operations.iter().enumerate();
        let proofs = proofs.filter(|(_, operation)| proves_deletion(operation, *stamp, version));
        version.deleted_by = proofs.map(|(index, operation)| (operation.span.end, index)).min();
    }
    versions
}

/// Whether the operation found the version missing after its creation.
fn proves_deletion(operation: &Operation, stamp: u128, version: &Lifetime<'_>) -> bool {
    let id = Id::Stamped(stamp);
    let existed = version.created_by.0 < operation.span.start;
    match (&operation.action, &operation.outcome) {
        (Action::Get(None), Outcome::Missing) => existed,
        (Action::Get(None), Outcome::Found(current @ Id::Stamped(_), ..)) => existed && *current < id,
        (Action::Delete(..), Outcome::Done) | (_, Outcome::Missing) => existed && operation.target() == Some(id),
        (Action::ListVersions(window), Outcome::Versions(listed)) if Window::contains(*window, stamp) => {
            // An acknowledged version was current when it was created, so it was created before every newer version.
            let precedes_listed = version.acknowledged.is_some() && listed.iter().any(|(other, ..)| *other > id);
            (existed || precedes_listed) && listed.iter().all(|(other, ..)| *other != id)
        }
        _ => false,
    }
}
