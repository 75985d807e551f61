//! `make bench-http`: WebHDFS of a cluster whose gateways are in the daemons' processes, by a client that does as little as possible itself.
//!
//! All but the transfers' first step is HTTP/1.1 on connections that are kept; under TLS and with a token if the cluster wants that.
//! Memory is what a namenode's process has resident above what it had before: it moves no bytes of files but those of its gateway.

use std::future::Future;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use bytes::Bytes;
use cairn_client::{FileSystem, WriteOptions};
use cairn_protocol::messages::operation::IfExists;
use cairn_protocol::net::{self, Stream};
use futures::future::try_join_all;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};

use crate::cpu::Cpu;
use crate::report::Report;
use crate::security::Security;
use crate::work::{drop_caches, pseudo_random};

/// Connections of the figures about requests.
const CONNECTIONS: usize = 64;
/// Transfers at once of the figures about memory.
const TRANSFERS: usize = 16;
/// What the small files are read from.
const FILES: u64 = 1000;
const FILE_BYTES: usize = 4096;
/// Whoever is asked carries the bytes itself.
const SECOND_STEP: &str = "namenoderpcaddress=bench";
/// Longest head of an answer.
const HEAD_LINES_MAX: usize = 100;
const MIB: f64 = (1 << 20) as f64;
const GIB: f64 = (1 << 30) as f64;

/// What is asked and how much of it.
pub(crate) struct Load<'a> {
    pub(crate) cpu: &'a Cpu,
    /// Gateways of the namenodes.
    pub(crate) gateways: &'a [String],
    /// What the cluster wants to be shown.
    pub(crate) security: Option<&'a Security>,
    /// Percent of the sizes and counts that the figures are about.
    pub(crate) percent: u64,
}

/// A connection that is kept.
struct Connection {
    stream: BufReader<Stream>,
    /// Lines that are the same in all requests.
    fixed: String,
}

/// The head of an answer.
struct Head {
    status: u16,
    length: u64,
}

impl Connection {
    async fn to(authority: &str, security: Option<&Security>) -> anyhow::Result<Self> {
        let stream = net::connect(authority).await;
        let stream = stream.with_context(|| format!("connect to {authority}"))?;
        let mut fixed = format!("Host: {authority}\r\n");
        let stream = match security {
            None => Stream::from(stream),
            Some(Security { tls, token }) => {
                fixed += &format!("Authorization: Bearer {token}\r\n");
                tls.connect(authority, stream).await?.0
            }
        };
        Ok(Self {
            stream: BufReader::with_capacity(256 << 10, stream),
            fixed,
        })
    }

    async fn send(&mut self, method: &str, target: &str, length: u64) -> anyhow::Result<()> {
        let fixed = &self.fixed;
        let head = format!("{method} {target} HTTP/1.1\r\n{fixed}Content-Length: {length}\r\n\r\n");
        self.stream.write_all(head.as_bytes()).await?;
        self.stream.flush().await?;
        Ok(())
    }

    async fn head(&mut self) -> anyhow::Result<Head> {
        let mut line = String::new();
        self.stream.read_line(&mut line).await?;
        let status = line.split(' ').nth(1).and_then(|code| code.parse().ok());
        let mut head = Head {
            status: status.with_context(|| format!("an answer that begins with {line:?}"))?,
            length: 0,
        };
        for _ in 0..HEAD_LINES_MAX {
            line.clear();
            self.stream.read_line(&mut line).await?;
            match line.trim_end().split_once(": ") {
                None => return Ok(head),
                Some((name, value)) if name.eq_ignore_ascii_case("content-length") => {
                    head.length = value.parse()?;
                }
                Some(_) => {}
            }
        }
        bail!("more than {HEAD_LINES_MAX} header lines");
    }

    /// A request without a body, and the body of its answer.
    async fn ask(&mut self, method: &str, target: &str, status: u16) -> anyhow::Result<Vec<u8>> {
        self.send(method, target, 0).await?;
        let head = self.head().await?;
        let mut body = vec![0; usize::try_from(head.length)?];
        self.stream.read_exact(&mut body).await?;
        let text = || String::from_utf8_lossy(&body).into_owned();
        ensure!(
            head.status == status,
            "{target}: {} {}",
            head.status,
            text()
        );
        Ok(body)
    }

    /// The second step of a transfer: the authority and the target of its location.
    async fn location(
        &mut self,
        method: &str,
        path: &str,
        op: &str,
    ) -> anyhow::Result<(String, String)> {
        let target = format!("/webhdfs/v1{path}?op={op}&user.name=root&noredirect=true");
        let body = self.ask(method, &target, 200).await?;
        let json: serde_json::Value = serde_json::from_slice(&body)?;
        let location = json["Location"].as_str().context("no location")?;
        let (_, rest) = location.split_once("://").context("no scheme")?;
        let (authority, target) = rest.split_once('/').context("no path")?;
        Ok((authority.to_owned(), format!("/{target}")))
    }
}

