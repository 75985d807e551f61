//! A connection in the clear or under TLS, whole or as two halves. In the clear it costs a branch per read or write.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::read_ahead::ReadAhead;
use super::{Certificate, OwnedReadHalf, OwnedWriteHalf, TcpStream};

type TlsStream = tokio_rustls::TlsStream<ReadAhead<TcpStream>>;

/// A connection.
#[derive(Debug)]
pub enum Stream {
    /// In the clear.
    Plain(TcpStream),
    /// Under TLS.
    Tls(Box<TlsStream>),
}

impl Stream {
    /// What the other end has shown, if anything.
    pub fn certificate(&self) -> Option<Certificate> {
        match self {
            Self::Plain(_) => None,
            Self::Tls(stream) => Certificate::of(stream.get_ref().1.peer_certificates()),
        }
    }

    /// The two directions, which different tasks may own.
    pub fn into_split(self) -> (ReadHalf, WriteHalf) {
        match self {
            Self::Plain(stream) => {
                let (read, write) = stream.into_split();
                (ReadHalf::Plain(read), WriteHalf::Plain(write))
            }
            Self::Tls(stream) => {
                let (read, write) = tokio::io::split(*stream);
                (ReadHalf::Tls(read), WriteHalf::Tls(write))
            }
        }
    }
}

impl From<TcpStream> for Stream {
    fn from(stream: TcpStream) -> Self {
        Self::Plain(stream)
    }
}

/// The direction towards this process.
#[derive(Debug)]
pub enum ReadHalf {
    /// In the clear.
    Plain(OwnedReadHalf),
    /// Under TLS.
    Tls(tokio::io::ReadHalf<TlsStream>),
}

/// The direction away from this process.
#[derive(Debug)]
pub enum WriteHalf {
    /// In the clear.
    Plain(OwnedWriteHalf),
    /// Under TLS.
    Tls(tokio::io::WriteHalf<TlsStream>),
}

/// Registers a split connection with the current runtime, which then gets its wake-ups.
#[cfg(not(cairn_sim))]
pub(crate) fn reregister(read: ReadHalf, write: WriteHalf) -> io::Result<(ReadHalf, WriteHalf)> {
    use std::os::fd::AsFd;

    let duplicate = |it: &TcpStream| TcpStream::from_std(it.as_fd().try_clone_to_owned()?.into());
    let stream = match (read, write) {
        (ReadHalf::Plain(read), WriteHalf::Plain(write)) => {
            Stream::Plain(duplicate(&read.reunite(write).map_err(io::Error::other)?)?)
        }
        (ReadHalf::Tls(read), WriteHalf::Tls(write)) => {
            let mut stream = read.unsplit(write);
            stream.get_mut().0.socket = duplicate(&stream.get_ref().0.socket)?;
            Stream::Tls(Box::new(stream))
        }
        _ => {
            return Err(io::Error::other(
                "the halves belong to different connections",
            ));
        }
    };
    Ok(stream.into_split())
}

macro_rules! read {
    ($name:ident) => {
        impl AsyncRead for $name {
            fn poll_read(
                self: Pin<&mut Self>,
                context: &mut Context<'_>,
                buffer: &mut ReadBuf<'_>,
            ) -> Poll<io::Result<()>> {
                match self.get_mut() {
                    Self::Plain(inner) => Pin::new(inner).poll_read(context, buffer),
                    Self::Tls(inner) => Pin::new(inner).poll_read(context, buffer),
                }
            }
        }
    };
}

macro_rules! write {
    ($name:ident $(, $blocks:path)?) => {
        impl AsyncWrite for $name {
            fn poll_write(
                self: Pin<&mut Self>,
                context: &mut Context<'_>,
                bytes: &[u8],
            ) -> Poll<io::Result<usize>> {
                $(#[cfg(cairn_sim)]
                if $blocks(&self, bytes.len(), context) {
                    return Poll::Pending;
                })?
                match self.get_mut() {
                    Self::Plain(inner) => Pin::new(inner).poll_write(context, bytes),
                    Self::Tls(inner) => Pin::new(inner).poll_write(context, bytes),
                }
            }

            fn poll_write_vectored(
                self: Pin<&mut Self>,
                context: &mut Context<'_>,
                slices: &[IoSlice<'_>],
            ) -> Poll<io::Result<usize>> {
                $(#[cfg(cairn_sim)]
                if $blocks(&self, slices.iter().map(|it| it.len()).sum(), context) {
                    return Poll::Pending;
                })?
                match self.get_mut() {
                    Self::Plain(inner) => Pin::new(inner).poll_write_vectored(context, slices),
                    Self::Tls(inner) => Pin::new(inner).poll_write_vectored(context, slices),
                }
            }

            fn is_write_vectored(&self) -> bool {
                match self {
                    Self::Plain(inner) => inner.is_write_vectored(),
                    Self::Tls(inner) => inner.is_write_vectored(),
                }
            }

            fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
                match self.get_mut() {
                    Self::Plain(inner) => Pin::new(inner).poll_flush(context),
                    Self::Tls(inner) => Pin::new(inner).poll_flush(context),
                }
            }

            fn poll_shutdown(
                self: Pin<&mut Self>,
                context: &mut Context<'_>,
            ) -> Poll<io::Result<()>> {
                match self.get_mut() {
                    Self::Plain(inner) => Pin::new(inner).poll_shutdown(context),
                    Self::Tls(inner) => Pin::new(inner).poll_shutdown(context),
                }
            }
        }
    };
}

read!(Stream);
read!(ReadHalf);
write!(Stream);
write!(WriteHalf, super::firewall::blocks);
