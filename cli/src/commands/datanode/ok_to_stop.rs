//! `dfs datanode ok-to-stop`: whether some datanodes may stop now.

use std::collections::BTreeSet;
use std::io::Write;

use anyhow::ensure;
use cairn_protocol::ids::DatanodeId;
use cairn_protocol::messages::common::DatanodeAddress;
use clap::{ArgGroup, Args};
use serde_json::json;

use crate::output::print_json;
use crate::session::{Session, complain};

/// Check whether datanodes may stop: exit with 0 only if all files stay readable and writable.
///
/// Datanodes that are in maintenance or do not respond count as stopped too. The answer reserves
/// nothing; `dfs datanode maintenance` does. Only the superuser may ask.
#[derive(Debug, Args)]
#[command(group(ArgGroup::new("selection").required(true).multiple(true)))]
pub(super) struct OkToStop {
    /// Datanode IDs or addresses, as shown by `dfs datanode list`.
    #[arg(group = "selection")]
    nodes: Vec<String>,
    /// The datanodes and namenodes of this host; may be repeated.
    #[arg(long, group = "selection")]
    host: Vec<String>,
    /// The datanodes and namenodes of this rack; may be repeated.
    #[arg(long, group = "selection")]
    rack: Vec<String>,
    /// Print a JSON object.
    #[arg(long)]
    json: bool,
}

impl OkToStop {
    pub(super) async fn run(self, session: &mut Session) -> anyhow::Result<()> {
        let all = session.fs.status_without_volumes().await?.datanodes;
        let (ids, unmatched) = self.select(&Vec::from_iter(all.into_iter().map(|it| it.address)));
        let datanodes = Vec::from_iter(ids.iter().copied().map(DatanodeId));
        let answer = session
            .fs
            .ok_to_stop_machines(&datanodes, &self.host, &self.rack)
            .await?;
        // With a name that matches nothing, the check would cover too little.
        for (kind, name) in unmatched {
            ensure!(
                answer.with_namenodes.contains(&name),
                "no datanode has the {kind} {name:?}; see `dfs datanode list --json`"
            );
        }
        let has_machines = !self.host.is_empty() || !self.rack.is_empty();
        if has_machines && !answer.has_checked_namenodes {
            complain(
                "the quorum is not fully checked: a namenode is too old to say where it runs, or has not answered",
            );
        }
        let (namenodes, risks) = (answer.namenodes, answer.risks);
        let numbers = Vec::from_iter(ids.iter().map(u64::to_string));
        let names = [named("datanode", &numbers), named("namenode", &namenodes)];
        let names = Vec::from_iter(names.into_iter().flatten()).join(" and ");
        if !risks.is_empty() {
            session.report(format!("do not stop {names}: {}", risks.join("; ")));
        }
        if self.json {
            let answer = json!({ "ok": risks.is_empty(), "datanodes": ids, "namenodes": namenodes, "risks": risks });
            print_json(&mut session.out, &answer)?;
        } else if risks.is_empty() {
            writeln!(
                session.out,
                "{names} may stop: all files stay readable and writable"
            )?;
        }
        Ok(())
    }

    /// Also returns the names that match no datanode, each with its kind.
    fn select(&self, all: &[DatanodeAddress]) -> (BTreeSet<u64>, Vec<(&'static str, String)>) {
        let (mut ids, mut unmatched) = (BTreeSet::new(), Vec::new());
        let mut add = |kind, names: &[String], matches: fn(&DatanodeAddress, &str) -> bool| {
            for name in names {
                let found = Vec::from_iter(all.iter().filter(|it| matches(it, name.trim())));
                unmatched.extend(found.is_empty().then(|| (kind, name.clone())));
                ids.extend(found.iter().map(|it| it.datanode));
            }
        };
        add("id or address", &self.nodes, |it, name| {
            name.parse() == Ok(it.datanode) || it.address == name
        });
        add("host", &self.host, |it, name| {
            it.host.eq_ignore_ascii_case(name)
        });
        add("rack", &self.rack, |it, name| {
            it.rack.trim_matches('/') == name.trim_matches('/')
        });
        (ids, unmatched)
    }
}

fn named(role: &str, names: &[String]) -> Option<String> {
    let plural = if names.len() == 1 { "" } else { "s" };
    (!names.is_empty()).then(|| format!("{role}{plural} {}", names.join(", ")))
}
