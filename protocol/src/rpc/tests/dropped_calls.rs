//! Calls that their callers drop close a dead connection, but not a slow, idle or waiting one.

use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use tokio::time::{pause, sleep, timeout};

use super::{LONG, NEVER, SLOW, connect, server};
use crate::rpc::{Connection, ConnectionOptions};

/// How long Raft waits for the reply to a heartbeat.
const HEARTBEAT: Duration = Duration::from_millis(100);

/// More heartbeats than fit into the default `silence_max`.
const HEARTBEATS: u32 = 100;

async fn call_and_drop(connection: &Connection, method: u16, wait: Duration) {
    let call = connection.call(method, &(), Bytes::new(), LONG);
    let _ = timeout(wait, call).await;
}

#[tokio::test]
async fn dropped_heartbeats_close_a_silent_connection() {
    let server = server().await;
    let connection = connect(&server).await;
    pause();
    for _ in 0..HEARTBEATS {
        call_and_drop(&connection, NEVER, HEARTBEAT).await;
    }
    assert!(connection.is_closed());
}

#[tokio::test]
async fn late_replies_keep_a_slow_connection_open() {
    let server = server().await;
    let connection = connect(&server).await;
    pause();
    for _ in 0..HEARTBEATS {
        call_and_drop(&connection, SLOW, HEARTBEAT).await;
    }
    assert!(!connection.is_closed());
}

#[tokio::test]
async fn idle_time_and_dropped_long_polls_do_not_close_a_connection() {
    let server = server().await;
    let connection = connect(&server).await;
    pause();
    let long = 2 * ConnectionOptions::default().silence_max;
    sleep(long).await;
    call_and_drop(&connection, NEVER, HEARTBEAT).await;
    join_all((0..10).map(|_| call_and_drop(&connection, NEVER, long))).await;
    assert!(!connection.is_closed());
}
