//! Builds the gateway and wires its parts.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use cairn_daemon::Tasks;
use cairn_daemon::config::GatewaySettings;
use cairn_protocol::net::{self, TcpListener};
use tokio::time::timeout;

use crate::error::GatewayError;
use crate::hdfs::{self, HdfsState, Port};
use crate::monitor::Monitor;
use crate::request::{GatewayOptions, Shared};
use crate::{connections, http, s3};

/// For open chunks to be given back at the end.
const CLOSE_WITHIN: Duration = Duration::from_secs(2);

/// A socket that listens, before there is a gateway: its port may have to be told to others first.
#[derive(Debug)]
pub struct HttpListener {
    listener: TcpListener,
    bound: SocketAddr,
}

impl HttpListener {
    /// Listens on `host:port`; port 0 takes a free one.
    pub async fn on(address: &str) -> Result<Self, GatewayError> {
        let failed = |source| GatewayError::Listen {
            address: address.to_owned(),
            source,
        };
        let listener = net::listen(address).await.map_err(failed)?;
        let bound = listener.local_addr().map_err(failed)?;
        Ok(Self { listener, bound })
    }

    /// Where it listens.
    pub fn bound(&self) -> SocketAddr {
        self.bound
    }
}

/// The ports of a gateway. They are opened before it starts, because its node announces them.
#[derive(Debug)]
pub struct Listeners {
    /// WebHDFS, the API and the console.
    pub http: Option<HttpListener>,
    hdfs: Vec<(Port, TcpListener, SocketAddr)>,
    s3: Option<(HttpListener, Option<s3::Secret>)>,
}

impl Listeners {
    /// Opens the HDFS and S3 ports of `settings`, and replaces an HDFS port 0 there with the port that was bound.
    pub async fn new(
        http: Option<HttpListener>,
        settings: &mut GatewaySettings,
    ) -> Result<Self, GatewayError> {
        let mut hdfs = Vec::new();
        for (port, address) in [
            (Port::Rpc, &mut settings.hdfs_rpc),
            (Port::Data, &mut settings.hdfs_data),
        ] {
            let Some((host, _)) = address.rsplit_once(':') else {
                continue;
            };
            let failed = |source| GatewayError::ListenForHdfs {
                address: address.clone(),
                source,
            };
            let listener = net::listen(address).await.map_err(failed)?;
            let bound = listener.local_addr().map_err(failed)?;
            *address = format!("{host}:{}", bound.port());
            hdfs.push((port, listener, bound));
        }
        let s3 = Self::open_s3(settings).await?;
        Ok(Self { http, hdfs, s3 })
    }

    async fn open_s3(
        settings: &GatewaySettings,
    ) -> Result<Option<(HttpListener, Option<s3::Secret>)>, GatewayError> {
        if settings.s3.is_empty() {
            return Ok(None);
        }
        let path = settings.s3_secret_file.clone();
        let secret = cairn_daemon::blocking(move || {
            let secret = (!path.is_empty()).then(|| s3::Secret::read(&path));
            secret
                .transpose()
                .map_err(|source| GatewayError::S3Secret { path, source })
        });
        let secret = secret.await?;
        Ok(Some((HttpListener::on(&settings.s3).await?, secret)))
    }
}

/// A running gateway. It stops with the [`Tasks`] that it was started in.
#[derive(Debug)]
pub struct Gateway {
    bound: SocketAddr,
}

impl Gateway {
    /// Serves HTTP in `tasks`.
    pub fn start(listening: HttpListener, options: GatewayOptions, tasks: &Tasks) -> Self {
        let (bound, http) = (listening.bound, Some(listening));
        Self::serve(
            Listeners {
                http,
                hdfs: Vec::new(),
                s3: None,
            },
            options,
            tasks,
        );
        Self { bound }
    }

