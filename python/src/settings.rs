//! Finds the cluster and the credentials as `dfs` does, and connects. The environment is read with
//! the GIL held, so that no Python thread changes it meanwhile.

use std::path::PathBuf;
use std::time::Duration;
use std::{env, process};

use cairn_client::discovery::{self, Cluster, DEFAULT_PORT, Overrides, Source};
use cairn_client::{ClusterConfig, FileSystem};
use pyo3::exceptions::{PyOSError, PyValueError};
use pyo3::{PyErr, PyResult, Python, pyclass, pymethods};

use crate::client::Client;
use crate::error::exception;
use crate::runtime::wait;

#[pyclass(frozen, module = "cairnfs._native")]
pub(crate) struct Settings {
    cluster: Cluster,
    config: ClusterConfig,
}

#[pymethods]
impl Settings {
    #[new]
    fn new(
        namenodes: Vec<String>,
        ca: Option<PathBuf>,
        token_file: Option<PathBuf>,
        certificate: Option<PathBuf>,
        key: Option<PathBuf>,
        timeout: f64,
    ) -> PyResult<Self> {
        let overrides = Overrides {
            namenodes,
            ca,
            token_file,
            certificate,
            key,
            token_only: false,
        };
        let variable = |name: &str| env::var_os(name).filter(|value| !value.is_empty());
        let cluster = overrides
            .or_variables(variable)
            .find()
            .map_err(invalid)?
            .with_absolute_paths();
        let mut config = ClusterConfig::new(cluster.namenodes.clone(), discovery::process_caller());
        config.host = discovery::host_name();
        config.client_name = format!("python {}@{}", process::id(), config.host);
        config.timeouts.patience = Duration::try_from_secs_f64(timeout).map_err(invalid)?;
        let config = cluster.secure(config).map_err(invalid)?;
        Ok(Self { cluster, config })
    }

    #[getter]
    fn is_secured(&self) -> bool {
        self.config.tls.is_some()
    }

    /// The token file of `dfs login`, unless other credentials take precedence.
    #[getter]
    fn login_file(&self) -> Option<PathBuf> {
        self.cluster
            .login_file()
            .filter(|_| self.is_secured() && !self.cluster.has_credentials())
    }

    /// Reloads the certificates in place. Returns new settings if there is another token.
    fn reload(&self) -> PyResult<Option<Self>> {
        let mut config = self.cluster.secure(self.config.clone()).map_err(invalid)?;
        if let (Some(tls), Some(newer)) = (&self.config.tls, &config.tls) {
            tls.renew(newer);
        }
        config.tls.clone_from(&self.config.tls);
        let is_replaced = config.token.is_some() && config.token != self.config.token;
        Ok(is_replaced.then(|| Self {
            cluster: self.cluster.clone(),
            config,
        }))
    }

    fn connect(&self, py: Python<'_>) -> PyResult<Client> {
        let mut config = self.config.clone();
        if self.cluster.source == Source::Default {
            let local = discovery::local_namenode(config.tls.clone());
            config.namenodes = vec![wait(py, local)?.ok_or_else(no_cluster)?];
        }
        let addresses = config.namenodes.join(",");
        let connected = wait(py, FileSystem::connect(config))?;
        connected
            .map(Client::new)
            .map_err(|error| exception(&error, Some(addresses.as_ref())))
    }
}

fn no_cluster() -> PyErr {
    let message = format!(
        "no namenode answers at 127.0.0.1:{DEFAULT_PORT}: start a cluster with `dfs up --dir DIR`, \
        or name yours in CAIRN_CLUSTER or the option `cluster`"
    );
    PyOSError::new_err((libc::ECONNREFUSED, message))
}

fn invalid(cause: impl ToString) -> PyErr {
    PyValueError::new_err(cause.to_string())
}
