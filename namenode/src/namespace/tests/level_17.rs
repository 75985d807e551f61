//! The commands that secure a cluster, and the logs of level 16 under the new rules.

use cairn_protocol::ids::SessionId;
use cairn_protocol::join_token::machine_id;
use cairn_protocol::level;
use cairn_protocol::messages::security::ClusterAuthority;

use super::world::World;
use super::{level_14, level_16};
use crate::namespace::command::{ClaimSession, CommandKind};
use crate::namespace::{invariants, session_owner};
use crate::store::SESSIONS;
use crate::store::security::{self, MACHINES, MachineRecord, SecurityRecord};

fn upgraded() -> World {
    let mut world = World::new();
    level_14::raise(&mut world, level::V0_6);
    world
}

#[test]
fn the_latest_records_of_the_ca_and_of_a_machine_are_kept() {
    let mut world = upgraded();
    for (lineage, is_removed) in [(1, false), (1, true), (2, false)] {
        let record = SecurityRecord {
            authority: ClusterAuthority {
                lineage,
                ..ClusterAuthority::default()
            },
            ..SecurityRecord::default()
        };
        let machine = MachineRecord {
            public_key: vec![7; 44],
            lineage,
            is_removed,
            ..MachineRecord::default()
        };
        world.command(CommandKind::SetSecurity(Box::new(record.clone())));
        world.command(CommandKind::SetMachine(machine.clone()));

        let snapshot = world.store.snapshot();
        assert_eq!(security::get(&snapshot).unwrap(), Some(record));
        let id = machine_id(&machine.public_key);
        assert_eq!(MACHINES.get(&snapshot, id).unwrap(), Some(machine));
        assert_eq!(invariants::check_all(&snapshot).unwrap(), []);
    }
}

#[test]
fn only_the_first_claim_of_a_session_counts() {
    let mut world = upgraded();
    let session = world.session;
    for uid in [1000, 0] {
        world.command(CommandKind::ClaimSession(ClaimSession { session, uid }));
    }
    let record = SESSIONS.get(&world.store.snapshot(), SessionId(session));
    assert_eq!(record.unwrap().unwrap().owner, session_owner::claimed(1000));
}

#[test]
fn the_commands_of_level_16_keep_the_invariants() {
    level_16::replay_at_the_next_level(level::V0_5);
}