/// Where a transfer's bytes go or come from, on a connection of its own.
struct Transfer {
    connection: Connection,
    target: String,
}

impl Transfer {
    async fn upload(mut self, piece: &Bytes, bytes: u64) -> anyhow::Result<()> {
        let Self { connection, target } = &mut self;
        connection.send("PUT", target, bytes).await?;
        let mut left = bytes;
        while left > 0 {
            let now = usize::try_from(left)?.min(piece.len());
            connection.stream.write_all(&piece[..now]).await?;
            left -= now as u64;
        }
        connection.stream.flush().await?;
        let head = connection.head().await?;
        ensure!(head.status == 201, "upload to {target}: {}", head.status);
        Ok(())
    }

    async fn download(mut self, bytes: u64) -> anyhow::Result<()> {
        let Self { connection, target } = &mut self;
        connection.send("GET", target, 0).await?;
        let head = connection.head().await?;
        ensure!(
            head.status == 200 && head.length == bytes,
            "download of {target}: {}",
            head.status
        );
        let mut buffer = vec![0; 1 << 20];
        let mut left = bytes;
        while left > 0 {
            let now = usize::try_from(left)?.min(buffer.len());
            let count = connection.stream.read(&mut buffer[..now]).await?;
            ensure!(count > 0, "download of {target}: ended early");
            left -= count as u64;
        }
        Ok(())
    }
}

