//! A command's trace, where `[tracing]` in cluster.toml names a collector: one span, of which all that is asked for is a part.

use std::time::Duration;

use cairn_daemon::Tasks;
use cairn_protocol::trace::{self, OpenSpan, TraceContext};
use cairn_roles::traces::{self, Origin};

use crate::cluster;
use crate::global::Global;
use crate::session::Ending;

/// For the collector to take it. A command ends no later because of one that is away.
const SEND_WITHIN: Duration = Duration::from_secs(1);

/// Ends when it is told to; dropped, it is not sent.
pub(crate) struct Traced {
    /// `None` if nothing is recorded.
    span: Option<Box<dyn OpenSpan>>,
    tasks: Tasks,
}

impl Traced {
    /// Continues the trace that `TRACEPARENT` names, if any.
    pub(crate) fn begin(global: &Global, purpose: &str) -> anyhow::Result<Self> {
        let (settings, tasks) = (cluster::find(global)?.tracing, Tasks::new());
        let origin = Origin {
            service: "cairn-client",
            instance: "",
        };
        traces::start(&settings, origin, &tasks)?;
        let parent = std::env::var("TRACEPARENT").ok();
        let parent = parent.and_then(|line| TraceContext::from_traceparent(&line));
        let span = trace::begin(|| purpose.to_owned(), parent);
        Ok(Self { span, tasks })
    }

    /// What the command runs in.
    pub(crate) fn context(&self) -> Option<TraceContext> {
        self.span.as_ref().map(|span| span.context())
    }

    /// The command is over.
    pub(crate) async fn end(self, result: &anyhow::Result<Ending>) {
        let Some(mut span) = self.span else {
            return;
        };
        if !matches!(result, Ok(Ending::Done)) {
            span.failed("failed");
        }
        drop(span);
        self.tasks.shutdown();
        if let Err(error) = self.tasks.run_until_shutdown(SEND_WITHIN).await {
            tracing::debug!(%error, "trace not sent");
        }
    }
}
