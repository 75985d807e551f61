//! Paths are found in directories of any size.

use cairn_protocol::ids::InodeId;
use cairn_protocol::level;
use cairn_protocol::messages::common::Location;
use cairn_protocol::messages::operation::{OperationKind, RenameMode, Transaction};
use cairn_protocol::messages::query::{QueryKind, QueryResult};
use cairn_protocol::messages::quota::{LimitChange, ListQuotas, SetQuota};

use super::trash::enable;
use super::world::{World, create, user};
use crate::namespace::{NameSearch, Whereabouts};

#[test]
fn a_complete_search_and_the_list_of_quotas_find_names_behind_100_000_others() {
    let (mut world, root) = (World::new(), user(0));
    enable(&mut world, level::SUPPORTED);
    world.mkdir(&root, "/large").unwrap();
    for batch in 0..101 {
        let create = |it| OperationKind::Create(create(&format!("/large/{batch}-{it}"))).into();
        let transaction = OperationKind::Transaction(Transaction {
            preconditions: Vec::new(),
            operations: (0..1000).map(create).collect(),
        });
        world.apply(&root, transaction).unwrap();
    }
    let paths = ["/large/x", "/large/z", "/large/y"];
    let files = paths.map(|it| InodeId(world.create(&root, it).unwrap().attributes.inode));
    world.mkdir(&root, "/limited").unwrap();
    let quota = OperationKind::SetQuota(SetQuota {
        location: Location::path("/limited"),
        names: Some(LimitChange { limit: Some(9) }),
        space: None,
        ..SetQuota::default()
    });
    world.apply(&root, quota).unwrap();
    let moved = world.rename(&root, "/limited", "/large/zz", RenameMode::Replace);
    moved.unwrap();

    let read = world.store.snapshot();
    // The second search resumes the first, and passes the name that the third wants.
    let mut search = NameSearch::complete();
    for (file, path) in files.into_iter().zip(paths) {
        let found = search.locate(&read, file).unwrap();
        assert_eq!(found, Whereabouts::Path(path.into()));
    }
    let listed = world.query(&root, &QueryKind::ListQuotas(ListQuotas::default()));
    let Ok(QueryResult::QuotaListing(listing)) = listed else {
        panic!("{listed:?}");
    };
    assert_eq!(listing.directories[0].path, b"/large/zz");
}
