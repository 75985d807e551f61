//! The metrics reference, from the calls that register the metrics.
//!
//! A scrape would not do: it omits a labelled metric until its first sample. An end-to-end test checks that
//! everything a scrape does show is on the page, which catches a source file that is missing below.

use super::{markdown, read};

/// Heading, name prefix and source file of each group of metrics.
const GROUPS: [(&str, &str, &str); 10] = [
    (
        "Cluster",
        "dfs_ROLE_cluster",
        "gateway/src/monitor/cluster_metrics.rs",
    ),
    (
        "Background work",
        "dfs_ROLE_cluster",
        "gateway/src/monitor/cluster_metrics/background.rs",
    ),
    (
        "Clients",
        "dfs_ROLE",
        "gateway/src/monitor/cluster_metrics/clients.rs",
    ),
    (
        "Mirrors",
        "dfs_ROLE",
        "gateway/src/monitor/cluster_metrics/mirrors.rs",
    ),
    ("Quotas", "dfs_quota", "gateway/src/monitor/quotas.rs"),
    ("Namenode", "dfs_namenode", "namenode/src/metrics.rs"),
    ("Datanode", "dfs_datanode", "datanode/src/metrics.rs"),
    ("HTTP", "dfs_ROLE", "gateway/src/metrics.rs"),
    ("Certificates", "dfs_ROLE", "roles/src/expiry.rs"),
    ("Tracing", "dfs_ROLE", "roles/src/traces/mod.rs"),
];

const INTRODUCTION: &str = "\
Namenodes and datanodes serve `/metrics` on their HTTP ports, in the OpenMetrics text format. `ROLE` stands for
`namenode` or `datanode`, whichever process serves the metric. Where a description says \"by method\" or similar,
the metric has one label of that name, and appears only after its first sample. The tracing metrics exist while
tracing is on. Only [the superuser's scrape](../guide/quotas.md#watch-quotas) gets the metrics of quotas.

The cluster metrics are the figures of `dfs status`. A process exports them only once it knows their values. While
the cluster does not answer, most keep their last values. `deploy/prometheus` has alerting rules, and
`deploy/grafana` has a dashboard.
";

pub(super) fn page() -> String {
    let mut page = String::from(INTRODUCTION);
    for (heading, prefix, path) in GROUPS {
        let rows = rows(prefix, &read(path));
        assert!(!rows.is_empty(), "{path} registers no metric");
        page += &format!("\n## {heading}\n\n| Metric | Type | Meaning |\n|---|---|---|\n{rows}");
    }
    page
}

/// One row per call of a registering function whose arguments are string literals: noun, unit and help.
fn rows(prefix: &str, source: &str) -> String {
    let mut rows = String::new();
    for (at, _) in source.match_indices('(') {
        let (before, arguments) = (&source[..at], source[at + 1..].trim_start());
        let function = before
            .rsplit(|char: char| !char.is_alphabetic() && char != '_')
            .next();
        let (kind, suffix) = match function {
            _ if !arguments.starts_with('"') => continue,
            // `register` takes any type of metric, but only counters use it.
            Some("counter" | "counters" | "register") => ("counter", "total"),
            Some("gauge" | "gauges") => ("gauge", ""),
            Some("seconds" | "seconds_by") => ("histogram", ""),
            _ => continue,
        };
        let mut literals = arguments.split('"').skip(1).step_by(2);
        let mut next = || literals.next().expect("a string literal");
        let noun = next();
        let unit = if kind == "histogram" {
            "seconds"
        } else {
            next()
        };
        let parts = [prefix, noun, unit, suffix]
            .into_iter()
            .filter(|part| !part.is_empty());
        let name = parts.collect::<Vec<_>>().join("_");
        rows += &format!("| `{name}` | {kind} | {} |\n", markdown(next()));
    }
    rows
}
