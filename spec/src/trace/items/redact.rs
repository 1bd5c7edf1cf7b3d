//! Replaces the content of K2V values with digests, so that a [trace](crate::trace) contains no data of clients.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::fmt;

use blake2::digest::consts::U8;
use blake2::{Blake2b, Digest};
use serde::{Deserialize, Serialize};

use crate::causal::index::{IndexPage, IndexReport, Occupancy, Totals};
use crate::causal::range::{Page, RangeOutcome, RangeReport, Scanned};
use crate::causal::sync::{SourcePage, SourceRow};
use crate::causal::{
    Batch, Command, Counts, Dot, Input, ItemChange, ItemRows, Marker, Offer, Outcome, Request, Response, Siblings,
    Step, Value, ValueRow,
};
use crate::gate::Emptiness;
use crate::row::Blob;
use crate::stamp::Stamp;

/// The digest that stands for the content of a value. Equal contents have equal digests.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ContentDigest(pub [u8; 8]);

impl AsRef<[u8]> for ContentDigest {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

impl fmt::Debug for ContentDigest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "#{:016x}", u64::from_be_bytes(self.0))
    }
}

/// A type that has a form without the content of values.
pub trait Redact {
    /// That form.
    type Output: Send;

    /// Returns a copy with a [`ContentDigest`] in place of each content.
    fn redact(&self) -> Self::Output;
}

impl Redact for Blob {
    type Output = ContentDigest;

    fn redact(&self) -> ContentDigest {
        ContentDigest(Blake2b::<U8>::digest(&self[..]).into())
    }
}

/// Implements [`Redact`] for types that have no content.
macro_rules! without_content {
    ($($name:ty),+) => {
        $(impl Redact for $name {
            type Output = Self;

            fn redact(&self) -> Self {
                Clone::clone(self)
            }
        })+
    };
}

without_content!((), u8, Counts, Dot, Emptiness, Marker, Occupancy, Stamp, Totals);

impl<T: Redact> Redact for Option<T> {
    type Output = Option<T::Output>;

    fn redact(&self) -> Self::Output {
        self.as_ref().map(T::redact)
    }
}

impl<T: Redact> Redact for Vec<T> {
    type Output = Vec<T::Output>;

    fn redact(&self) -> Self::Output {
        self.iter().map(T::redact).collect()
    }
}

impl<K: Redact<Output: Ord>, V: Redact> Redact for BTreeMap<K, V> {
    type Output = BTreeMap<K::Output, V::Output>;

    fn redact(&self) -> Self::Output {
        self.iter().map(|(key, value)| (key.redact(), value.redact())).collect()
    }
}

impl<B: Redact> Redact for Value<B> {
    type Output = Value<B::Output>;

    fn redact(&self) -> Self::Output {
        Value { bytes: self.bytes.redact(), entry: self.entry.clone(), dot: self.dot }
    }
}

impl<B: Redact> Redact for Siblings<B> {
    type Output = Siblings<B::Output>;

    fn redact(&self) -> Self::Output {
        Siblings(self.0.redact())
    }
}

impl<B: Redact> Redact for Offer<B> {
    type Output = Offer<B::Output>;

    fn redact(&self) -> Self::Output {
        Offer { values: self.values.redact(), gone: self.gone.clone() }
    }
}

impl<B: Redact> Redact for Request<B> {
    type Output = Request<B::Output>;

    fn redact(&self) -> Self::Output {
        match self {
            Request::Write(value) => Request::Write(value.redact()),
            Request::Read(audience) => Request::Read(*audience),
            Request::Offer(offer) => Request::Offer(offer.redact()),
            Request::Watch(token, offer) => Request::Watch(token.clone(), offer.redact()),
        }
    }
}

impl<B: Redact> Redact for Response<B> {
    type Output = Response<B::Output>;

    fn redact(&self) -> Self::Output {
        match self {
            Response::Written => Response::Written,
            Response::Values(values) => Response::Values(values.redact()),
            Response::Watching => Response::Watching,
            Response::Rejected(rejection) => Response::Rejected(*rejection),
        }
    }
}

impl<B: Redact> Redact for Command<B> {
    type Output = Command<B::Output>;

    fn redact(&self) -> Self::Output {
        match self {
            Command::Write(value) => Command::Write(value.redact()),
            Command::Read(audience) => Command::Read(*audience),
            Command::Resolve(values) => Command::Resolve(values.redact()),
            Command::Poll(token) => Command::Poll(token.clone()),
            Command::Purge(before_ms) => Command::Purge(*before_ms),
        }
    }
}

impl<B: Redact> Redact for Outcome<B> {
    type Output = Outcome<B::Output>;

    fn redact(&self) -> Self::Output {
        match self {
            Outcome::Written => Outcome::Written,
            Outcome::Found(siblings) => Outcome::Found(siblings.redact()),
            Outcome::Unchanged => Outcome::Unchanged,
            Outcome::Purged => Outcome::Purged,
            Outcome::Rejected(rejection) => Outcome::Rejected(*rejection),
            Outcome::Unreadable(token) => Outcome::Unreadable(token.clone()),
            Outcome::Unknown => Outcome::Unknown,
            Outcome::Unavailable => Outcome::Unavailable,
        }
    }
}

