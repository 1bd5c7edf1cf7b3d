//! Matches a statement against the set of requests of a [survey](crate::access::survey).

use std::collections::BTreeSet;

use super::{Effect, Policy, Principal, Selection, Statement};
use crate::access::budget::{Bound, Meter, Survey};
use crate::access::condition::Condition;
use crate::access::facts::{Facts, Key, Source};
use crate::access::pattern::Pattern;
use crate::bucket::Caller;

/// How many requests of a set something matches. `Maybe` is also the result if that is unknown.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Match {
    Never,
    Maybe,
    Always,
}

impl Match {
    fn new(is_possible: bool, is_certain: bool) -> Match {
        match (is_possible, is_certain) {
            (false, _) => Match::Never,
            (true, false) => Match::Maybe,
            (true, true) => Match::Always,
        }
    }
}

impl Policy {
    /// The texts with which the resources start, in the statements that can concern the caller of a survey.
    pub(in crate::access) fn resource_prefixes(&self, caller: &Caller, facts: &dyn Facts) -> Vec<String> {
        let meter = Meter::new(facts);
        let Some(survey) = meter.survey() else {
            return Vec::new();
        };
        (self.statements.iter())
            .filter(|statement| statement.match_caller(caller) != Match::Never)
            .flat_map(|statement| &statement.resources.items)
            .flat_map(|pattern| survey.substitute(pattern, &meter))
            .map(|pattern| pattern.fixed_prefix())
            .collect()
    }

    /// The condition keys that can make a statement apply to only some requests of a survey.
    pub(in crate::access) fn varying_keys(
        &self,
        caller: &Caller,
        action: &str,
        resource: &str,
        facts: &dyn Facts,
    ) -> BTreeSet<String> {
        let meter = Meter::new(facts);
        let Some(survey) = meter.survey() else {
            return BTreeSet::new();
        };
        (self.statements.iter())
            .filter(|statement| statement.covers(action) && statement.match_caller(caller) != Match::Never)
            .filter(|statement| statement.match_resources(survey, resource, &meter) != Match::Never)
            .flat_map(|statement| &statement.conditions)
            .flat_map(Condition::keys)
            .filter(|key| !survey.is_constant(key))
            .map(Key::to_string)
            .collect()
    }
}

impl Statement {
    /// Whether the statement applies in a survey. `BUCKET/PREFIX` stands for all objects under that prefix, and the
    /// empty resource for all buckets.
    pub(super) fn applies_in(&self, survey: &Survey, caller: &Caller, resource: &str, meter: &Meter<'_>) -> bool {
        let required = match (survey.bound, self.effect) {
            (Bound::Upper, Effect::Allow) | (Bound::Lower, Effect::Deny) => Match::Maybe,
            (Bound::Upper, Effect::Deny) | (Bound::Lower, Effect::Allow) => Match::Always,
        };
        let address = self.label.as_ptr().addr();
        let is_skipped = survey.skipped.lock().contains(&address);
        let applies = !is_skipped
            && self.match_caller(caller) >= required
            && self.match_resources(survey, resource, meter) >= required
            && (self.conditions.iter()).all(|condition| survey.match_condition(condition, meter) >= required);
        let patterns = &self.resources.items;
        let is_personal = |pattern: &Pattern| pattern.keys().any(Key::is_personal);
        if applies && survey.is_role && !self.resources.negated && patterns.iter().any(is_personal) {
            let texts: Vec<String> = patterns.iter().map(Pattern::describe).collect();
            survey.personal.lock().insert(address, texts.join(" and "));
        }
        applies
    }

    fn match_resources(&self, survey: &Survey, resource: &str, meter: &Meter<'_>) -> Match {
        self.resources.best_match(|pattern| {
            let patterns = survey.substitute(pattern, meter).into_iter();
            let matches = patterns.map(|pattern| survey.match_resource(&pattern, resource, meter));
            matches.max().unwrap_or(Match::Never)
        })
    }

    fn match_caller(&self, caller: &Caller) -> Match {
        self.principals.best_match(|principal| {
            Match::new(principal.matches(caller), !matches!(principal, Principal::Session { .. }))
        })
    }
}

impl<T> Selection<T> {
    fn best_match(&self, match_item: impl Fn(&T) -> Match) -> Match {
        let best = self.items.iter().map(match_item).max().unwrap_or(Match::Never);
        if self.negated { Match::new(best != Match::Always, best == Match::Never) } else { best }
    }
}

impl Survey {
    /// Whether a key has the same values in all requests of the set.
    fn is_constant(&self, key: &Key) -> bool {
        matches!(key.source(), Some(Source::CallerKind | Source::CallerArn)) || (key.is_identity() && !self.is_role)
    }

    fn substitute(&self, pattern: &Pattern, facts: &dyn Facts) -> Vec<Pattern> {
        if pattern.keys().all(|key| self.is_constant(key)) {
            pattern.substitutions(facts)
        } else {
            vec![pattern.clone()]
        }
    }

    fn match_resource(&self, pattern: &Pattern, resource: &str, facts: &dyn Facts) -> Match {
        let start = pattern.fixed_prefix();
        if resource.is_empty() {
            let is_excluded = start.contains('/') || (pattern.is_fixed() && self.excluded.contains(&start));
            return Match::new(!is_excluded, pattern.is_uniform_from(""));
        }
        let is_below = start.starts_with(resource) && !self.excluded.contains(&start);
        let overlaps = is_below || resource.starts_with(&start);
        if !overlaps || !facts.spend(pattern.steps_for(resource)) {
            return Match::Never;
        }
        let may_match = pattern.may_match(resource);
        if resource.starts_with("arn:") || !resource.contains('/') {
            return Match::new(may_match, pattern.keys().next().is_none());
        }
        let is_possible = may_match || pattern.may_match_longer(resource);
        Match::new(is_possible, may_match && pattern.is_uniform_from(resource))
    }

    fn match_condition(&self, condition: &Condition, facts: &dyn Facts) -> Match {
        // The ID of a session starts with the ID of its key or role.
        if condition.key().source() == Some(Source::Caller)
            && let (Some(patterns), Some(id)) = (condition.patterns(), facts.values(condition.key()).first())
        {
            let names_session = patterns.iter().any(|pattern| pattern.may_match_longer(&format!("{id}:")));
            let holds = condition.holds(facts);
            let has_variables = condition.keys().count() > 1;
            return Match::new(holds || names_session || has_variables, holds && !has_variables);
        }
        if condition.keys().all(|key| self.is_constant(key)) {
            Match::new(condition.holds(facts), true)
        } else {
            Match::Maybe
        }
    }
}
