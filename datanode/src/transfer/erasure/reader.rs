//! Reads one fragment of a stripe: from its holder if possible, and else from K other fragments.

use std::collections::{BTreeSet, VecDeque};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cairn_daemon::cache::ExpiringCache;
use cairn_protocol::ids::DatanodeId;
use cairn_protocol::messages::stripe::{Stripe, StripeLocation};
use cairn_protocol::messages::transfer::{ReadReplica, ReadReply};
use cairn_protocol::rpc::Peers;
use cairn_protocol::stripe::CELL_BYTES;
use cairn_protocol::{ErrorCode, Failure, Method};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use tokio::sync::OnceCell;
use tokio::time::timeout;

use super::READ_TIMEOUT;
use super::cells::CellGrid;
use super::codec::Codec;
use super::trailer::Trailer;
use crate::changes::Changes;
use crate::metrics::Metrics;

/// After this long without a reply, other sources are asked as well.
const HEDGE_DELAY: Duration = Duration::from_secs(1);

/// What the readers of all stripes share.
pub(super) struct Environment {
    pub peers: Peers,
    pub changes: Arc<Changes>,
    pub metrics: Arc<Metrics>,
    /// The datanodes that were late or unreachable just now. They are asked last.
    pub avoided: ExpiringCache<DatanodeId, ()>,
}

/// A replica of one fragment.
struct Source {
    fragment: usize,
    datanode: DatanodeId,
    address: String,
    token: Vec<u8>,
}

/// One fragment, with the locations of its stripe at one moment.
pub(super) struct FragmentReader {
    environment: Arc<Environment>,
    stripe: Stripe,
    wanted: usize,
    sources: Vec<Source>,
    codec: Codec,
    trailer: OnceCell<Trailer>,
}

/// The effect of one source's bytes.
struct Receipt {
    is_intact: bool,
    /// How many more sources are needed.
    deficit: usize,
}

impl FragmentReader {
    pub fn new(
        environment: Arc<Environment>,
        location: StripeLocation,
        fragment: u64,
    ) -> Result<Self, Failure> {
        let stripe = location.stripe;
        stripe.check()?;
        let index_of = |id: u64| stripe.index_of(id.into()).ok_or(ErrorCode::Malformed);
        let mut sources = Vec::new();
        for located in location.fragments {
            for replica in located.sources {
                sources.push(Source {
                    fragment: index_of(located.chunk)?,
                    datanode: replica.datanode.datanode.into(),
                    address: replica.datanode.address,
                    token: located.token.clone(),
                });
            }
        }
        Ok(Self {
            environment,
            stripe,
            wanted: index_of(fragment)?,
            sources,
            codec: Codec::new(stripe.code)?,
            trailer: OnceCell::new(),
        })
    }

    pub fn stripe(&self) -> Stripe {
        self.stripe
    }

    /// The trailer, from any fragment that has it intact.
    pub async fn trailer(&self) -> Result<&Trailer, Failure> {
        let fetch = async || {
            let mut trailer = None;
            let range = self.stripe.body_len()..self.stripe.fragment_len();
            self.collect(range, 1, |_, bytes| {
                trailer = Trailer::parse(&self.stripe, bytes);
                Receipt {
                    is_intact: trailer.is_some(),
                    deficit: trailer.is_none().into(),
                }
            })
            .await?;
            trailer.ok_or_else(|| ErrorCode::Internal.into())
        };
        self.trailer.get_or_try_init(fetch).await
    }

    /// Verified bytes of the body: whole cells, and at most 1 MiB.
    pub async fn cells(&self, range: Range<u64>) -> Result<Bytes, Failure> {
        match self.restore(range.clone()).await {
            // A holder refuses a whole range for one unreadable sector.
            Err(failure) if range.end - range.start > CELL_BYTES => {
                tracing::debug!(error = %failure, "reading a fragment cell by cell");
                let mut bytes = Vec::new();
                for start in range.clone().step_by(CELL_BYTES as usize) {
                    bytes.extend_from_slice(
                        &self
                            .restore(start..range.end.min(start + CELL_BYTES))
                            .await?,
                    );
                }
                Ok(bytes.into())
            }
            result => result,
        }
    }

