//! Evaluates the measurements: thresholds, and remedies for what exceeds them. Pure.

use std::{io, path::PathBuf, sync::Arc, time::Duration};

use api::{
    mesh::WorkerStatus,
    v1::{NodeAvailability, NodeFaultView, NodeState, NodeView},
};
use bootstrap::founding::latency_check::{DiskLatency, format_millis};
use cli::{
    failure::io_error_text,
    output::{age, views::bytes},
};
use runtime::SystemRequirements;
use serde::Serialize;
use supervisor::LandlockSupport;

/// A node does not start with less free space.
const FREE_BYTES_MIN: u64 = supervisor::FREE_BYTES_MIN;

/// Artifacts, compiled code and two snapshots would fill less within a day of deploying.
const FREE_BYTES_RECOMMENDED: u64 = 2 << 30;

/// Less skew only shifts times in lists and token expiry. Servers report their time in whole seconds.
const CLOCK_SKEW_WARNING: Duration = Duration::from_secs(3);

/// Certificates are back-dated by two hours, and the clock of the other machine may be wrong in the other direction.
const CLOCK_SKEW_BROKEN: Duration = Duration::from_secs(3_600);

/// The Raft timeouts, as `shoal server --profile` sets them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, clap::ValueEnum)]
pub enum Profile {
    /// One network, local disks.
    #[default]
    Lan,
    /// Several data centers of a region, or network disks.
    Cloud,
    /// Several regions.
    Wan,
}

impl From<Profile> for supervisor::Profile {
    fn from(profile: Profile) -> Self {
        match profile {
            Profile::Lan => Self::Lan,
            Profile::Cloud => Self::Cloud,
            Profile::Wan => Self::Wan,
        }
    }
}

/// All measurements; an error text where one failed.
#[derive(Debug, Clone)]
pub struct Measurements {
    /// None when this machine has no data directory.
    pub disk: Option<Disk>,
    pub layout: Option<Layout>,
    pub system: SystemProbe,
    /// API servers.
    pub servers: Vec<ServerProbe>,
    /// Connect time to the peer port of each member.
    pub members: Vec<(String, Result<Duration, String>)>,
    /// A server answered and reported no reachable leader.
    pub leaderless: bool,
    pub nodes: Vec<NodeView>,
    /// On a node without a control plane.
    pub worker: Option<Result<WorkerStatus, String>>,
}

#[derive(Debug, Clone)]
pub struct Disk {
    pub directory: PathBuf,
    /// Small writes, each with an fsync.
    pub writes: Result<DiskLatency, Arc<io::Error>>,
    /// Free bytes.
    pub free: Result<u64, String>,
}

/// The mount and the owners of a data directory.
#[derive(Debug, Clone, Copy)]
pub struct Layout {
    pub is_noexec: bool,
    /// The user ids of the control plane and the worker; none before the first start.
    pub users: Option<(u32, u32)>,
}

/// Limits of the operating system.
#[derive(Debug, Clone, Copy)]
pub struct SystemProbe {
    /// The hard limit.
    pub files: u64,
    pub maps: u64,
    /// What a full-size worker needs.
    pub required: SystemRequirements,
    pub file_rules: LandlockSupport,
}

#[derive(Debug, Clone)]
pub struct ServerProbe {
    pub address: String,
    pub answer: Result<ServerResponse, String>,
}

#[derive(Debug, Clone)]
pub struct ServerResponse {
    /// Includes the connection and the handshake.
    pub took: Duration,
    /// Milliseconds that its clock is ahead of this machine's.
    pub ahead_ms: Option<i64>,
    pub version: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum Status {
    Ok,
    /// It works, but with a limitation.
    Warning,
    /// It does not work, or will fail soon.
    Broken,
}

/// One line of the report.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct CheckResult {
    pub status: Status,
    pub check: String,
    pub found: String,
    /// Empty when nothing has to be done.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub remedy: String,
}

impl CheckResult {
    fn new(status: Status, check: impl Into<String>, found: impl Into<String>, remedy: impl Into<String>) -> Self {
        let remedy = if status == Status::Ok { String::new() } else { remedy.into() };
        Self { status, check: check.into(), found: found.into(), remedy }
    }
}

