//! The public access block of a bucket.

/// The four settings of a public access block.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct PublicAccessBlock {
    /// `BlockPublicAcls`: public ACLs cannot be set.
    pub block_acls: bool,
    /// `IgnorePublicAcls`: public grants in ACLs have no effect.
    pub ignore_acls: bool,
    /// `BlockPublicPolicy`: a public policy cannot be set.
    pub block_policy: bool,
    /// `RestrictPublicBuckets`: a public policy applies only to keys that have a grant in the bucket.
    pub restrict_buckets: bool,
}

impl PublicAccessBlock {
    /// Blocks nothing, like a bucket without a block.
    pub const NONE: PublicAccessBlock =
        PublicAccessBlock { block_acls: false, ignore_acls: false, block_policy: false, restrict_buckets: false };

    /// Accepts an upload with a public ACL and keeps it private, as MinIO and Garage do.
    pub const IGNORE_ACLS: PublicAccessBlock = PublicAccessBlock { ignore_acls: true, ..PublicAccessBlock::NONE };

    /// The block that is stored with a new bucket. It covers ACLs, because every writer can set those.
    pub const NEW_BUCKET: PublicAccessBlock = PublicAccessBlock { block_acls: true, ..PublicAccessBlock::IGNORE_ACLS };

    /// Blocks all public access.
    pub const ALL: PublicAccessBlock =
        PublicAccessBlock { block_acls: true, ignore_acls: true, block_policy: true, restrict_buckets: true };

    /// The block with the settings for whose names `is_enabled` is true.
    pub fn from_fn(is_enabled: impl Fn(&'static str) -> bool) -> PublicAccessBlock {
        PublicAccessBlock {
            block_acls: is_enabled("BlockPublicAcls"),
            ignore_acls: is_enabled("IgnorePublicAcls"),
            block_policy: is_enabled("BlockPublicPolicy"),
            restrict_buckets: is_enabled("RestrictPublicBuckets"),
        }
    }

    /// The block with the named settings. The error names an unknown setting, and lists the valid ones.
    pub fn from_names(names: &[impl AsRef<str>]) -> Result<PublicAccessBlock, String> {
        let names: Vec<&str> = names.iter().map(AsRef::as_ref).collect();
        let valid = PublicAccessBlock::ALL.names();
        match names.iter().find(|name| !valid.contains(name)) {
            Some(name) => {
                Err(format!("{name:?} is not a setting of the public access block; use {}", valid.join(", ")))
            }
            None => Ok(PublicAccessBlock::from_fn(|name| names.contains(&name))),
        }
    }

    /// The four settings, with their names in S3 documents.
    pub(crate) fn parts(self) -> [(&'static str, bool); 4] {
        [
            ("BlockPublicAcls", self.block_acls),
            ("IgnorePublicAcls", self.ignore_acls),
            ("BlockPublicPolicy", self.block_policy),
            ("RestrictPublicBuckets", self.restrict_buckets),
        ]
    }

    /// The names of the enabled settings.
    pub fn names(self) -> Vec<&'static str> {
        let enabled = self.parts().into_iter().filter(|(_, is_enabled)| *is_enabled);
        enabled.map(|(name, _)| name).collect()
    }

    /// Whether this block has every setting that `other` has.
    pub fn includes(self, other: PublicAccessBlock) -> bool {
        let names = self.names();
        other.names().iter().all(|name| names.contains(name))
    }

    /// The stored form: the names of the enabled settings.
    pub(crate) fn to_text(self) -> String {
        self.names().join(",")
    }

    pub(crate) fn parse(text: &str) -> Option<PublicAccessBlock> {
        let names: Vec<&str> = text.split(',').filter(|name| !name.is_empty()).collect();
        PublicAccessBlock::from_names(&names).ok()
    }
}
