//! The proof that a part, a manifest page or an annotation may be deleted (model-checked as claim `uploads`).

use super::{Dead, UploadVerdict, upload_verdict};
use crate::flaw::{Flaw, Rules};
use crate::row::{Address, NeededBy, Upload, VersionId};

/// Proof that the rows which this owner [needs](crate::row::Row::needed_by) can never be used again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeadOwner(NeededBy);

impl DeadOwner {
    /// The proof for the pages and annotations of a dead version.
    pub fn of_version(proof: &Dead) -> Self {
        let subject = proof.subject();
        DeadOwner(NeededBy::Version { row: subject.owner.clone(), version: subject.version, until: subject.until })
    }

    /// The proof for the parts of the upload at `address`, if the upload is final and `proofs` show that its object is dead
    /// in [every row](Upload::written_rows) that a completion can write. `upload` must come from a linearizable read.
    pub fn of_upload<R: Rules>(address: &Address, upload: &Upload, proofs: &[Dead]) -> Option<Self> {
        let UploadVerdict::UpToObject(until) = upload_verdict::<R>(upload) else {
            return None;
        };
        let (_, id) = address.uploaded_object()?;
        let has_proof = |row: &Address| proofs.iter().any(|proof| proves(proof, row, VersionId(id.0), until));
        let rows = upload.written_rows::<R>(address);
        let is_dead = if R::has_flaw(Flaw::OneProofCoversUpload) {
            rows.iter().any(has_proof)
        } else {
            rows.iter().all(has_proof)
        };
        is_dead.then(|| DeadOwner(NeededBy::Upload(address.clone())))
    }

    /// The proof for the parts of the upload at `address`, in any state, if `proof` shows that its object is dead [with its
    /// bucket](Dead::with_bucket). Only such a proof covers every deadline.
    pub fn of_upload_in_deleted_bucket(address: &Address, proof: &Dead) -> Option<Self> {
        let (object, id) = address.uploaded_object()?;
        proves(proof, &object, VersionId(id.0), u64::MAX).then(|| DeadOwner(NeededBy::Upload(address.clone())))
    }

    /// Whether the proof covers a row with this owner.
    pub fn covers(&self, owner: &NeededBy) -> bool {
        match (&self.0, owner) {
            (
                NeededBy::Version { row, version, until },
                NeededBy::Version { row: needed_row, version: needed_version, until: needed_until },
            ) => row == needed_row && version == needed_version && needed_until <= until,
            (proved, _) => proved == owner,
        }
    }
}

fn proves(proof: &Dead, row: &Address, version: VersionId, until: u64) -> bool {
    let subject = proof.subject();
    subject.owner == *row && subject.version == version && until <= subject.until
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::row::BucketId;

    #[test]
    fn proof_covers_only_its_own_version_up_to_its_deadline() {
        let owner = |key: &[u8], version: u8, until| NeededBy::Version {
            row: Address::object(BucketId::default(), 1, key),
            version: VersionId([version; 16]),
            until,
        };
        let proof = DeadOwner(owner(b"a", 1, 10));
        assert!(proof.covers(&owner(b"a", 1, 10)) && proof.covers(&owner(b"a", 1, 9)));
        let upload = NeededBy::Upload(Address::object(BucketId::default(), 1, b"a"));
        for other in [owner(b"a", 1, 11), owner(b"a", 2, 10), owner(b"b", 1, 10), upload] {
            assert!(!proof.covers(&other), "{other:?}");
        }
    }
}
