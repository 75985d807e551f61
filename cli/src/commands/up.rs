//! `dfs up`: a whole cluster on this machine.

use cairn_roles::settings::UpSettings;
use clap::{Arg, Args};

use crate::global::Global;
use crate::session::Ending;

#[derive(Debug, Args)]
#[command(mut_args(with_size_units))]
pub(crate) struct Up {
    #[command(flatten)]
    settings: UpSettings,
}

fn with_size_units(argument: Arg) -> Arg {
    match argument.get_id().as_str() {
        "hdfs_block_size_min" => argument.value_parser(crate::quantity::size),
        _ => argument,
    }
}

impl Up {
    pub(crate) async fn run(self, _global: &Global) -> anyhow::Result<Ending> {
        cairn_roles::up::run(self.settings)
            .await
            .map(|()| Ending::Done)
    }
}
