//! The order of a restore, as tables.

use super::*;
use crate::bucket::Versioning::{Enabled, Off, Suspended, Unknown};

fn name(step: Step) -> String {
    if let Step::Remove(setting) = step {
        return format!("-{}", setting.query);
    }
    if let Step::Copy(setting) = step {
        return format!("+{}", setting.query);
    }
    format!("{step:?}")
}

/// The plan for a bucket that gets its settings, unless `facts` has the word `keeps-settings`.
fn plan(facts: &str) -> Plan {
    let has = |fact: &str| facts.split(' ').any(|word| word == fact);
    Plan {
        gets_settings: !has("keeps-settings"),
        overwrites: has("overwrites"),
        exists: has("exists"),
        stored: facts.split(' ').map(str::to_owned).collect(),
        versioning: (Off, if has("versioned") { Enabled } else { Off }),
        has_lock: has("lock"),
        is_suspension_recorded: has("recorded"),
        has_policy: !has("keeps-settings") && !has("unknown-policy"),
        has_denials: has("denials"),
        may_be_public: has("public"),
        keeps_website: false,
        has_gaps: has("gaps"),
    }
}

/// The steps that a driver takes if the step named `rejected` meets an obstacle.
fn trace(plan: &mut Plan, stage: Stage, rejected: &str) -> String {
    let mut names = Vec::new();
    for index in 0..plan.steps(stage).len() {
        let (step, is_due) = plan.steps(stage)[index];
        if is_due {
            names.push(name(step));
        }
        if is_due && name(step) == rejected {
            plan.record_obstacle(step);
        }
    }
    names.join(" ")
}

#[test]
fn restrictions_precede_the_objects() {
    const POLICY: &str = "Prepare Policy(BeforeObjects) ";
    #[rustfmt::skip]
    let table = [
        // The facts, the rejected step, and the steps before the checks.
        ("",                                 "",                 format!("-website -cors -lifecycle {POLICY}")),
        ("exists",                           "",                 format!("-website -cors -lifecycle {POLICY}")),
        ("overwrites website cors",          "",                 format!("-lifecycle {POLICY}")),
        ("exists overwrites cors lifecycle", "",                 format!("TryRemoveWebsite TryPolicy -website {POLICY}")),
        ("exists overwrites cors lifecycle", "TryRemoveWebsite", format!("TryRemoveWebsite -website {POLICY}")),
        ("exists overwrites website cors",   "TryPolicy",        format!("TryPolicy -lifecycle {POLICY}")),
        ("exists overwrites unknown-policy", "",                 "TryRemoveWebsite -website -cors -lifecycle Prepare ".to_owned()),
        ("exists overwrites keeps-settings", "",                 String::new()),
    ];
    for (facts, rejected, expected) in table {
        let steps = trace(&mut plan(facts), Stage::BeforeObjects, rejected);
        assert_eq!(steps, expected + "CheckRestrictions CheckCurrentRules", "{facts}; {rejected}");
    }
}

#[test]
fn acl_and_website_follow_only_a_policy_that_is_in_place() {
    const COPIES: &str = "+tagging +cors +encryption +notification +ownershipControls +object-lock +lifecycle";
    let published = format!("Policy(AfterObjects) Acl {COPIES} +website");
    let withheld = format!("PostponeWebsite {COPIES}");
    #[rustfmt::skip]
    let table = [
        // The facts, the rejected step, and the steps after the objects.
        ("",                                    "",                      published.clone()),
        ("versioned",                           "",                      published.clone()),
        ("overwrites",                          "",                      published.clone()),
        ("versioned overwrites",                "",                      format!("ResumeVersioning {published}")),
        ("",                                    "Policy(AfterObjects)",  format!("Policy(AfterObjects) {withheld}")),
        ("",                                    "Policy(BeforeObjects)", withheld.clone()),
        ("unknown-policy",                      "",                      withheld.clone()),
        ("versioned overwrites keeps-settings", "",                      String::new()),
    ];
    for (facts, rejected, expected) in table {
        let mut plan = plan(facts);
        trace(&mut plan, Stage::BeforeObjects, rejected);
        assert_eq!(trace(&mut plan, Stage::AfterObjects, rejected), expected, "{facts}; {rejected}");
    }
}

