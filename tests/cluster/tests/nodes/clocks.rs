//! The wall clock of a running node is set forward and back. A preloaded library shifts it for the processes of that node only.

use std::{
    fs::{self, File},
    os::unix::fs::{FileExt as _, PermissionsExt as _},
    process::Command,
};

use cluster_tests::{
    cluster::{Cluster, hello},
    eventually, guest,
    node::{Node, node_command, server_command},
    raw,
};
use tempfile::TempDir;

const HOUR: i64 = 3_600;
const NEEDS: &str = "needs a C compiler and the right to mount an overlay in a private namespace";

/// Maps the offset before a worker loses the right to open files.
const LIBRARY: &str = r"
#include <fcntl.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>
static volatile long *offset = MAP_FAILED;
__attribute__((constructor)) static void map_offset(void) {
    int file = open(OFFSET_FILE, O_RDONLY);
    offset = mmap(0, sizeof(long), PROT_READ, MAP_SHARED, file, 0);
    close(file);
}
int clock_gettime(clockid_t clock, struct timespec *time) {
    int result = syscall(SYS_clock_gettime, clock, time);
    if (clock == CLOCK_REALTIME && offset != MAP_FAILED) time->tv_sec += *offset;
    return result;
}
";

struct FakeClock {
    directory: TempDir,
    offset: File,
}

impl FakeClock {
    fn new() -> Option<Self> {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().to_owned();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).expect("a directory of ours");
        fs::create_dir(path.join("etc")).expect("a directory");
        fs::write(path.join("etc/ld.so.preload"), format!("{}/clock.so\n", path.display())).expect("a file");
        fs::write(path.join("clock.c"), format!("#define OFFSET_FILE \"{}/offset\"{LIBRARY}", path.display())).expect("a file");
        let compiled = Command::new("cc").args(["-shared", "-fPIC", "clock.c", "-o", "clock.so"]).current_dir(&path).status().ok()?;
        assert!(compiled.success());
        let clock = Self { directory, offset: File::create(path.join("offset")).expect("a file") };
        clock.set(0);
        let may_mount = clock.wrap(&Command::new("true")).output().ok()?.status.success();
        may_mount.then_some(clock)
    }

    fn set(&self, offset_seconds: i64) {
        self.offset.write_all_at(&offset_seconds.to_ne_bytes(), 0).expect("a file of ours");
    }

    /// The supervisor does not pass `LD_PRELOAD` to its children, so the node gets a private `/etc/ld.so.preload`.
    fn wrap(&self, node: &Command) -> Command {
        let mut command = Command::new("unshare");
        command.args(["--mount", "sh", "-c", r#"mount -t overlay overlay -o "lowerdir=$0/etc:/etc" /etc && exec "$@""#]);
        command.arg(self.directory.path()).arg(node.get_program()).args(node.get_args());
        command
    }

    async fn start_server(&self) -> Node {
        let directory = tempfile::tempdir().expect("a directory");
        let command = self.wrap(&server_command(&directory.path().join("data"), &directory.path().join("ready.json")));
        Node::spawn(directory, command).await
    }
}

async fn until_logged(node: &Node, text: &str, times: usize) {
    eventually(text, || async { (node.log().matches(text).count() >= times).then_some(()) }).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_canary_step_keeps_its_remaining_time_when_the_clock_is_set() {
    let Some(clock) = FakeClock::new() else { return test_support::skip(NEEDS) };
    let node = clock.start_server().await;
    let manifest = |version: u8| {
        hello(&guest("hello"), &format!("      env: {{V: '{version}'}}\n  rollout: {{steps: [{{weight: 50, hold: 30m}}]}}\n"))
    };
    node.apply(&manifest(1)).expect(0);
    node.write("next.yaml", &manifest(2));
    node.run("apply -f next.yaml --detach").expect(0);
    node.until_says("why hello", "gets 50%").await;
    let end_of_step = || {
        let apps = node.json("get apps");
        let release = Some(&apps["items"][0]["status"]["release"]).filter(|release| release["weight"] == 50)?;
        Some(release["endsAt"].as_str()?.parse::<api::time::Time>().ok()?.millis().cast_signed() / 1_000)
    };
    let first = end_of_step().expect("the step has a hold");
    assert!(!node.log().contains("the system clock was changed"));
    for (steps, offset) in [(1, 2 * HOUR), (2, -HOUR)] {
        clock.set(offset);
        eventually("the corrected end of the step", || async { end_of_step().filter(|end| end.abs_diff(first + offset) <= 1) }).await;
        until_logged(&node, "the system clock was changed", steps).await;
        assert_eq!(raw::get(&node.http, "hello.localhost", "/").await.expect("a response").status, 200);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_joins_after_the_clock_of_the_server_was_a_day_ahead() {
    let Some(clock) = FakeClock::new() else { return test_support::skip(NEEDS) };
    let server = clock.start_server().await;
    for (renewals, offset) in [(1, 24 * HOUR), (2, 0)] {
        clock.set(offset);
        until_logged(&server, "renewed the certificate of this server", renewals).await;
    }
    let token = server.write("token", server.ready()["join"]["worker"].as_str().expect("a token"));
    let flags =
        ["--name", "late", "--join", server.ready()["peer"].as_str().expect("an address"), "--token-file", token.to_str().expect("text")];
    let _worker = Node::start_worker_in(tempfile::tempdir().expect("a directory"), &flags).await;
    server.until_says("get nodes", "late").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_worker_whose_clock_is_a_day_behind_warns_and_does_not_renew_in_a_loop() {
    let Some(clock) = FakeClock::new() else { return test_support::skip(NEEDS) };
    let mut cluster = Cluster::bootstrap().await;
    cluster.join_worker("worker").await;
    cluster.nodes[0].apply(&hello(&guest("hello"), "")).expect(0);
    let directory = cluster.nodes.remove(1).cut_power();
    let mut command = node_command("worker", &directory.path().join("data"), &directory.path().join("ready.json"));
    clock.set(-24 * HOUR);
    let worker =
        Node::spawn(directory, clock.wrap(command.args(["--name", "worker", "--mesh", "127.0.0.1:0", "--join", &cluster.peer]))).await;
    until_logged(&worker, "differ by hours", 1).await;
    cluster.nodes[0].apply(&hello(&guest("hello"), "      env: {V: '2'}\n")).expect(0);
    assert!(worker.log().matches("the certificate of this worker is renewed").count() <= 3, "one renewal a minute");
}
