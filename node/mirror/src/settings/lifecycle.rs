//! The lifecycle rules of a backup, which are stored but must not delete anything.

use crate::xml::Element;

/// Starts the ID of a rule that is enabled in the source and disabled in its backup.
const PAUSED: &str = "mirror-paused:";
/// Starts the ID of a rule that is disabled in both.
const DISABLED: &str = "mirror-disabled:";
/// The longest ID of a rule.
const ID_MAX_CHARS: usize = 255;

fn id(rule: &Element) -> &str {
    rule.get("ID").unwrap_or_default()
}

fn is_from_source(rule: &Element) -> bool {
    id(rule).starts_with(PAUSED) || id(rule).starts_with(DISABLED)
}

pub(super) fn is_backup(rules: &Element) -> bool {
    rules.all("Rule").any(is_from_source)
}

/// The rules of a backup: its own, and those of the source in a disabled form.
pub(super) fn for_backup(source: Option<&Element>, backup: Option<&Element>) -> Element {
    let originals: Vec<&Element> = source.into_iter().flat_map(|root| root.all("Rule")).collect();
    // A run without the option may have copied the source's rules as they are.
    let is_own = |rule: &&Element| !is_from_source(rule) && originals.iter().all(|original| id(original) != id(rule));
    let mut rules: Vec<Element> =
        backup.into_iter().flat_map(|root| root.all("Rule")).filter(is_own).cloned().collect();
    for (index, original) in originals.iter().enumerate() {
        let mut rule = (*original).clone();
        if !is_from_source(&rule) {
            let prefix = if rule.get("Status") == Some("Enabled") { PAUSED } else { DISABLED };
            let name = rule.get("ID").map_or_else(|| format!("rule-{index}"), str::to_owned);
            rule.set("ID", &prefix.chars().chain(name.chars()).take(ID_MAX_CHARS).collect::<String>());
        }
        rule.set("Status", "Disabled");
        rules.push(rule);
    }
    Element::group("LifecycleConfiguration", rules)
}

/// The rules for any other destination. If the source is a backup, these are the rules of its own source.
pub(super) fn for_mirror(source: &Element) -> Element {
    let is_backup = is_backup(source);
    let restore = |rule: &Element| {
        let mut restored = rule.clone();
        if let Some(name) = id(rule).strip_prefix(PAUSED) {
            restored.set("ID", name);
            restored.set("Status", "Enabled");
        } else if let Some(name) = id(rule).strip_prefix(DISABLED) {
            restored.set("ID", name);
        }
        restored
    };
    let rules = source.all("Rule").filter(|rule| !is_backup || is_from_source(rule));
    Element::group("LifecycleConfiguration", rules.map(restore).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rules(rules: &[(&str, &str)]) -> Element {
        let rule = |(id, status): &(&str, &str)| {
            Element::group("Rule", vec![Element::value("ID", *id), Element::value("Status", *status)])
        };
        Element::group("LifecycleConfiguration", rules.iter().map(rule).collect())
    }

    #[test]
    fn backup_keeps_its_own_rules_and_a_restore_returns_those_of_the_source() {
        let source = rules(&[("a", "Enabled"), ("b", "Disabled")]);
        let earlier = rules(&[("own", "Enabled"), ("a", "Enabled"), ("mirror-paused:removed", "Disabled")]);
        let backup = for_backup(Some(&source), Some(&earlier));
        let expected = [("own", "Enabled"), ("mirror-paused:a", "Disabled"), ("mirror-disabled:b", "Disabled")];
        assert_eq!(backup, rules(&expected));
        assert_eq!(for_backup(Some(&source), Some(&backup)), backup);
        assert_eq!(for_mirror(&backup), source);
        assert_eq!(for_mirror(&source), source);
    }
}
