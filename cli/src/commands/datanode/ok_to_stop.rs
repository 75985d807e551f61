//! `dfs datanode ok-to-stop`: whether some datanodes may stop now.

use std::collections::BTreeSet;
use std::io::Write;

use anyhow::ensure;
use cairn_protocol::ids::DatanodeId;
use cairn_protocol::messages::common::DatanodeAddress;
use clap::{ArgGroup, Args};
use serde_json::json;

use crate::output::print_json;
use crate::session::Session;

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
    /// All datanodes of this host; may be repeated.
    #[arg(long, group = "selection")]
    host: Vec<String>,
    /// All datanodes of this rack; may be repeated.
    #[arg(long, group = "selection")]
    rack: Vec<String>,
    /// Print a JSON object.
    #[arg(long)]
    json: bool,
}

impl OkToStop {
    pub(super) async fn run(self, session: &mut Session) -> anyhow::Result<()> {
        let all = session.fs.status_without_volumes().await?.datanodes;
        let ids = self.select(&Vec::from_iter(all.into_iter().map(|it| it.address)))?;
        let datanodes = Vec::from_iter(ids.iter().copied().map(DatanodeId));
        let risks = session.fs.ok_to_stop(&datanodes).await?.risks;
        let plural = if ids.len() == 1 { "" } else { "s" };
        let names = Vec::from_iter(ids.iter().map(u64::to_string)).join(", ");
        if !risks.is_empty() {
            session.report(format!(
                "do not stop datanode{plural} {names}: {}",
                risks.join("; ")
            ));
        }
        if self.json {
            let answer = json!({ "ok": risks.is_empty(), "datanodes": ids, "risks": risks });
            print_json(&mut session.out, &answer)?;
        } else if risks.is_empty() {
            writeln!(
                session.out,
                "datanode{plural} {names} may stop: all files stay readable and writable"
            )?;
        }
        Ok(())
    }

    /// A name that matches nothing is an error, because the check would then cover too little.
    fn select(&self, all: &[DatanodeAddress]) -> anyhow::Result<BTreeSet<u64>> {
        let mut ids = BTreeSet::new();
        let mut add =
            |kind: &str, names: &[String], matches: fn(&DatanodeAddress, &str) -> bool| {
                for name in names {
                    let found = Vec::from_iter(all.iter().filter(|it| matches(it, name.trim())));
                    ensure!(
                        !found.is_empty(),
                        "no datanode has the {kind} {name:?}; see `dfs datanode list --json`"
                    );
                    ids.extend(found.iter().map(|it| it.datanode));
                }
                Ok(())
            };
        add("id or address", &self.nodes, |it, name| {
            name.parse() == Ok(it.datanode) || it.address == name
        })?;
        add("host", &self.host, |it, name| {
            it.host.eq_ignore_ascii_case(name)
        })?;
        add("rack", &self.rack, |it, name| {
            it.rack.trim_matches('/') == name.trim_matches('/')
        })?;
        Ok(ids)
    }
}
