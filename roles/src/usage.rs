//! The error for which `dfs` exits with status 2.

use std::fmt;

/// Arguments that the grammar accepts and that still make no sense together.
#[derive(Debug)]
pub struct Usage(pub String);

impl Usage {
    /// As an error that ends the command.
    pub fn error<T>(message: impl Into<String>) -> anyhow::Result<T> {
        Err(anyhow::Error::new(Self(message.into())))
    }
}

impl fmt::Display for Usage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}; see --help", self.0)
    }
}

impl std::error::Error for Usage {}
