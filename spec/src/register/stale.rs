//! Unversioned writes that failed while versioning was being enabled (model-checked as claims V2 and V7).
//!
//! Such a write is left on a minority, and the replica that agreed to its stamp has stored nothing. After versioning has
//! been suspended, a coordinator with a slower clock can therefore write the null version under a *lower* stamp. Two
//! rules keep the failed write from replacing that version:
//!
//! 1. A versioned gate rejects the [write-back](rejected_write_back) of an unversioned write, so that only a new ballot
//!    can bring it to a quorum.
//! 2. A new ballot does not [choose] an unversioned write if any replica reports a version.
//!
//! The second rule discards no acknowledged write. A version is stored only after a quorum with versioned gates has
//! agreed to its stamp. None of those replicas held the write with the higher stamp, and by the first rule, none of
//! them accepts it later.
//!
//! Release 0.5.0 stores a version without that agreement, so a failed version can also coexist with an *acknowledged*
//! unversioned write. Choosing the version then makes it take effect late, as any failed write may. Its blocks must
//! still exist, so the unversioned write [does not prove it dead](crate::block::Inquiry::of_attempt).

use super::attempt::newest;
use super::cell::{Accepted, OpId, Value};
use super::message::{Reply, Request};
use crate::flaw::{Flaw, Rules};
use crate::gate::Gate;

/// The value on which a ballot builds, given those in the promises of a quorum.
pub fn choose<'a, V: Value, R: Rules>(
    values: impl Iterator<Item = &'a Accepted<V>> + Clone,
) -> Option<&'a Accepted<V>> {
    let has_version = values.clone().any(is_version) && !R::has_flaw(Flaw::StaleWriteChosen);
    newest(values.filter(|value| !(has_version && is_unversioned_write(value))))
}

/// The reply with which a replica rejects a request for the row of an object or a null version. The reader then settles
/// the row.
pub fn rejected_write_back<V: Value, W, R: Rules>(gate: Gate, request: &Request<V>) -> Option<Reply<W>> {
    let Request::WriteBack(value) = request else {
        return None;
    };
    let is_rejected = gate.is_versioned() && is_unversioned_write(value) && !R::has_flaw(Flaw::StaleWriteWrittenBack);
    is_rejected.then_some(Reply::Nack { seen: value.ballot })
}

fn is_version<V: Value>(value: &Accepted<V>) -> bool {
    value.content.live().is_some_and(Value::is_versioned)
}

/// Whether this is an unconditional PUT or DELETE without versioning, under its original stamp. Every value that a
/// ballot has chosen has a base.
pub(crate) fn is_unversioned_write<V: Value>(value: &Accepted<V>) -> bool {
    value.base.is_none() && value.op != OpId::default() && !is_version(value)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::flaw::Sound;
    use crate::register::Content;
    use crate::register::tests::Text;
    use crate::stamp::Stamp;
    use crate::version::Version;

    fn written(time: u64, content: Content<Version<Text>>) -> Accepted<Version<Text>> {
        Accepted { op: OpId([1; 16]), ..Accepted::anonymous(Stamp::new(time, 1), content) }
    }

    fn unversioned_writes() -> [Accepted<Version<Text>>; 2] {
        [Content::Value(Version::legacy(Text("old"))), Content::Tombstone].map(|content| written(201, content))
    }

    #[test]
    fn null_version_outranks_unversioned_put_and_delete_until_they_are_settled() {
        let version = Version { stamp: Stamp::new(101, 1), ..Version::legacy(Text("new")) };
        let null = written(101, Content::Value(version));
        for write in unversioned_writes() {
            assert_eq!(choose::<_, Sound>([&write, &null].into_iter()), Some(&null));
            assert_eq!(choose::<_, Sound>([&write].into_iter()), Some(&write));
            let settled = Accepted { base: Some(write.ballot), ..write.with_ballot(Stamp::new(300, 1)) };
            assert_eq!(choose::<_, Sound>([&settled, &null].into_iter()), Some(&settled));
        }
    }

    #[test]
    fn only_a_versioned_gate_rejects_the_write_back_of_an_unversioned_write() {
        for write in unversioned_writes() {
            let seen = write.ballot;
            let request = Request::WriteBack(write);
            let reply = |gate| rejected_write_back::<_, Text, Sound>(gate, &request);
            assert_eq!(reply(Gate::Open), None);
            assert_eq!(reply(Gate::Suspended), Some(Reply::Nack { seen }));
        }
    }
}