    async fn restore(&self, range: Range<u64>) -> Result<Bytes, Failure> {
        let mut grid = CellGrid::new(
            self.stripe,
            self.trailer().await?,
            self.wanted,
            range.clone(),
        );
        self.collect(range, grid.deficit(), |fragment, bytes| Receipt {
            is_intact: grid.add(fragment, bytes),
            deficit: grid.deficit(),
        })
        .await?;
        let (bytes, decoded_bytes) = grid.restore(&self.codec)?;
        self.environment.metrics.decoded(decoded_bytes);
        Ok(bytes)
    }

    /// Reads a range from as few sources as possible, until `receive` needs no more.
    async fn collect(
        &self,
        range: Range<u64>,
        mut deficit: usize,
        mut receive: impl FnMut(usize, &Bytes) -> Receipt,
    ) -> Result<(), Failure> {
        let Environment {
            avoided, changes, ..
        } = &*self.environment;
        let is_holder = |index: &usize| self.sources[*index].fragment == self.wanted;
        let mut unasked = VecDeque::from_iter(0..self.sources.len());
        unasked.make_contiguous().sort_by_cached_key(|it| {
            (
                avoided.get(&self.sources[*it].datanode).is_some(),
                !is_holder(it),
            )
        });
        // `expected` leaves out the sources that are late.
        let (mut requests, mut expected) = (FuturesUnordered::new(), BTreeSet::new());
        let mut code = ErrorCode::ChecksumMismatch;
        while deficit > 0 {
            while expected.len() < deficit
                && !expected.iter().any(is_holder)
                && let Some(index) = unasked.pop_front()
            {
                expected.insert(index);
                let read = self.fetch(&self.sources[index], range.clone());
                requests.push(async move { (index, read.await) });
            }
            let Ok(reply) = timeout(HEDGE_DELAY, requests.next()).await else {
                for late in std::mem::take(&mut expected) {
                    avoided.insert(self.sources[late].datanode, ());
                }
                continue;
            };
            let Some((index, result)) = reply else {
                let fragment = self.stripe.fragment(self.wanted);
                let message = format!(
                    "fragment {fragment} cannot be decoded at {}: too few others are intact and reachable",
                    range.start
                );
                return Err(Failure::new(code, message));
            };
            expected.remove(&index);
            let source = &self.sources[index];
            // The leader verifies a replica before it believes a complaint.
            let complain = |code| {
                changes.note_source(self.stripe.fragment(source.fragment), source.datanode, code)
            };
            match result.map(|bytes| receive(source.fragment, &bytes)) {
                Ok(receipt) => {
                    deficit = receipt.deficit;
                    if !receipt.is_intact {
                        complain(ErrorCode::ChecksumMismatch);
                    }
                }
                Err(failure) if failure.code.is_about_bytes() => complain(failure.code),
                Err(_) => {
                    avoided.insert(source.datanode, ());
                    // The source may return, so the client must retry.
                    code = ErrorCode::Unavailable;
                }
            }
        }
        Ok(())
    }

    /// Exactly the range, not verified: the trailer's CRCs replace those of the blocks.
    async fn fetch(&self, source: &Source, range: Range<u64>) -> Result<Bytes, Failure> {
        let length = range.end - range.start;
        let request = ReadReplica {
            chunk: self.stripe.fragment(source.fragment).0,
            offset: range.start,
            length: length as u32,
            token: source.token.clone(),
            sequential: length > CELL_BYTES,
        };
        let call = self.environment.peers.call_typed::<ReadReply>(
            &source.address,
            Method::ReadReplica.into(),
            &request,
            Bytes::new(),
            READ_TIMEOUT,
        );
        let (reply, payload) = call.await.map_err(|error| error.failure)?;
        match range.start.checked_sub(reply.offset) {
            Some(skip) if skip + length <= payload.len() as u64 => {
                Ok(payload.slice(skip as usize..(skip + length) as usize))
            }
            _ => Err(Failure::new(
                ErrorCode::Malformed,
                "the reply lacks the requested range",
            )),
        }
    }
}