pub fn evaluate(measured: &Measurements, profile: Profile, own_version: &str) -> Vec<CheckResult> {
    let profile = supervisor::Profile::from(profile);
    let mut lines = Vec::new();
    if let Some(disk) = &measured.disk {
        lines.push(check_disk_writes(disk, profile));
        lines.push(check_free_space(disk));
    }
    lines.extend(measured.layout.iter().flat_map(check_layout));
    lines.extend(check_system(&measured.system));
    for server in &measured.servers {
        lines.extend(check_server(server, own_version));
    }
    if measured.leaderless {
        let remedy = "start the unreachable members; if most are permanently lost:   shoal recover";
        lines.push(CheckResult::new(Status::Broken, "leader", "there is no leader: nothing can be changed, but traffic continues", remedy));
    }
    lines.extend(measured.worker.iter().flat_map(check_worker));
    lines.extend(measured.nodes.iter().filter_map(check_node));
    let fsync = measured.disk.as_ref().and_then(|disk| disk.writes.as_ref().ok()).map_or(Duration::ZERO, |writes| writes.p99);
    // A slow disk has its own line, and a better network does not fix it.
    let fsync = if fsync > profile.budget() { Duration::ZERO } else { fsync };
    lines.extend(measured.members.iter().map(|(name, time)| check_member(name, time, fsync, profile)));
    lines
}

fn check_disk_writes(disk: &Disk, profile: supervisor::Profile) -> CheckResult {
    let place = disk.directory.display();
    match &disk.writes {
        Err(error) => {
            let why = io_error_text(error);
            let help =
                if error.kind() == io::ErrorKind::StorageFull { "free some space there" } else { "run as the user the server runs as" };
            CheckResult::new(Status::Broken, "disk writes", format!("cannot write in {place}: {why}"), help)
        }
        Ok(DiskLatency { count, p50, p99 }) => {
            let budget = profile.budget();
            let status = match *p99 {
                p99 if p99 > budget * 10 => Status::Broken,
                p99 if p99 > budget => Status::Warning,
                _ => Status::Ok,
            };
            let found = format!("fsync p50 {}, p99 {} over {count} writes in {place}", format_millis(*p50), format_millis(*p99));
            CheckResult::new(
                status,
                "disk writes",
                found,
                profile_remedy(profile, "use a separate disk for the data directory, preferably an SSD"),
            )
        }
    }
}

/// The remedy when the timeouts of `profile` are too short.
fn profile_remedy(profile: supervisor::Profile, else_do: &str) -> String {
    let budget = format_millis(profile.budget());
    let larger = profile.next_slower().map(|larger| format!(", or start servers with --profile {}", larger.name())).unwrap_or_default();
    format!("the profile {} allows {budget}: {else_do}{larger}", profile.name())
}

fn check_free_space(disk: &Disk) -> CheckResult {
    let remedy = "free space, or use another disk with --data-dir; --artifact-bytes and --code-bytes limit what is stored";
    match &disk.free {
        Err(why) => CheckResult::new(Status::Warning, "disk space", format!("unknown: {why}"), "check with df"),
        Ok(free) => {
            let status = match *free {
                free if free < FREE_BYTES_MIN => Status::Broken,
                free if free < FREE_BYTES_RECOMMENDED => Status::Warning,
                _ => Status::Ok,
            };
            CheckResult::new(status, "disk space", format!("{} free at {}", bytes(*free), disk.directory.display()), remedy)
        }
    }
}

fn check_layout(layout: &Layout) -> Vec<CheckResult> {
    let code = if layout.is_noexec {
        let found = "the data directory is mounted with noexec: components run, but their code is copied into memory";
        CheckResult::new(Status::Warning, "code", found, "to save that memory, mount it without noexec")
    } else {
        CheckResult::new(Status::Ok, "code", "compiled code is mapped from the data directory", "")
    };
    let users = layout.users.map(|(control_plane, worker)| {
        if control_plane == worker {
            let found = format!("the worker has the user id of the control plane, {worker}: a sandbox escape gives access to the cluster");
            CheckResult::new(Status::Warning, "worker user", found, "start the node with the shipped systemd unit or image, or as root")
        } else {
            CheckResult::new(Status::Ok, "worker user", format!("{worker}; the keys of the cluster belong to {control_plane}"), "")
        }
    });
    std::iter::once(code).chain(users).collect()
}

