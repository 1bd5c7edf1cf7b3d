//! Metrics for the verdict on the cluster (healthy, degraded or unavailable) and the problems behind it.

use std::collections::BTreeMap;

use prometheus_client::encoding::EncodeLabelSet;

use super::gauges::Gauges;
use crate::{Assessment, Verdict};

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct StateLabels {
    state: &'static str,
}

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct KindLabels {
    kind: String,
}

#[derive(Clone, Debug, Hash, PartialEq, Eq, PartialOrd, Ord, EncodeLabelSet)]
struct CodeLabels {
    code: &'static str,
    severity: &'static str,
}

pub(super) fn register(gauges: &mut Gauges<'_>, assessment: &Assessment) {
    gauges.gauge_family(
        "health_state",
        "1 for the current verdict of this node (`healthy`, `degraded` or `unavailable`), and 0 for the other two",
        Verdict::ALL.map(|verdict| (StateLabels { state: verdict.name() }, (verdict == assessment.state).into())),
    );
    let mut counts = BTreeMap::<String, u64>::new();
    let mut by_code = BTreeMap::<CodeLabels, u64>::new();
    for problem in &assessment.problems {
        let code = problem.code.name();
        let severity = problem.severity.name();
        *by_code.entry(CodeLabels { code, severity }).or_default() += 1;
        if let Ok(serde_json::Value::String(kind)) = serde_json::to_value(problem.kind) {
            *counts.entry(kind).or_default() += 1;
        }
    }
    gauges.gauge_family(
        "problems",
        "Number of problems behind the verdict, by code; codes without a problem are omitted",
        by_code,
    );
    gauges.gauge_family(
        "health_problems",
        "Number of problems behind the verdict, by kind; kinds without a problem are omitted",
        counts.into_iter().map(|(kind, count)| (KindLabels { kind }, count)),
    );
}
