//! Brings the totals of a tree up to date before it is moved below a quota (ADR 24).

use cairn_protocol::messages::common::Caller;
use cairn_protocol::messages::operation::OperationKind;
use cairn_protocol::rpc::RpcError;

use super::{NamenodeService, internal, recall};
use crate::namespace::command::ClientCommand;
use crate::namespace::{self, OpError};
use crate::store::Read;

impl NamenodeService {
    /// Apply reports whatever is wrong with the renames themselves.
    pub(super) async fn prepare_moves(&self, command: &ClientCommand) -> Result<(), RpcError> {
        let operations = match &command.operation.kind {
            Some(OperationKind::Rename(_)) => std::slice::from_ref(&command.operation),
            Some(OperationKind::Transaction(transaction)) => &transaction.operations[..],
            _ => return Ok(()),
        };
        let store = self.group.state().store();
        let cluster = store.snapshot().cluster_record().map_err(internal)?;
        if cluster.quota_count == 0 {
            return Ok(());
        }
        let caller = Caller {
            session: command.session,
            ..command.caller.clone()
        };
        let until = recall::patience();
        let (mut must_settle, mut to_flush) = (false, None);
        for (index, operation) in operations.iter().enumerate() {
            let Some(OperationKind::Rename(rename)) = &operation.kind else {
                continue;
            };
            // Earlier operations of a transaction may change what the paths lead to.
            must_settle |= index > 0;
            let entering = loop {
                let found = namespace::tree_entering_quota(&store.snapshot(), &caller, rename);
                match found {
                    Ok(entering) => break entering,
                    Err(OpError::Failure(_)) => break None,
                    Err(OpError::Store(error)) => return Err(internal(error)),
                    Err(OpError::Delegated(directory)) => {
                        self.recall(directory, (command.session.into(), ""), until)
                            .await?;
                    }
                }
            };
            must_settle |= entering.is_some();
            to_flush = to_flush.or(entering.filter(|tree| tree.is_near_limit));
        }
        if let Some(tree) = to_flush {
            self.controllers.flush_mounts(tree.root).await?;
        }
        if must_settle {
            self.controllers.settle_usage().await?;
        }
        Ok(())
    }
}