fn check_system(system: &SystemProbe) -> Vec<CheckResult> {
    let limit = |check: &str, allowed: u64, required: u64, remedy: &str| {
        let status = if allowed < required { Status::Warning } else { Status::Ok };
        let allowed = if allowed == u64::MAX { "any number".to_owned() } else { allowed.to_string() };
        CheckResult::new(status, check, format!("{allowed} allowed; a worker of full size needs {required}"), remedy)
    };
    let rules = match system.file_rules {
        LandlockSupport::Full => CheckResult::new(Status::Ok, "landlock", "the kernel restricts workers to their own files", ""),
        LandlockSupport::Partial => {
            let found = "this kernel supports only a part of the rules that restrict workers to their own files";
            CheckResult::new(Status::Warning, "landlock", found, "use Linux 6.12 or newer")
        }
        LandlockSupport::Missing => {
            let found = "the kernel has no Landlock: workers' files are protected by user id alone";
            CheckResult::new(Status::Warning, "landlock", found, "use Linux 5.13 or newer with landlock in the lsm= kernel parameter")
        }
    };
    vec![
        limit(
            "open files",
            system.files,
            system.required.files,
            "LimitNOFILE=1048576 in the systemd unit, or   ulimit -Hn 1048576   as root",
        ),
        limit("memory maps", system.maps, system.required.maps, "sysctl -w vm.max_map_count=1048576"),
        rules,
    ]
}

fn check_server(server: &ServerProbe, own_version: &str) -> Vec<CheckResult> {
    let check = format!("server {}", server.address);
    let answer = match &server.answer {
        Err(why) => return vec![CheckResult::new(Status::Broken, check, why.clone(), "start it, or check its address and firewalls")],
        Ok(answer) => answer,
    };
    let same = answer.version == own_version;
    let status = if same { Status::Ok } else { Status::Warning };
    let version = if same { String::new() } else { format!("; it has version {}, this program {own_version}", answer.version) };
    let remedy = "use the same version on both sides";
    let mut lines = vec![CheckResult::new(status, check.clone(), format!("answers in {}{version}", format_millis(answer.took)), remedy)];
    if let Some(ahead) = answer.ahead_ms {
        lines.push(check_clock(format!("clock of {}", server.address), ahead));
    }
    lines
}

fn check_clock(check: String, ahead_ms: i64) -> CheckResult {
    let apart = Duration::from_millis(ahead_ms.unsigned_abs());
    let status = match apart {
        apart if apart >= CLOCK_SKEW_BROKEN => Status::Broken,
        apart if apart >= CLOCK_SKEW_WARNING => Status::Warning,
        _ => Status::Ok,
    };
    let found = match status {
        Status::Ok => "the same as here".to_owned(),
        _ => format!("{} {} this machine's", age::span(apart), if ahead_ms > 0 { "ahead of" } else { "behind" }),
    };
    CheckResult::new(status, check, found, "correct the wrong clock, preferably by NTP (timedatectl set-ntp true)")
}

fn check_member(name: &str, time: &Result<Duration, String>, fsync: Duration, profile: supervisor::Profile) -> CheckResult {
    let check = format!("member {name}");
    match time {
        // This machine may reach only the API, as a laptop does.
        Err(why) => CheckResult::new(
            Status::Warning,
            check,
            format!("its peer port cannot be reached from here: {why}"),
            "start that server, or open the port; expected on machines that reach only the API, such as laptops",
        ),
        Ok(time) => {
            let status = if *time + fsync > profile.budget() { Status::Warning } else { Status::Ok };
            CheckResult::new(
                status,
                check,
                format!("a round trip takes {}", format_millis(*time)),
                profile_remedy(profile, "check the network between them"),
            )
        }
    }
}

/// `None` for a node that is well, or drained and switched off.
fn check_node(node: &NodeView) -> Option<CheckResult> {
    let check = format!("node {}", node.name);
    if node.state == NodeState::Silent && node.fault.is_none() && node.availability != NodeAvailability::Drained {
        return Some(CheckResult::new(Status::Warning, check, "its worker does not report", "on that machine:   shoal doctor"));
    }
    node.fault.as_ref().map(|fault| check_fault(&check, fault))
}