#[test]
fn policy_that_may_deny_the_restore_is_last_and_waits_for_all_objects() {
    #[rustfmt::skip]
    let table = [
        // The facts, the rejected step, and the final steps.
        ("",                    "",                      "Block Policy(Final)"),
        ("gaps",                "",                      "Block Policy(Final)"),
        ("public",              "",                      "Policy(Final) Block"),
        ("public",              "Policy(Final)",         "Policy(Final) Block"),
        ("denials",             "",                      "Block RecordFinish Policy(Final)"),
        ("denials public",      "",                      "RecordFinish Policy(Final) Block"),
        ("denials gaps",        "",                      "PostponePolicy"),
        ("denials public gaps", "",                      "PostponePolicy"),
        ("denials public gaps", "Policy(BeforeObjects)", "Block"),
        ("denials public",      "Policy(AfterObjects)",  "Block"),
    ];
    for (facts, rejected, expected) in table {
        let mut plan = plan(facts);
        trace(&mut plan, Stage::BeforeObjects, rejected);
        trace(&mut plan, Stage::AfterObjects, rejected);
        assert_eq!(trace(&mut plan, Stage::Final, rejected), expected, "{facts}; {rejected}");
    }
}

#[test]
fn versioning_of_an_existing_bucket_changes_only_with_overwrite() {
    #[rustfmt::skip]
    let table = [
        // The bucket, the snapshot, the facts, and whether there is a conflict and a suspension.
        (Off,       Suspended, "",                          false, true),
        (Off,       Suspended, "keeps-settings",            false, false),
        (Off,       Enabled,   "",                          false, false),
        (Suspended, Enabled,   "",                          true,  true),
        (Suspended, Enabled,   "overwrites",                false, false),
        (Suspended, Enabled,   "overwrites keeps-settings", false, true),
        (Suspended, Off,       "overwrites",                false, true),
        (Enabled,   Suspended, "",                          true,  false),
        (Enabled,   Suspended, "recorded",                  false, false),
        (Enabled,   Suspended, "overwrites",                false, true),
        (Enabled,   Suspended, "overwrites lock",           false, false),
        (Enabled,   Off,       "overwrites",                false, false),
        (Unknown,   Suspended, "overwrites",                false, false),
    ];
    for (existing, wanted, facts, conflicts, suspends) in table {
        let mut plan = plan(facts);
        plan.versioning = (existing, wanted);
        let steps = trace(&mut plan, Stage::BeforeObjects, "");
        assert_eq!(
            (steps.contains("ReportVersioning"), steps.contains("RecordSuspension")),
            (conflicts, suspends),
            "{existing:?} to {wanted:?}; {facts}"
        );
    }
}

#[test]
fn configuration_surrounds_the_buckets() {
    #[rustfmt::skip]
    let table = [
        // Whether there is a configuration, the target is local, and the run is dry.
        (true,  true,  false, "Configure(BeforeObjects) UpdateCredentials CreateBuckets RestoreBuckets Publish"),
        (true,  false, false, "Configure(BeforeObjects) UpdateCredentials RestoreBuckets Publish"),
        (true,  true,  true,  "Configure(Final) RestoreBuckets"),
        (false, true,  false, "CreateBuckets RestoreBuckets"),
        (false, true,  true,  "RestoreBuckets"),
        (false, false, false, "RestoreBuckets"),
    ];
    for (has_configuration, is_local, dry_run, expected) in table {
        let steps = run_steps(has_configuration, is_local, dry_run).map(|step| format!("{step:?}"));
        assert_eq!(steps.collect::<Vec<_>>().join(" "), expected);
    }
}
