//! How much a bucket may hold, as the operator set it.

use serde::{Deserialize, Serialize};

use super::{Setting, Settings, SettingsChange};
use crate::error::Exceeded;

/// What a bucket holds, or may hold.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Held {
    /// Objects.
    pub objects: u64,
    /// Their bytes.
    pub bytes: u64,
}

/// The most that a bucket may hold. What is not said has no limit.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Quota {
    /// Objects.
    #[serde(default)]
    pub objects: Option<u64>,
    /// Their bytes.
    #[serde(default)]
    pub bytes: Option<u64>,
}

impl Held {
    /// Both.
    #[must_use]
    pub fn plus(self, other: Held) -> Held {
        Held {
            objects: self.objects.saturating_add(other.objects),
            bytes: self.bytes.saturating_add(other.bytes),
        }
    }
}

impl Quota {
    /// The quota of the bucket whose settings these are. One that cannot be read, for a later version wrote it, is none.
    pub fn of(settings: &Settings) -> Quota {
        let document = settings.get(Setting::Quota);
        document
            .and_then(|document| serde_json::from_str(document).ok())
            .unwrap_or_default()
    }

    /// Is there no limit?
    pub fn is_none(&self) -> bool {
        *self == Quota::default()
    }

    /// The change of settings that sets this quota.
    pub fn change(&self) -> SettingsChange {
        let document = serde_json::to_string(self).ok().filter(|_| !self.is_none());
        SettingsChange::from([(Setting::Quota, document)])
    }

    /// May a bucket that holds so much take `more`? What makes it no fuller it always may, also above its quota.
    pub fn admits(&self, held: Held, more: Held) -> Result<(), Exceeded> {
        let after = held.plus(more);
        let is_over = |more: u64, after: u64, most: Option<u64>| most.filter(|most| more > 0 && after > *most);
        if let Some(most) = is_over(more.objects, after.objects, self.objects) {
            return Err(Exceeded::Objects(most));
        }
        is_over(more.bytes, after.bytes, self.bytes).map_or(Ok(()), |most| Err(Exceeded::Bytes(most)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn held(objects: u64, bytes: u64) -> Held {
        Held { objects, bytes }
    }

    #[test]
    fn a_full_bucket_takes_what_makes_it_no_fuller() {
        let quota = Quota {
            objects: Some(3),
            bytes: Some(100),
        };
        assert_eq!(quota.admits(held(2, 90), held(1, 10)), Ok(()));
        assert_eq!(quota.admits(held(3, 90), held(1, 0)), Err(Exceeded::Objects(3)));
        assert_eq!(quota.admits(held(2, 90), held(1, 11)), Err(Exceeded::Bytes(100)));
        assert_eq!(quota.admits(held(2, 90), held(0, 11)), Err(Exceeded::Bytes(100)));
        assert_eq!(quota.admits(held(9, 900), held(0, 0)), Ok(()));
        assert_eq!(Quota::default().admits(held(9, 900), held(9, u64::MAX)), Ok(()));
    }

    #[test]
    fn a_quota_is_kept_as_a_setting() {
        let quota = Quota {
            objects: None,
            bytes: Some(1 << 40),
        };
        let settings = Settings::default().changed(&quota.change()).unwrap();
        assert_eq!(Quota::of(&settings), quota);
        let none = settings.changed(&Quota::default().change()).unwrap();
        assert!(none.is_empty() && Quota::of(&none).is_none());
    }
}
