//! The part of a [survey](crate::access::survey) that concerns the policies of a caller.

use std::borrow::Cow;

use super::Identity;
use super::facts::IdentityFacts;
use crate::access::budget::Evaluation;
use crate::access::facts::{Anonymous, Facts, Key};
use crate::access::policy::denials::Directory;
use crate::bucket::Caller;

/// The facts that describe a caller, and nothing about its requests.
pub(in crate::access) struct SurveyFacts<'f> {
    caller: Option<IdentityFacts<'f>>,
    evaluation: &'f Evaluation,
}

impl<'f> SurveyFacts<'f> {
    pub(in crate::access) fn new(caller: Option<&'f Identity>, evaluation: &'f Evaluation) -> SurveyFacts<'f> {
        let caller = caller.map(|caller| IdentityFacts::new(caller, &Anonymous));
        SurveyFacts { caller, evaluation }
    }
}

impl Facts for SurveyFacts<'_> {
    fn values(&self, key: &Key) -> Vec<Cow<'_, str>> {
        match &self.caller {
            Some(caller) => caller.values(key),
            None => Anonymous.values(key),
        }
    }

    fn evaluation(&self) -> Option<&Evaluation> {
        Some(self.evaluation)
    }
}

impl Identity {
    /// Describes each `Deny` in the policies of this caller that cannot match any request.
    pub fn unmatchable_denials(&self, directory: &Directory) -> Vec<String> {
        let mut warnings = Vec::new();
        for (source, policy, _) in self.lineage().flat_map(Identity::attached) {
            let denials = policy.into_iter().flat_map(|policy| directory.review_policy(policy));
            warnings.extend(denials.map(|warning| format!("{source}: {warning}")));
        }
        warnings
    }

    /// Whether a policy of this caller depends on its name, such as through `aws:username`.
    pub fn is_identified_by_name(&self) -> bool {
        !self.name.is_empty() && self.needs(None, |needs| needs.caller_name)
    }

    pub(in crate::access) fn has_any_policy(&self) -> bool {
        self.readable().next().is_some()
    }

    /// The texts with which the resources in the policies of this caller start.
    pub(in crate::access) fn resource_prefixes(&self, evaluation: &Evaluation) -> Vec<String> {
        let mut prefixes = Vec::new();
        for identity in self.lineage() {
            let facts = SurveyFacts::new(Some(identity), evaluation);
            for policy in identity.attached().filter_map(|(_, policy, _)| policy) {
                prefixes.extend(policy.s3.resource_prefixes(&Caller::Anonymous, &facts));
            }
        }
        prefixes
    }
}
