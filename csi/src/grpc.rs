//! Serves unary gRPC calls on a Unix socket.
//!
//! A call runs to its end even if the caller times out. The caller then repeats it and finds it done.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::{FileTypeExt, PermissionsExt};
use std::path::Path;
use std::sync::Arc;

use anyhow::{Context, ensure};
use cairn_daemon::Tasks;
use futures::future::{BoxFuture, ready};
use futures::{FutureExt, stream};
use prost::Message;
use tokio::net::{UnixListener, UnixSocket};
use tokio::sync::oneshot;
use tonic::body::Body;
use tonic::codegen::http;
use tonic::server::Grpc;
use tonic::transport::Server;
use tonic::{Request, Response, Status};
use tonic_prost::ProstCodec;
use tower::service_fn;

use crate::error::Result;
use crate::messages::Empty;

type Route =
    Box<dyn Fn(http::Request<Body>) -> BoxFuture<'static, http::Response<Body>> + Send + Sync>;

pub(crate) struct Router<S> {
    state: Arc<S>,
    tasks: Tasks,
    routes: BTreeMap<&'static str, Route>,
}

impl<S: Send + Sync + 'static> Router<S> {
    pub(crate) fn new(tasks: &Tasks, state: S) -> Self {
        Self {
            state: Arc::new(state),
            tasks: tasks.clone(),
            routes: BTreeMap::new(),
        }
    }

    pub(crate) fn route<Q, R, F>(
        mut self,
        method: &'static str,
        call: impl Fn(Arc<S>, Q) -> F + Clone + Send + Sync + 'static,
    ) -> Self
    where
        Q: Message + Default + 'static,
        R: Message + 'static,
        F: Future<Output = Result<R>> + Send + 'static,
    {
        let (state, tasks) = (self.state.clone(), self.tasks.clone());
        let service = service_fn(move |request: Request<Q>| {
            let (sender, receiver) = oneshot::channel();
            let work = call(state.clone(), request.into_inner());
            tasks.request("csi call", async move {
                let _ = sender.send(work.await.map(Response::new).map_err(|error| {
                    tracing::warn!(method, code = ?error.code, error = error.message, "call failed");
                    Status::new(error.code, error.message)
                }));
                anyhow::Ok(())
            });
            receiver.map(|reply| {
                reply.unwrap_or_else(|_| Err(Status::unavailable("the call was interrupted")))
            })
        });
        self.routes.insert(
            method,
            Box::new(move |request| {
                let service = service.clone();
                async move {
                    Grpc::new(ProstCodec::<R, Q>::default())
                        .unary(service, request)
                        .await
                }
                .boxed()
            }),
        );
        self
    }

    pub(crate) fn constant(
        self,
        method: &'static str,
        reply: impl Message + Clone + 'static,
    ) -> Self {
        self.route(method, move |_, Empty {}| ready(Ok(reply.clone())))
    }

    pub(crate) fn serve(self, name: &'static str, path: &Path) -> anyhow::Result<()> {
        let listener = listen(path)?;
        let connections = stream::poll_fn(move |context| {
            listener
                .poll_accept(context)
                .map_ok(|(stream, _)| stream)
                .map(Some)
        });
        let routes = Arc::new(self.routes);
        let service = service_fn(move |request: http::Request<Body>| {
            let reply = match routes.get(request.uri().path()) {
                Some(route) => route(request),
                None => ready(Status::unimplemented(request.uri().path()).into_http()).boxed(),
            };
            reply.map(Ok::<_, !>)
        });
        tracing::info!(socket = %path.display(), "{name} is listening");
        let path = path.to_owned();
        self.tasks.component(name, |stop| {
            Server::builder().serve_with_incoming_shutdown(service, connections, async move {
                stop.cancelled().await;
                let _ = fs::remove_file(path);
            })
        });
        Ok(())
    }
}

/// Replaces the socket of a dead process. Only this user can connect.
pub(crate) fn listen(path: &Path) -> anyhow::Result<UnixListener> {
    let listen = || {
        if let Ok(existing) = fs::symlink_metadata(path) {
            ensure!(
                existing.file_type().is_socket(),
                "it exists and is not a socket"
            );
            ensure!(
                std::os::unix::net::UnixStream::connect(path).is_err(),
                "another process listens there"
            );
            fs::remove_file(path)?;
        }
        let socket = UnixSocket::new_stream()?;
        socket.bind(path)?;
        fs::set_permissions(path, fs::Permissions::from_mode(0o600))?;
        Ok(socket.listen(128)?)
    };
    listen().with_context(|| format!("listen on {}", path.display()))
}
