//! The rules for statements whose result can differ between the sessions of one key or role.

use super::{Effect, Statement};
use crate::access::condition::Condition;
use crate::access::facts::{Facts, Key};
use crate::access::identity::SessionFacts;
use crate::access::pattern::{Case, Pattern};

impl Statement {
    /// Whether the statement applies to a session. `is_match` is the result for the session's own values, which never
    /// exempt it from a `Deny` or an exclusion that matches its key or role.
    pub(super) fn applies_to_session(&self, is_match: bool, action: &str, resource: &str, facts: &dyn Facts) -> bool {
        let parent = &SessionFacts::without(facts);
        // All users of the role would share the new bucket.
        let is_shared = action == "CreateBucket" && facts.is_user();
        let holds = |condition: &Condition| condition.holds(parent);
        let can_exclude = |condition: &&Condition| condition.negated || matches!(condition.key(), Key::Claim(_));
        match self.effect {
            Effect::Deny => {
                is_match
                    || (self.selects_resource(resource, parent) && self.conditions.iter().all(holds))
                    || (is_shared && self.applies_to_other_users(resource, facts))
            }
            Effect::Allow => {
                is_match
                    && (!self.resources.negated || self.selects_resource(resource, parent))
                    && self.conditions.iter().filter(can_exclude).all(holds)
                    && (!is_shared || self.applies_to_other_users(resource, facts))
            }
        }
    }

    /// Whether the statement applies to a user for whom none of its personal patterns and conditions match.
    fn applies_to_other_users(&self, resource: &str, facts: &dyn Facts) -> bool {
        let matches = |pattern: &Pattern| {
            !pattern.keys().any(Key::is_personal) && pattern.matches(resource, Case::Sensitive, facts)
        };
        let holds = |condition: &Condition| {
            if condition.keys().any(Key::is_personal) {
                condition.negated && self.effect == Effect::Deny
            } else {
                condition.holds(facts)
            }
        };
        self.resources.selects(matches) && self.conditions.iter().all(holds)
    }
}
