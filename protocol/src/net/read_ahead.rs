//! A read buffer beneath TLS, which would otherwise make a system call for each record.
//!
//! The buffer exists only while data keeps arriving, so an idle connection has none.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf, BytesMut};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_util::io::poll_read_buf;

/// Small enough to stay in a core's cache until it is decrypted.
const BUFFER_BYTES: usize = 192 << 10;

/// A socket that is read in large pieces once a read has filled its caller's buffer.
#[derive(Debug)]
pub struct ReadAhead<S> {
    pub(super) socket: S,
    buffer: BytesMut,
    /// More data has probably arrived than the caller takes at once.
    is_streaming: bool,
}

impl<S> ReadAhead<S> {
    pub(super) fn new(socket: S) -> Self {
        Self {
            socket,
            buffer: BytesMut::new(),
            is_streaming: false,
        }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for ReadAhead<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        target: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        let socket = Pin::new(&mut this.socket);
        if this.buffer.is_empty() {
            if !this.is_streaming {
                ready!(socket.poll_read(context, target))?;
                this.is_streaming = target.remaining() == 0;
                return Poll::Ready(Ok(()));
            }
            this.buffer.reserve(BUFFER_BYTES);
            let read = poll_read_buf(socket, context, &mut this.buffer);
            this.is_streaming = this.buffer.len() >= target.remaining();
            if this.buffer.is_empty() {
                this.buffer = BytesMut::new();
            }
            ready!(read)?;
        }
        let count = this.buffer.len().min(target.remaining());
        target.put_slice(&this.buffer[..count]);
        this.buffer.advance(count);
        if this.buffer.is_empty() {
            // A connection in a pool may not be read again for a long time.
            this.buffer = BytesMut::new();
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for ReadAhead<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.socket).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.socket).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.socket.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};

    use super::*;

    /// Counts the reads that would be system calls.
    struct Counted<'a>(&'a [u8], usize);

    impl AsyncRead for Counted<'_> {
        fn poll_read(
            mut self: Pin<&mut Self>,
            context: &mut Context<'_>,
            target: &mut ReadBuf<'_>,
        ) -> Poll<io::Result<()>> {
            self.1 += 1;
            Pin::new(&mut self.0).poll_read(context, target)
        }
    }

    #[tokio::test]
    async fn a_mebibyte_that_is_read_by_the_page_takes_few_reads_of_the_socket() {
        let sent = Vec::from_iter((0..1u32 << 20).map(|it| (it % 251) as u8));
        let mut reader = ReadAhead::new(Counted(&sent, 0));
        let (mut received, mut page) = (Vec::new(), [0; 4096]);
        while let count @ 1.. = reader.read(&mut page).await.unwrap() {
            received.extend_from_slice(&page[..count]);
        }
        assert!(received == sent);
        assert!(reader.socket.1 <= 8, "{} reads", reader.socket.1);
    }

    #[tokio::test]
    async fn an_idle_connection_has_no_buffer() {
        let (mut writer, socket) = duplex(1 << 20);
        let (mut reader, mut piece) = (ReadAhead::new(socket), [0; 10]);
        for length in [5, 10, 15, 20, 25, 1000] {
            let sent = vec![length as u8; length];
            writer.write_all(&sent).await.unwrap();
            let mut received = Vec::new();
            while received.len() < length {
                let count = reader.read(&mut piece).await.unwrap();
                received.extend_from_slice(&piece[..count]);
            }
            assert_eq!((received, reader.buffer.capacity()), (sent, 0));
            assert!(reader.read(&mut piece).now_or_never().is_none());
            assert_eq!(reader.buffer.capacity(), 0);
        }
    }
}