fn check_fault(check: &str, fault: &NodeFaultView) -> CheckResult {
    CheckResult::new(Status::Broken, check, &fault.message, &fault.help)
}

fn check_worker(worker: &Result<WorkerStatus, String>) -> Vec<CheckResult> {
    let line = |status, found: &str, remedy: &str| vec![CheckResult::new(status, "worker", found, remedy)];
    match worker {
        Err(error) => line(Status::Broken, error, "start the node, and run this command as root or as its user"),
        Ok(status) if !status.faults.is_empty() => status.faults.iter().map(|fault| check_fault("worker", fault)).collect(),
        Ok(status) if !status.connected => line(
            Status::Broken,
            "it cannot reach any server, and keeps serving its last assignment",
            "open the peer port of the servers to this node",
        ),
        Ok(status) => line(Status::Ok, &format!("it is connected to a server; instances: {}", status.instances.len()), ""),
    }
}

#[cfg(test)]
mod tests {
    use expect_test::expect;

    use super::*;

    fn healthy() -> Measurements {
        let writes = DiskLatency { count: 200, p50: Duration::from_micros(410), p99: Duration::from_micros(2_130) };
        let required = runtime::Settings { slots: 1_000, ..runtime::Settings::for_this_machine() }.system_requirements();
        let answer = ServerResponse { took: Duration::from_micros(1_900), ahead_ms: Some(-800), version: "0.1.0".to_owned() };
        Measurements {
            disk: Some(Disk { directory: "/data".into(), writes: Ok(writes), free: Ok(40 << 30) }),
            layout: Some(Layout { is_noexec: false, users: Some((997, 60_772)) }),
            system: SystemProbe { files: u64::MAX, maps: u64::MAX, required, file_rules: LandlockSupport::Full },
            servers: vec![ServerProbe { address: "https://10.0.0.1:7070".to_owned(), answer: Ok(answer) }],
            members: vec![("two".to_owned(), Ok(Duration::from_micros(320)))],
            leaderless: false,
            nodes: Vec::new(),
            worker: None,
        }
    }

    fn check_result(measured: &Measurements, profile: Profile, check: &str) -> (Status, String, String) {
        let lines = evaluate(measured, profile, "0.1.0");
        let found = lines.into_iter().find(|line| line.check == check).unwrap_or_else(|| panic!("no line about {check}"));
        (found.status, found.found, found.remedy)
    }

