//! Pages without their dead rows (model-checked as claim C11).
//!
//! A *dead row* is one that a listing does not show, such as a tombstone or a finished upload. An *abridged* page has a
//! digest in place of these rows. If all pages of a quorum have the same digest, the omitted rows are on that quorum and
//! need no repair, so merging the abridged pages gives the same entries and suspects as merging the complete ones.
//! Otherwise, the coordinator requests complete pages.

use super::unreadable::is_stand_in;
use super::{Scanned, Tombstones};
use crate::causal;
use crate::flaw::{Flaw, Rules};
use crate::layout::row_digest;
use crate::register::{Accepted, Value};
use crate::version::page::VersionsPage;

/// Whether a listing shows nothing for this row.
pub fn is_dead<V: Value>(row: &Accepted<V>) -> bool {
    !row.content.live().is_some_and(Value::is_listed) && !is_stand_in(row)
}

/// One replica's page of a listing.
pub trait Abridge {
    /// Removes dead rows if there are at least `min_rows`, and returns their digest.
    fn abridge(&mut self, min_rows: usize) -> Tombstones;
}

/// The digest that all pages of one round must have. That of a complete page is empty.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Omissions(Option<Tombstones>);

impl Omissions {
    /// Whether a page with this digest may be merged with the earlier pages of the round.
    pub fn admit<R: Rules>(&mut self, omitted: Tombstones) -> bool {
        *self.0.get_or_insert(omitted) == omitted || R::has_flaw(Flaw::OmissionsNotCompared)
    }
}

/// A page with a bound keeps its last row, after which a listing resumes.
impl<K: AsRef<[u8]>, V: Value> Abridge for Scanned<K, V> {
    fn abridge(&mut self, min_rows: usize) -> Tombstones {
        let mut omitted = Tombstones::default();
        if self.rows.iter().filter(|(_, row)| is_dead(row)).count() >= min_rows {
            let last = self.rows.pop_if(|_| self.bound.is_some());
            self.rows.retain(|(key, row)| !omitted.try_add(key.as_ref(), row, u64::MAX));
            self.rows.extend(last);
        }
        omitted
    }
}

/// The current row and the null version affect how the other rows of a key are evaluated, so they are omitted only
/// together with the entire key.
impl<P: Value> Abridge for VersionsPage<P> {
    fn abridge(&mut self, min_rows: usize) -> Tombstones {
        let mut omitted = Tombstones::default();
        let versions = self.keys.iter().flat_map(|(_, snapshot)| snapshot.versions.values());
        if versions.filter(|row| is_dead(row)).count() < min_rows {
            return omitted;
        }
        self.keys.retain_mut(|(key, snapshot)| {
            snapshot.versions.retain(|id, row| {
                let Some(stamp) = id.stamp().filter(|_| is_dead(row)) else {
                    return true;
                };
                omitted.insert(key, &[&row_digest(row), &stamp.time.to_le_bytes(), &stamp.by.0.to_le_bytes()]);
                false
            });
            let current = snapshot.current.iter().map(|row| (b'c', row));
            let rows = current.chain(snapshot.versions.values().map(|row| (b'n', row)));
            let is_deleted = snapshot.agrees && snapshot.bound.is_none() && rows.clone().all(|(_, row)| is_dead(row));
            if is_deleted {
                rows.for_each(|(kind, row)| omitted.insert(key, &[&row_digest(row), &[kind]]));
            }
            !is_deleted
        });
        omitted
    }
}

/// A K2V item is dead if it has only tombstones.
impl<K: Ord + AsRef<[u8]>, B> Abridge for causal::range::Scanned<K, B> {
    fn abridge(&mut self, min_rows: usize) -> Tombstones {
        let mut omitted = Tombstones::default();
        let is_live = |values: &[causal::Value<B>]| values.iter().any(causal::Value::is_live);
        if self.items.values().filter(|values| !is_live(values)).count() >= min_rows {
            self.items.retain(|key, values| {
                if is_live(values) {
                    return true;
                }
                for causal::Value { dot, .. } in values.iter() {
                    omitted.insert(key.as_ref(), &[&dot.by.0.to_le_bytes(), &dot.number.to_le_bytes()]);
                }
                false
            });
        }
        omitted
    }
}
