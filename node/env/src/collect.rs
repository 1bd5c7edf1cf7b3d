//! Collects iterators into B-trees, with less code than the standard library generates.

/// An alternative to [`Iterator::collect`] for a `BTreeMap` or a `BTreeSet`.
///
/// `collect` sorts the items first, and compiles a separate sort of about 7 KB for each call. Use it only for thousands of
/// items, for which sorting is faster than inserting.
pub trait CollectTree: Iterator + Sized {
    /// Inserts the items one at a time. As with `collect`, a map keeps the last value of a repeated key.
    fn collect_tree<T: Default + Extend<Self::Item> + FromIterator<Self::Item>>(self) -> T {
        // `FromIterator` only makes the type of the items as unambiguous as it is for `collect`.
        let mut tree = T::default();
        tree.extend(self);
        tree
    }
}

impl<I: Iterator> CollectTree for I {}
