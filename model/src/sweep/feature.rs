//! The features that the cases of a [sweep](super) combine, and the options that enable them.

use std::fmt::{self, Display, Formatter};

/// Defines an enum whose variants have names for output.
macro_rules! named {
    ($(#[$doc:meta])* $name:ident { $($variant:ident = $text:literal,)+ }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub(super) enum $name {
            $($variant,)+
        }

        impl $name {
            pub(super) const ALL: &[$name] = &[$($name::$variant,)+];
        }

        impl Display for $name {
            fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
                f.pad(match self {
                    $($name::$variant => $text,)+
                })
            }
        }
    };
}

named! {
    /// A part of the product, or a kind of fault, that a case exercises.
    Feature {
        Conditions = "conditional writes",
        Listings = "listings",
        BucketDeletion = "bucket deletion",
        Versions = "versions",
        Locks = "locks",
        StaleClients = "unversioned clients",
        Items = "K2V",
        Shards = "shards",
        LocalReads = "local reads",
        LayoutChanges = "layout changes",
        ForcedLayouts = "forced layouts",
        Purges = "tombstone purges",
        BlockCollection = "block collection",
        Corruption = "corruption",
        Crashes = "crashes",
        WrongClocks = "wrong clocks",
        Annotations = "annotations",
        Lifecycle = "lifecycle rules",
        Snapshots = "restored snapshots",
    }
}

named! {
    /// An option of a world. Each world interprets those that it lists.
    Setting {
        Split = "split",
        Merge = "merge",
        Moves = "several moves",
        LocalReads = "local reads",
        LayoutChange = "layout change",
        TwoLayouts = "two active layouts",
        SingleReplica = "a single replica gets a second one",
        Digests = "syncs compare first",
        MinorityLost = "one replica lost",
        MajorityLost = "two replicas lost",
        MajorityReplaced = "two replicas lost and replaced",
        SecondForce = "two forces",
        Purges = "purges",
        BlockCollection = "block collection",
        Corruption = "corrupt row",
        Crashes = "crashes",
        Skew = "skew",
        FastClock = "fast clock",
        InternalWrites = "writes of an internal row",
        ShortScans = "short scans",
        TwoNodes = "two nodes",
    }
}

/// A set of features.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Features(u32);

/// A set of at most two options.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Settings(u32);

impl Features {
    pub(super) fn of(features: &[Feature]) -> Self {
        Features(features.iter().fold(0, |set, feature| set | (1 << *feature as u32)))
    }

    pub(super) fn with(self, other: Features) -> Self {
        Features(self.0 | other.0)
    }

    pub(super) fn contains(self, feature: Feature) -> bool {
        self.0 & (1 << feature as u32) != 0
    }
}

impl Setting {
    fn features(self) -> Features {
        Features::of(match self {
            Setting::Split | Setting::Merge | Setting::Moves => &[Feature::Shards],
            Setting::LocalReads => &[Feature::LocalReads],
            Setting::LayoutChange | Setting::TwoLayouts | Setting::SingleReplica => &[Feature::LayoutChanges],
            Setting::MinorityLost | Setting::MajorityLost | Setting::MajorityReplaced => {
                &[Feature::LayoutChanges, Feature::ForcedLayouts]
            }
            Setting::SecondForce => &[Feature::ForcedLayouts],
            Setting::Purges => &[Feature::Purges],
            Setting::BlockCollection => &[Feature::BlockCollection],
            Setting::Corruption => &[Feature::Corruption],
            Setting::Crashes => &[Feature::Crashes],
            Setting::Skew | Setting::FastClock => &[Feature::WrongClocks],
            Setting::InternalWrites | Setting::Digests | Setting::ShortScans | Setting::TwoNodes => &[],
        })
    }
}

impl Settings {
    /// No option, each option, and each pair of options. Two options for the same feature are alternatives, and are not
    /// combined.
    pub(super) fn combinations(options: &[Setting]) -> Vec<Settings> {
        let bit = |option: Setting| 1 << option as u32;
        let mut combinations = vec![Settings::default()];
        for (index, first) in options.iter().enumerate() {
            combinations.push(Settings(bit(*first)));
            let others = options[..index].iter();
            let others = others.filter(|second| first.features().0 & second.features().0 == 0);
            combinations.extend(others.map(|second| Settings(bit(*first) | bit(*second))));
        }
        combinations
    }

    pub(super) fn has(self, option: Setting) -> bool {
        self.0 & (1 << option as u32) != 0
    }

    pub(super) fn enabled(self) -> impl Iterator<Item = Setting> {
        Setting::ALL.iter().copied().filter(move |option| self.has(*option))
    }

    pub(super) fn features(self) -> Features {
        let features = self.enabled().map(Setting::features);
        features.fold(Features::default(), Features::with)
    }
}
