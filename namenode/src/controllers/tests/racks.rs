//! Chunks stay spread over racks.

use cairn_protocol::messages::operation::ChunkGrant;

use super::{CommandKind, SealOpenChunk, SetPaused, Wish, World};

/// Sealed chunks on datanodes 1 and up, which are in these racks. Copies queue for their targets.
async fn filled(racks: &[&str]) -> (World, Vec<u64>) {
    let (mut world, mut chunks) = (World::new(0).await, Vec::new());
    world.limit_copies(1).await;
    for (number, rack) in racks.iter().enumerate() {
        world.add_datanode_at(rack, &format!("h{number}")).await;
    }
    for number in 0..16 {
        let ChunkGrant { chunk, epoch, .. } = world.write_file(&format!("/f{number}")).await;
        world
            .command(CommandKind::SealOpenChunk(SealOpenChunk { chunk, epoch }))
            .await;
        chunks.push(chunk);
    }
    (world, chunks)
}

#[tokio::test]
async fn a_decommission_replaces_each_replica_within_its_rack_at_the_first_attempt() {
    let (world, chunks) = filled(&["/a", "/a", "/b", "/b", "/c", "/c"]).await;
    assert!(chunks.iter().any(|it| world.holders(*it).contains(&1)));
    world.decommission(1).await;
    world.until_decommissioned(1).await;
    assert!(chunks.iter().all(|it| world.holders(*it).contains(&2)));
    let spread = &world.controllers.background_status().unwrap().jobs[2];
    assert_eq!(
        (spread.kind.as_str(), spread.completed_chunks),
        ("spread", 0)
    );
    world.stop().await;
}

#[tokio::test]
async fn chunks_are_misplaced_until_they_use_a_new_rack() {
    let (mut world, chunks) = filled(&["/a", "/a", "/b"]).await;
    let misplaced = |world: &World| {
        world
            .controllers
            .background_status()
            .unwrap()
            .chunks_misplaced
    };
    world
        .command(CommandKind::SetPaused(SetPaused { paused: true }))
        .await;
    world.add_datanode_at("/c", "new").await;
    world
        .until("all are misplaced", |world| misplaced(world) == 16)
        .await;
    let problems = world.problems(
        Wish::default(),
        world.controllers.fsck_evidence().unwrap().alive,
    );
    assert_eq!(
        problems.iter().filter(|it| it.kind == "misplaced").count(),
        16
    );
    world
        .command(CommandKind::SetPaused(SetPaused { paused: false }))
        .await;
    world
        .until("all have moved", |world| {
            misplaced(world) == 0 && chunks.iter().all(|it| world.is_well(*it))
        })
        .await;
    for chunk in chunks {
        assert!([3, 4].iter().all(|id| world.holders(chunk).contains(id)));
    }
    world.stop().await;
}
