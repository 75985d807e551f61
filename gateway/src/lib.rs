//! The HTTP side of a namenode or datanode: WebHDFS and an API of its own for programs, a console for people, metrics, and health
//! checks. An adapter over [`cairn_client::FileSystem`] without logic of its own.
//!
//! | path | what |
//! |---|---|
//! | `/webhdfs/v1/…` | files, as clients written for Hadoop ask for them |
//! | `/api/v1/…` | what WebHDFS cannot say; `/api/v1/openapi.json` describes it, `/api/v1/` shows it |
//! | `/` | the console |
//! | `/metrics` | metrics of this process for Prometheus |
//! | `/healthz` | 200 while the process lives |
//! | `/readyz` | 200 while the cluster answers |
//! | `/jmx` | the beans of Hadoop's namenode, for monitoring that reads them |
//!
//! | module | what |
//! |---|---|
//! | `server` | builds and wires; routes |
//! | `connections` | accepts connections, within limits |
//! | `webhdfs`, `api` | operations |
//! | `hdfs` | Hadoop RPC and the data transfer protocol, on ports of their own |
//! | `s3` | the S3 API, on a port of its own |
//! | `hadoop` | Hadoop's rules, which `webhdfs` and `hdfs` share |
//! | `console` | the page; what it shows comes from `overview`, `lookout`, `slow`, `status`, `traffic` |
//! | `who`, `params`, `origin` | who asks, for what, and from which page |
//! | `accounts` | user and group names; the command line uses it too |
//! | `datanodes` | which datanode carries a transfer |
//! | `fsck` | the reply to `hdfs fsck` |
//! | `rates` | how often each user may ask |
//! | `record`, `metrics`, `cluster_metrics`, `jmx`, `traced` | what is written down and told |

mod accounts;
mod api;
mod cluster_metrics;
mod connections;
mod console;
mod datanodes;
mod error;
mod fsck;
mod hadoop;
mod hdfs;
mod jmx;
mod lookout;
mod metrics;
mod origin;
mod overview;
mod params;
mod rates;
mod record;
mod s3;
mod server;
mod slow;
mod status;
mod traced;
mod traffic;
mod webhdfs;
mod who;

pub use accounts::Accounts;
pub use error::GatewayError;
pub use server::{Gateway, GatewayOptions, HttpListener, Leads, Listeners};
