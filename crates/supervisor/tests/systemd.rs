//! Checks the unit files in `deploy/systemd`: the settings that keep a healthy node running and restart a failed one.

fn values<'a>(unit: &'a str, name: &str) -> Vec<&'a str> {
    unit.lines().filter_map(|line| line.strip_prefix(name)?.strip_prefix('=')).collect()
}

#[test]
fn oom_kill_does_not_stop_the_unit() {
    let unit = include_str!("../../../deploy/systemd/shoal.service");
    assert_eq!(values(unit, "OOMPolicy"), ["continue"]);
}

/// Goal: after the cluster is formed, the list of its machines and the token may be deleted, and every later start
/// works.
#[test]
fn formed_node_restarts_without_formation_files() {
    let unit = include_str!("../../../deploy/systemd/form.conf");
    let lists = values(unit, "EnvironmentFile");
    assert!(!lists.is_empty() && lists.iter().all(|file| file.starts_with('-')), "without the dash a missing file is an error: {lists:?}");
    assert_eq!(values(unit, "LoadCredential"), ["formation.token"], "with a path a missing file is an error");
    assert_eq!(values(unit, "Environment"), ["SHOAL_JOIN_TOKEN_FILE=%d/formation.token"]);
}

/// Goal: drop-ins combine. Of several command lines only the last would count, and a flag overrides its variable.
#[test]
fn settings_are_variables() {
    for drop_in in [include_str!("../../../deploy/systemd/form.conf"), include_str!("../../../deploy/systemd/tls.conf")] {
        assert_eq!(values(drop_in, "ExecStart"), [""; 0]);
    }
    let unit = include_str!("../../../deploy/systemd/shoal.service");
    assert_eq!(values(unit, "ExecStart"), ["/usr/local/bin/shoal ${SHOAL_ROLE} --data-dir /var/lib/shoal"]);
}