impl Load<'_> {
    fn scaled(&self, all: u64) -> u64 {
        (all * self.percent / 100).max(1)
    }

    fn gateway(&self, index: usize) -> &str {
        &self.gateways[index % self.gateways.len()]
    }

    async fn connection(&self, authority: &str) -> anyhow::Result<Connection> {
        Connection::to(authority, self.security).await
    }

    /// What a figure is called.
    fn name(&self, work: &str) -> String {
        match self.security {
            None => work.to_owned(),
            Some(_) => format!("{work}, TLS and token"),
        }
    }

    /// To where a gateway sends its clients.
    async fn redirected(
        &self,
        index: usize,
        way: (&str, &str),
        path: &str,
    ) -> anyhow::Result<Transfer> {
        let (method, op) = way;
        let mut first = self.connection(self.gateway(index)).await?;
        let (authority, target) = first.location(method, path, op).await?;
        let connection = self.connection(&authority).await?;
        Ok(Transfer { connection, target })
    }

    /// One upload and one cold download, three rounds each: medians.
    pub(crate) async fn stream(&self, report: &mut Report) -> anyhow::Result<()> {
        let bytes = self.scaled(2 << 30);
        let piece = pseudo_random(1 << 20);
        let mut taken: [Vec<(f64, f64)>; 2] = Default::default();
        for round in 0..3 {
            let path = format!("/bench/http-stream-{round}");
            for (which, taken) in taken.iter_mut().enumerate() {
                if which == 1 {
                    drop_caches();
                }
                let (before, begin) = (self.cpu.seconds(), Instant::now());
                if which == 0 {
                    let way = ("PUT", "CREATE&overwrite=true");
                    let upload = self.redirected(round, way, &path).await?;
                    upload.upload(&piece, bytes).await?;
                } else {
                    let download = self.redirected(round, ("GET", "OPEN"), &path).await?;
                    download.download(bytes).await?;
                }
                let rate = bytes as f64 / MIB / begin.elapsed().as_secs_f64();
                let cpu = (self.cpu.seconds() - before) / (bytes as f64 / GIB);
                taken.push((rate, cpu));
            }
        }
        for (work, mut taken) in ["HTTP upload 2 GiB", "HTTP download 2 GiB, cold"]
            .into_iter()
            .zip(taken)
        {
            taken.sort_by(|one, other| one.0.total_cmp(&other.0));
            let (rate, cpu) = taken[taken.len() / 2];
            report.add(&self.name(work), rate, "MiB/s", Some(cpu), None);
        }
        Ok(())
    }

    /// Small files and their status, on 64 connections that are kept.
    pub(crate) async fn requests(
        &self,
        fs: &FileSystem,
        report: &mut Report,
    ) -> anyhow::Result<()> {
        let content = pseudo_random(FILE_BYTES);
        fs.mkdir_all("/bench/http", 0o755).await?;
        let options = WriteOptions {
            if_exists: IfExists::Replace,
            ..WriteOptions::default()
        };
        for number in 0..FILES {
            let path = format!("/bench/http/{number}");
            fs.write_file(path.as_str(), content.clone(), &options)
                .await?;
        }
        let mut first = self.connection(self.gateway(0)).await?;
        let mut datanodes = Vec::new();
        for _ in 0..12 {
            let (authority, _) = first.location("PUT", "/bench/http/new", "CREATE").await?;
            if !datanodes.contains(&authority) {
                datanodes.push(authority);
            }
        }
        let read = |number: u64| {
            format!("/webhdfs/v1/bench/http/{number}?op=OPEN&user.name=root&{SECOND_STEP}")
        };
        self.rate(
            "HTTP GET of 4 KiB, 64 connections",
            &datanodes,
            200_000,
            read,
            report,
        )
        .await?;
        let status = |number: u64| {
            format!("/webhdfs/v1/bench/http/{number}?op=GETFILESTATUS&user.name=root")
        };
        self.rate(
            "HTTP GETFILESTATUS, 64 connections",
            self.gateways,
            500_000,
            status,
            report,
        )
        .await
    }

    async fn rate(
        &self,
        work: &str,
        servers: &[String],
        count: u64,
        target: impl Fn(u64) -> String,
        report: &mut Report,
    ) -> anyhow::Result<()> {
        let count = self.scaled(count);
        let mut connections = Vec::new();
        for index in 0..CONNECTIONS {
            connections.push(self.connection(&servers[index % servers.len()]).await?);
        }
        let next = AtomicU64::new(0);
        let (before, begin) = (self.cpu.seconds(), Instant::now());
        let (next, target) = (&next, &target);
        try_join_all(connections.iter_mut().map(|connection| async move {
            loop {
                let index = next.fetch_add(1, Ordering::Relaxed);
                if index >= count {
                    return anyhow::Ok(());
                }
                connection.ask("GET", &target(index % FILES), 200).await?;
            }
        }))
        .await?;
        let rate = count as f64 / begin.elapsed().as_secs_f64();
        let cpu = (self.cpu.seconds() - before) * 1e6 / count as f64;
        report.add(&self.name(work), rate, "ops/s", Some(cpu), None);
        Ok(())
    }

    /// 16 uploads at once through one gateway, and then 16 downloads of the same files. They have one replica each: the gateway sends the
    /// same bytes for three, and few disks have room for those.
    pub(crate) async fn memory(&self, pid: u32, report: &mut Report) -> anyhow::Result<()> {
        let bytes = self.scaled(1 << 30);
        let piece = pseudo_random(1 << 20);
        let piece = &piece;
        let idle = resident(pid);
        let transfer = async |index: usize, op: &str| {
            let connection = self.connection(self.gateway(0)).await?;
            let path = format!("/webhdfs/v1/bench/http-memory-{index}");
            let target = format!("{path}?op={op}&user.name=root&{SECOND_STEP}");
            anyhow::Ok(Transfer { connection, target })
        };
        let transfer = &transfer;
        let uploads = (0..TRANSFERS).map(|index| async move {
            let upload = transfer(index, "CREATE&replication=1").await?;
            upload.upload(piece, bytes).await
        });
        let most = most_resident(pid, try_join_all(uploads)).await?;
        let name = self.name("HTTP 16 uploads of 1 GiB at once: memory above idle");
        report.add(&name, most - idle, "MiB", None, None);
        let downloads = (0..TRANSFERS)
            .map(|index| async move { transfer(index, "OPEN").await?.download(bytes).await });
        let most = most_resident(pid, try_join_all(downloads)).await?;
        let name = self.name("HTTP 16 downloads of 1 GiB at once: memory above idle");
        report.add(&name, most - idle, "MiB", None, None);
        Ok(())
    }
}

/// The most that a process has resident while something is done.
async fn most_resident<T>(
    pid: u32,
    work: impl Future<Output = anyhow::Result<T>>,
) -> anyhow::Result<f64> {
    let done = AtomicBool::new(false);
    let watching = async {
        let mut most = resident(pid);
        while !done.load(Ordering::Relaxed) {
            most = most.max(resident(pid));
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        most
    };
    let working = async {
        let result = work.await;
        done.store(true, Ordering::Relaxed);
        result
    };
    let (result, most) = tokio::join!(working, watching);
    result.map(|_| most)
}

/// Resident memory of a process in MiB, that of files not counted; 0 if it is gone.
fn resident(pid: u32) -> f64 {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
    let line = status
        .lines()
        .find_map(|line| line.strip_prefix("RssAnon:"));
    let kib = line.and_then(|line| line.trim().trim_end_matches(" kB").parse::<f64>().ok());
    kib.unwrap_or(0.0) / 1024.0
}
