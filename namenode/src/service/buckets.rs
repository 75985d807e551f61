//! What an S3 gateway needs to answer a request that has no user.

use cairn_protocol::ids::SessionId;
use cairn_protocol::messages::bucket::{FetchBucketSettingsRequest, anonymous_scope};
use cairn_protocol::messages::common::{Caller, Location};
use cairn_protocol::messages::object::ObjectLocation;
use cairn_protocol::rpc::{Reply, Request, RpcError};

use super::client::op_error;
use super::principal::Principal;
use super::{NamenodeService, recall};
use crate::namespace::{self, OpError};

impl NamenodeService {
    /// Authentication has checked that the peer's certificate has the role `s3`.
    pub(super) async fn fetch_bucket_settings(&self, request: Request) -> Result<Reply, RpcError> {
        let FetchBucketSettingsRequest { path } = request.decode()?;
        let bucket = Location::path(path);
        self.group.linearize().await?;
        let (store, until) = (self.group.state().store(), recall::patience());
        loop {
            let settings = namespace::bucket_settings(&store.snapshot(), &bucket);
            match settings {
                Ok(settings) => return Ok(Reply::new(&settings)),
                Err(OpError::Delegated(directory)) => {
                    self.recall(directory, (SessionId(0), ""), until).await?
                }
                Err(error) => return Err(op_error(error)),
            }
        }
    }
}

/// Takes the token of an anonymous reader out of a gateway's query. From any other peer it stays,
/// and is refused like any token that is not genuine.
pub(super) fn take_anonymous_scope(
    principal: &Principal,
    caller: &mut Caller,
) -> Option<ObjectLocation> {
    let is_gateway = matches!(
        principal,
        Principal::Believed | Principal::Operator | Principal::Node
    );
    let scope = anonymous_scope(caller).filter(|_| is_gateway)?;
    caller.token.clear();
    Some(scope)
}