    /// Serves all open ports in `tasks`. With an HDFS port, `hdfs_data_advertise` must be set.
    pub fn serve(listeners: Listeners, mut options: GatewayOptions, tasks: &Tasks) {
        options.settings.connections_max =
            cairn_daemon::open_files::gateway_connections_allowed(options.settings.connections_max);
        let Listeners { http, hdfs, s3 } = listeners;
        let first = http.as_ref().map(HttpListener::bound);
        let first = first.or(s3.as_ref().map(|(listener, _)| listener.bound));
        let Some(first) = first.or(hdfs.first().map(|(_, _, bound)| *bound)) else {
            return;
        };
        let shared = Arc::new(Shared::new(options, first, tasks));
        let monitor = Arc::new(Monitor::new(Arc::clone(&shared)));
        let hdfs_state = Arc::new(HdfsState::new(Arc::clone(&monitor)));
        let serve = |listener, router, is_signed| {
            let port = connections::Port {
                router,
                tls: shared.options().cluster.tls.clone(),
                health_checks: http::without_tls(&monitor),
                is_local: shared.options().is_local,
                is_signed,
            };
            let (settings, metrics) = (shared.settings().clone(), Arc::clone(shared.metrics()));
            connections::serve(listener, port, settings, metrics, tasks.clone())
        };
        let serving_http = http.map(|HttpListener { listener, bound }| {
            tracing::info!(%bound, "HTTP listens");
            serve(listener, http::start(&monitor), false)
        });
        let serving_s3 = s3.map(|(HttpListener { listener, bound }, secret)| {
            tracing::info!(%bound, "S3 listens");
            serve(listener, s3::router(Arc::clone(&shared), secret), true)
        });
        let serving_hdfs =
            futures::future::join_all(hdfs.into_iter().map(|(port, listener, bound)| {
                tracing::info!(%bound, ?port, "HDFS listens");
                hdfs::serve(listener, port, Arc::clone(&hdfs_state))
            }));
        tasks.component("http", |stop| async move {
            let (served, served_s3, _) = tokio::join!(
                futures::future::OptionFuture::from(serving_http),
                futures::future::OptionFuture::from(serving_s3),
                serving_hdfs
            );
            served.transpose()?;
            served_s3.transpose()?;
            // Requests end before this is cancelled, and those that we stand on end after us.
            stop.cancelled().await;
            if let Some(fs) = shared.known_fs() {
                // Without it the cluster cleans up when the session expires.
                let _ = timeout(CLOSE_WITHIN, fs.clone().close()).await;
            }
            Ok::<(), GatewayError>(())
        });
    }

    /// Where it listens.
    pub fn bound(&self) -> SocketAddr {
        self.bound
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use cairn_client::{ClusterConfig, Timeouts};
    use cairn_daemon::Tasks;
    use cairn_daemon::config::GatewaySettings;
    use cairn_daemon::telemetry::Metrics as Registry;
    use cairn_protocol::messages::common::Caller;
    use cairn_protocol::net;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::{Gateway, GatewayOptions, HttpListener};

    async fn get(gateway: &Gateway, path: &str) -> String {
        let mut stream = net::connect(&gateway.bound().to_string()).await.unwrap();
        let request = format!("GET {path} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n");
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).await.unwrap();
        answer
    }

    #[tokio::test]
    async fn without_a_cluster_it_lives_and_says_what_is_wrong() {
        let tasks = Tasks::new();
        let caller = Caller {
            uid: 0,
            gid: 0,
            groups: Vec::new(),
            umask: 0,
            token: Vec::new(),
            session: 0,
            scope: None,
        };
        let mut cluster = ClusterConfig::new(vec!["127.0.0.1:1".to_owned()], caller);
        cluster.timeouts = Timeouts {
            patience: Duration::from_millis(200),
            ..Timeouts::default()
        };
        let options = GatewayOptions {
            cluster,
            metrics: Registry::new("test"),
            settings: GatewaySettings::default(),
            leads: None,
            readiness: None,
            providers: Default::default(),
            is_local: false,
            certificates: None,
        };
        let listener = HttpListener::on("127.0.0.1:0").await.unwrap();
        let gateway = Gateway::start(listener, options, &tasks);
        assert!(get(&gateway, "/healthz").await.starts_with("HTTP/1.1 200"));
        let metrics = get(&gateway, "/metrics").await;
        assert!(
            metrics.contains("openmetrics-text") && metrics.contains("dfs_test_http_connections 1"),
            "{metrics}"
        );
        assert!(get(&gateway, "/readyz").await.starts_with("HTTP/1.1 503"));
        let page = get(&gateway, "/").await;
        assert!(page.starts_with("HTTP/1.1 200"), "{page}");
        assert!(page.contains("script-src 'self'"), "{page}");
        assert!(get(&gateway, "/api/v1/status").await.contains("\"error\""));
        let overview = get(&gateway, "/api/v1/overview").await;
        assert!(overview.starts_with("HTTP/1.1 200"), "{overview}");
        assert!(
            overview.contains("The cluster does not answer"),
            "{overview}"
        );
        assert!(get(&gateway, "/nothing").await.starts_with("HTTP/1.1 404"));
        let nothing = get(&gateway, "/api/v1/nothing").await;
        assert!(nothing.starts_with("HTTP/1.1 404") && nothing.contains("\"error\""));

        let files = get(&gateway, "/webhdfs/v1/?op=LISTSTATUS&user.name=root").await;
        assert!(files.starts_with("HTTP/1.1 401"), "{files}");
        assert!(files.contains("SecurityException"), "{files}");

        let taken = gateway.bound().to_string();
        let error = HttpListener::on(&taken).await.unwrap_err().to_string();
        assert!(error.contains(&taken), "{error}");
        tasks.shutdown();
        tasks
            .run_until_shutdown(Duration::from_secs(10))
            .await
            .unwrap();
    }
}
