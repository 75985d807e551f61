//! Judges a cluster's status. `dfs status`, its JSON, the console, the metrics and the alerts all
//! render the resulting list of findings.

mod chunks;
mod datanodes;
mod finding;
mod namenodes;
mod operations;
mod wording;

use cairn_protocol::messages::admin::StatusReply;
use cairn_protocol::messages::background::BackgroundStatus;
use cairn_protocol::messages::margin::MarginStatus;

pub use self::chunks::cannot_leave;
pub use self::datanodes::{
    cannot_write, datanodes_in_service, is_almost_full, is_awaited, is_full,
};
pub use self::finding::{Finding, FindingCode, Severity};
pub use self::namenodes::has_quorum;
pub use self::wording::counted;

use self::FindingCode as Code;

/// A cluster's health.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Health {
    /// The most serious ones come first. No code appears twice.
    pub findings: Vec<Finding>,
    /// Says what the data survives, unless a finding puts that in doubt.
    pub margin: Option<String>,
    is_complete: bool,
}

impl Health {
    /// Judges the leader's report, or what the namenodes know without a leader.
    pub fn of(status: &StatusReply, background: Option<&BackgroundStatus>) -> Self {
        let unknown = BackgroundStatus::default();
        let background = background.unwrap_or(&unknown);
        let mut findings = namenodes::findings(status);
        findings.extend(operations::findings(status, background));
        if has_quorum(status) {
            findings.extend(datanodes::faults(status, background));
            if let Some(finding) = datanodes::new_leader(status) {
                findings.push(finding);
            } else {
                let mut of_data = datanodes::absences(status, background);
                of_data.extend(chunks::findings(status, background));
                // Advice to give up data or datanodes would be dangerous while the metadata is in doubt.
                let is_halt =
                    |it: &Finding| matches!(it.code, Code::MetadataOutOfDate | Code::InRecovery);
                if findings.iter().any(is_halt) {
                    for finding in &mut of_data {
                        finding.advice = "Start every datanode, and delete nothing until the metadata is in order.".to_owned();
                    }
                }
                findings.extend(of_data);
            }
        }
        findings.sort_by_key(|it| it.code);

        let has = |which: fn(Code) -> bool| findings.iter().any(|it| which(it.code));
        let is_in_doubt = has(|code| {
            code <= Code::NoDatanode
                || matches!(
                    code,
                    Code::MostProbesFail
                        | Code::NewLeader
                        | Code::MarginUnknown
                        | Code::ReportsPending
                )
        });
        let is_missed = status.datanodes.iter().any(datanodes::is_missed);
        let is_degraded = is_missed
            || has(|code| {
                matches!(
                    code,
                    Code::DataAtRisk | Code::UnderReplicated | Code::Misplaced
                )
            });
        let margin = match (is_degraded, &background.margin) {
            _ if is_in_doubt => None,
            (true, None) if is_missed => None,
            (true, margin) => Some(margin_when_degraded(margin.as_ref())),
            (false, margin) => Some(margin_when_complete(margin.as_ref())),
        };
        Self {
            findings,
            margin,
            is_complete: !is_in_doubt && !is_degraded,
        }
    }

    /// The health of a cluster that gave no status.
    pub fn without_answer(cause: &str) -> Self {
        let text = format!("The cluster does not answer: {cause}");
        let advice = "Start the namenodes: a majority of them is needed.";
        Self {
            findings: Vec::from_iter(Finding::new(Code::NoAnswer, 1, &text, advice)),
            margin: None,
            is_complete: false,
        }
    }

    /// The severity of the worst finding.
    pub fn severity(&self) -> Severity {
        let worst = self.findings.first();
        worst.map_or(Severity::Notice, |it| it.severity)
    }

    /// Whether every chunk is known to have all its replicas in the right places, and everything can
    /// be read and changed.
    pub fn is_safe(&self) -> bool {
        self.is_complete && self.severity() != Severity::Error
    }

    /// One line: the errors, what the data survives, and the other findings.
    pub fn summary(&self) -> String {
        let errors = self
            .findings
            .partition_point(|it| it.severity == Severity::Error);
        let mut sentences = Vec::from_iter(self.findings.iter().map(|it| it.text.as_str()));
        if let Some(margin) = &self.margin {
            sentences.insert(errors, margin);
        }
        sentences.join(" ")
    }
}

fn margin_when_complete(margin: Option<&MarginStatus>) -> String {
    let complete = "All data is safe: every chunk has all its replicas";
    match margin.and_then(|it| it.least) {
        None => format!("{complete}."),
        Some(least) if least.datanodes == 0 => {
            format!("{complete}, but data with replication 1 survives no loss.")
        }
        Some(least) => format!("All data is safe: it survives {least}."),
    }
}

fn margin_when_degraded(margin: Option<&MarginStatus>) -> String {
    match margin.and_then(|it| it.least) {
        None => "All data can be read.".to_owned(),
        Some(least) if least.datanodes == 0 => {
            "All data can be read, but some may not survive one more loss.".to_owned()
        }
        Some(least) => format!("All data can be read, and survives {least}."),
    }
}

#[cfg(test)]
mod tests;
