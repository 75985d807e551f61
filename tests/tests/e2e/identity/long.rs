//! Logins that wait for credentials to expire, run MapReduce jobs, or need a real Keycloak.

use crate::tools::Tools;

#[test]
fn the_settings_of_the_guide_work_with_keycloak() {
    if Tools::with(&["keycloak"]).is_some() {
        super::run("keycloak");
    }
}

#[test]
fn mounts_renew_their_logins_and_outlast_outages() {
    super::run("renewal");
}

#[test]
fn hadoop_jobs_delegate_and_outlive_their_credentials() {
    super::run("hadoop_credentials");
}

#[test]
fn hadoop_jobs_split_their_input_with_and_without_yarn() {
    super::run("hadoop_renewer");
}
