//! Pages of fsck, and the check of given files.

use anyhow::ensure;
use cairn_client::{Caller, ErrorCode, InodeId, WriteOptions};
use cairn_tests::harness::{ClusterOptions, MiniCluster, content};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_files_of_a_chunk_are_named_across_pages_and_checked_alone() {
    let mut cluster = MiniCluster::start(ClusterOptions::detecting_losses())
        .await
        .unwrap();
    let fs = cluster.client().await.unwrap();
    let paths = ["/a", "/b", "/c"];
    for path in paths {
        fs.write_file(path, content(1, 5000), &WriteOptions::default())
            .await
            .unwrap();
    }
    let file = InodeId(fs.stat("/b").await.unwrap().inode);
    cluster.kill_datanode(0).await;
    let is_reported = async || {
        let (mut cursor, mut named) = (Vec::new(), Vec::new());
        loop {
            let page = fs.fsck_page_by_file(cursor, 1).await?;
            ensure!(page.problems.len() <= 1);
            named.extend(page.problems.into_iter().map(|it| it.path));
            cursor = page.cursor;
            if cursor.is_empty() {
                break;
            }
        }
        named.sort();
        ensure!(named == paths.map(str::as_bytes), "{named:?}");
        let found = fs
            .fsck_files(&[InodeId::ROOT, InodeId(1 << 40), file])
            .await?;
        ensure!(found.len() == 1 && found[0].inode == file.0, "{found:?}");
        ensure!(found[0].problem.kind == "under-replicated", "{found:?}");
        Ok(())
    };
    cluster
        .until("each file is reported once", is_reported)
        .await
        .unwrap();
    let user = Caller {
        uid: 7,
        ..Caller::default()
    };
    let refused = fs.on_behalf_of(user).fsck_files(&[file]).await;
    assert_eq!(refused.unwrap_err().code(), ErrorCode::NotPermitted);
}
