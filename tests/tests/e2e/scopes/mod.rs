//! Tokens with a scope, mounts of one directory, and quotas for each child. The cases are in Python.

macro_rules! cases {
    ($($name:ident)*) => {$(
        #[test]
        fn $name() {
            crate::exposure::run("scopes", stringify!($name));
        }
    )*};
}

cases! {
    no_interface_shows_or_changes_anything_outside
    derived_tokens_inherit_the_scope
    a_read_only_token_changes_nothing
    a_key_for_one_prefix_serves_real_clients
    users_of_one_bucket_upload_in_parts_side_by_side
    a_mount_of_one_directory_survives_a_takeover_a_replay_and_a_rename
    each_child_has_a_quota_and_a_gauge
    the_recipes_of_the_guide_work
    an_open_cluster_refuses_a_scope
}