    #[test]
    fn healthy_machine_has_no_remedies() {
        let measured = healthy();
        let lines = evaluate(&measured, Profile::Lan, "0.1.0");
        assert!(lines.iter().all(|line| line.status == Status::Ok && line.remedy.is_empty()), "{lines:#?}");
        let shown: Vec<String> =
            lines.iter().filter(|line| !line.found.contains("full size")).map(|line| format!("{}: {}", line.check, line.found)).collect();
        expect![[r#"
            disk writes: fsync p50 0.41 ms, p99 2.13 ms over 200 writes in /data
            disk space: 40Gi free at /data
            code: compiled code is mapped from the data directory
            worker user: 60772; the keys of the cluster belong to 997
            landlock: the kernel restricts workers to their own files
            server https://10.0.0.1:7070: answers in 1.90 ms
            clock of https://10.0.0.1:7070: the same as here
            member two: a round trip takes 0.32 ms"#]]
        .assert_eq(&shown.join("\n"));
        let elsewhere = Measurements { disk: None, ..measured };
        assert!(evaluate(&elsewhere, Profile::Lan, "0.1.0").iter().all(|line| !line.check.starts_with("disk")));
    }

    #[test]
    fn fsync_budget_depends_on_profile() {
        let check = |p99: u64, profile: Profile, expected: Status| {
            let writes = DiskLatency { count: 50, p50: Duration::from_millis(1), p99: Duration::from_millis(p99) };
            let measured =
                Measurements { disk: Some(Disk { directory: "/data".into(), writes: Ok(writes), free: Ok(1 << 40) }), ..healthy() };
            assert_eq!(check_result(&measured, profile, "disk writes").0, expected, "{p99} ms, {profile:?}");
        };
        check(25, Profile::Lan, Status::Ok);
        check(26, Profile::Lan, Status::Warning);
        check(26, Profile::Cloud, Status::Ok);
        check(251, Profile::Lan, Status::Broken);
        check(251, Profile::Wan, Status::Warning);
        assert!(profile_remedy(supervisor::Profile::Lan, "x").contains("--profile cloud"));
        assert!(!profile_remedy(supervisor::Profile::Wan, "x").contains("--profile"));
    }

    #[test]
    fn reports_low_space_low_limits_and_missing_landlock() {
        let space = |free: u64| {
            let mut measured = healthy();
            measured.disk.as_mut().expect("a disk").free = Ok(free);
            check_result(&measured, Profile::Lan, "disk space").0
        };
        assert_eq!((space(1 << 20), space(1 << 30), space(1 << 40)), (Status::Broken, Status::Warning, Status::Ok));
        let mut measured = healthy();
        measured.system.maps = 8_192;
        let (status, found, remedy) = check_result(&measured, Profile::Lan, "memory maps");
        assert_eq!((status, remedy.as_str()), (Status::Warning, "sysctl -w vm.max_map_count=1048576"), "{found}");
        measured.system.file_rules = LandlockSupport::Missing;
        assert_eq!(check_result(&measured, Profile::Lan, "landlock").0, Status::Warning);
        measured.disk = Some(Disk {
            directory: "/data".into(),
            writes: Err(Arc::new(io::ErrorKind::PermissionDenied.into())),
            free: Err("?".to_owned()),
        });
        assert_eq!(check_result(&measured, Profile::Lan, "disk writes").0, Status::Broken);
    }

    #[test]
    fn reports_clock_skew_and_version_mismatch() {
        let check = |ahead: i64, status: Status, found: &str| {
            let line = check_clock("clock".to_owned(), ahead);
            assert_eq!((line.status, line.found.as_str()), (status, found), "{ahead}");
        };
        check(2_999, Status::Ok, "the same as here");
        check(4_000, Status::Warning, "4s ahead of this machine's");
        check(-3_600_000, Status::Broken, "1h behind this machine's");
        let mut measured = healthy();
        measured.servers[0].answer = Err("connection refused".to_owned());
        assert_eq!(check_result(&measured, Profile::Lan, "server https://10.0.0.1:7070").0, Status::Broken);
        let lines = evaluate(&healthy(), Profile::Lan, "0.2.0");
        assert!(
            lines.iter().any(|line| line.status == Status::Warning && line.found.contains("version 0.1.0, this program 0.2.0")),
            "{lines:#?}"
        );
    }

    #[test]
    fn reports_noexec_and_a_shared_user() {
        let measured = Measurements { layout: Some(Layout { is_noexec: true, users: Some((1_000, 1_000)) }), ..healthy() };
        assert_eq!(["code", "worker user"].map(|check| check_result(&measured, Profile::Lan, check).0), [Status::Warning; 2]);
    }

    #[test]
    fn missing_leader_is_broken() {
        assert_eq!(check_result(&Measurements { leaderless: true, ..healthy() }, Profile::Lan, "leader").0, Status::Broken);
        assert!(evaluate(&healthy(), Profile::Lan, "0.1.0").iter().all(|line| line.check != "leader"));
    }

    #[test]
    fn member_latency_is_checked_against_profile() {
        let with = |time: u64| Measurements { members: vec![("two".to_owned(), Ok(Duration::from_millis(time)))], ..healthy() };
        assert_eq!(check_result(&with(20), Profile::Lan, "member two").0, Status::Ok);
        assert_eq!(
            check_result(&with(24), Profile::Lan, "member two").0,
            Status::Warning,
            "together with the disk latency it exceeds the budget"
        );
        assert_eq!(check_result(&with(24), Profile::Cloud, "member two").0, Status::Ok);
        let mut slow = with(1);
        slow.disk.as_mut().expect("a disk").writes = Ok(DiskLatency { count: 50, p50: Duration::ZERO, p99: Duration::from_millis(31) });
        assert_eq!(check_result(&slow, Profile::Lan, "disk writes").0, Status::Warning);
        assert_eq!(check_result(&slow, Profile::Lan, "member two").0, Status::Ok, "a better network does not fix a disk");
        let cut = Measurements { members: vec![("two".to_owned(), Err("no answer in time".to_owned()))], ..healthy() };
        assert_eq!(check_result(&cut, Profile::Lan, "member two").0, Status::Warning);
    }
}