impl<T: Redact> Redact for Input<T> {
    type Output = Input<T::Output>;

    fn redact(&self) -> Self::Output {
        match self {
            Input::Start => Input::Start,
            Input::Response(round, from, response) => Input::Response(*round, *from, response.redact()),
            Input::Timeout => Input::Timeout,
            Input::Disconnected(node) => Input::Disconnected(*node),
            Input::View(sets) => Input::View(sets.clone()),
            Input::Deadline => Input::Deadline,
        }
    }
}

impl<Q: Redact, O: Redact> Redact for Step<Q, O> {
    type Output = Step<Q::Output, O::Output>;

    fn redact(&self) -> Self::Output {
        match self {
            Step::Wait => Step::Wait,
            Step::Send { round, request } => Step::Send { round: *round, request: request.redact() },
            Step::Done(outcome) => Step::Done(outcome.redact()),
        }
    }
}

impl<B: Redact> Redact for ValueRow<B> {
    type Output = ValueRow<B::Output>;

    fn redact(&self) -> Self::Output {
        match self {
            ValueRow::Present => ValueRow::Present,
            ValueRow::Loaded(content) => ValueRow::Loaded(content.redact()),
            ValueRow::Corrupt => ValueRow::Corrupt,
        }
    }
}

impl<B: Redact> Redact for ItemRows<B> {
    type Output = ItemRows<B::Output>;

    fn redact(&self) -> Self::Output {
        ItemRows { values: self.values.redact(), item: self.item.clone() }
    }
}

impl<B: Redact> Redact for ItemChange<B> {
    type Output = ItemChange<B::Output>;

    fn redact(&self) -> Self::Output {
        ItemChange { put: self.put.redact(), item: self.item.clone(), delete: self.delete.clone() }
    }
}

impl<K: Redact, B: Redact> Redact for Batch<K, B> {
    type Output = Batch<K::Output, B::Output>;

    fn redact(&self) -> Self::Output {
        let items = self.items.iter().map(|(key, change)| (key.redact(), change.redact()));
        Batch { items: items.collect(), received: self.received.clone(), generation: self.generation }
    }
}

impl<B: Redact> Redact for SourceRow<B> {
    type Output = SourceRow<B::Output>;

    fn redact(&self) -> Self::Output {
        SourceRow { values: self.values.redact(), early: self.early.clone(), lost: self.lost.clone() }
    }
}

impl<K: Redact<Output: Ord>, B: Redact> Redact for SourcePage<K, B> {
    type Output = SourcePage<K::Output, B::Output>;

    fn redact(&self) -> Self::Output {
        SourcePage { rows: self.rows.redact(), bound: self.bound.redact(), generation: self.generation }
    }
}

impl<K: Redact<Output: Ord>, B: Redact> Redact for Scanned<K, B> {
    type Output = Scanned<K::Output, B::Output>;

    fn redact(&self) -> Self::Output {
        Scanned { items: self.items.redact(), bound: self.bound.redact(), vector: self.vector.clone() }
    }
}

impl<K: Redact<Output: Ord>, B: Redact> Redact for Page<K, B> {
    type Output = Page<K::Output, B::Output>;

    fn redact(&self) -> Self::Output {
        Page {
            items: self.items.redact(),
            suspects: self.suspects.redact(),
            bound: self.bound.redact(),
            vector: self.vector.clone(),
        }
    }
}

impl<K: Redact, B: Redact> Redact for RangeReport<K, B> {
    type Output = RangeReport<K::Output, B::Output>;

    fn redact(&self) -> Self::Output {
        match self {
            RangeReport::Watching => RangeReport::Watching,
            RangeReport::Changed(key, values) => RangeReport::Changed(key.redact(), values.redact()),
        }
    }
}

impl<K: Redact, B: Redact> Redact for RangeOutcome<K, B> {
    type Output = RangeOutcome<K::Output, B::Output>;

    fn redact(&self) -> Self::Output {
        match self {
            RangeOutcome::Changed(key, values) => RangeOutcome::Changed(key.redact(), values.redact()),
            RangeOutcome::Unchanged => RangeOutcome::Unchanged,
            RangeOutcome::Unavailable => RangeOutcome::Unavailable,
        }
    }
}

impl<K: Redact<Output: Ord>> Redact for IndexReport<K> {
    type Output = IndexReport<K::Output>;

    fn redact(&self) -> Self::Output {
        IndexReport { totals: self.totals.redact(), bound: self.bound.redact() }
    }
}

impl<K: Redact<Output: Ord>> Redact for IndexPage<K> {
    type Output = IndexPage<K::Output>;

    fn redact(&self) -> Self::Output {
        IndexPage { counts: self.counts.redact(), bound: self.bound.redact() }
    }
}
