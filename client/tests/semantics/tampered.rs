//! A cluster that answers nonsense: whoever asks gets an error or what it says, and nobody panics.

use std::sync::Once;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use cairn_client::{FileSystem, WriteOptions};
use futures::future::join_all;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::fake::{FakeCluster, pattern};

const ROUNDS: u64 = 40;
/// Clients at once, each of which begins anew.
const CLIENTS: u64 = 8;

/// Panics in code that is none of these tests, whichever task they end.
static PANICS: AtomicUsize = AtomicUsize::new(0);

fn count_panics() {
    static HOOK: Once = Once::new();
    HOOK.call_once(|| {
        let before = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| {
            let file = panic.location().map_or("", |location| location.file());
            // The fakes believe what they are told, and a client that was told nonsense may say some.
            if file.contains("semantics/fake") {
                return;
            }
            if !file.contains("tests/") {
                PANICS.fetch_add(1, Ordering::SeqCst);
            }
            before(panic);
        }));
    });
}

/// All that a client does, as far as it comes.
async fn work(fs: FileSystem, seed: u64) {
    let mut rng = StdRng::seed_from_u64(seed);
    let options = WriteOptions::default();
    for step in 0..12 {
        let path = format!("/{seed}-{step}");
        match rng.random_range(0..8) {
            0 => drop(fs.stat("/file").await),
            1 => drop(fs.read_file("/file").await),
            2 => drop(
                fs.write_file(path.as_str(), pattern(5000, 1), &options)
                    .await,
            ),
            3 => drop(fs.mkdir(path.as_str(), 0o755).await),
            4 => drop(fs.extents("/file", 0, u64::MAX / 2).await),
            5 => {
                if let Ok(reader) = fs.open("/file").await {
                    drop(reader.read_at(4_000_000, 300_000).await);
                    let mut pieces = reader.stream(1 << 20);
                    while let Ok(Some(_)) = pieces.next().await {}
                }
            }
            6 => {
                if let Ok(mut writer) = fs.create_writer(path.as_str(), options.clone()) {
                    drop(writer.write_bytes(pattern(3 << 20, 2)).await);
                    drop(writer.close().await);
                }
            }
            _ => {
                let Ok(found) = fs.stat("/file").await else {
                    continue;
                };
                if let Ok(file) = fs.open_file(found.inode.into()).await {
                    drop(file.read(100, 10_000).await);
                    drop(file.seek_data(0).await);
                    drop(file.seek_hole(0).await);
                }
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn answers_that_make_no_sense_are_errors_and_end_no_task() {
    let given = std::env::var("DFS_SEED").ok();
    let seed: u64 = given.map_or(1, |seed| seed.parse().expect("a number"));
    println!("DFS_SEED={seed}");
    count_panics();
    let cluster = FakeCluster::start(1, 3).await;
    let content = pattern(6 << 20, 1);
    let fs = cluster.connect().await;
    fs.write_file("/file", content.clone(), &WriteOptions::default())
        .await
        .expect("nothing fails yet");
    for round in 0..ROUNDS {
        let seed = seed % (1 << 32) + round * CLIENTS;
        let mut config = cluster.config();
        config.timeouts.patience = Duration::from_millis(300);
        config.timeouts.pipeline = Duration::from_millis(100);
        let clients = join_all((0..CLIENTS).map(|_| FileSystem::connect(config.clone()))).await;
        *cluster.shared.tampering.lock().unwrap() = Some(StdRng::seed_from_u64(seed));
        let clients = clients.into_iter().map(|fs| fs.expect("it answers"));
        let work = clients.zip(seed..).map(|(fs, seed)| work(fs, seed));
        let done = tokio::time::timeout(Duration::from_secs(120), join_all(work)).await;
        *cluster.shared.tampering.lock().unwrap() = None;
        done.expect("everything ends when its patience does");
    }
    assert_eq!(PANICS.load(Ordering::SeqCst), 0);
    assert!(fs.read_file("/file").await.unwrap() == content);
}
