//! Drops privileges before a child handles untrusted input: new privileges, its user id and access to files. Owns the
//! rule sets. Missing kernel features are logged and do not stop the child.

use std::{
    collections::BTreeSet,
    ffi::OsString,
    fs,
    path::{Path, PathBuf},
};

use landlock::{ABI, Access, AccessFs, RulesetAttr, RulesetCreatedAttr, RulesetStatus, Scope};
use rustix::{
    process::DumpableBehavior,
    thread::{Gid, Uid},
};
use serde::{Deserialize, Serialize};

use crate::capabilities;

/// The user name for workers, if the system has it.
const WORKER_USER: &str = "shoal-worker";

/// The user id of workers without that user: in the range that neither Debian nor systemd assigns (60578 to 61183).
const WORKER_USER_ID: u32 = 60_772;

/// The newest Landlock version that the rules were written for; older kernels apply a part.
pub(crate) const LANDLOCK: ABI = ABI::V6;

/// A user id, and the group of the same number.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct UserId(pub u32);

/// The access of a process below a path.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FileAccess {
    /// Read files and list directories.
    Read,
    /// Read and execute, for shared libraries.
    ReadAndExecute,
    /// Everything except executing files.
    Write,
}

/// Access to one path.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FileRule {
    /// The path, including everything below.
    pub path: PathBuf,
    pub allowed: FileAccess,
}

/// The privileges that a child drops.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Hardening {
    /// The user id to change to.
    pub user: Option<UserId>,
    /// The remaining access to files.
    pub rules: Vec<FileRule>,
}

/// Protections that could not be applied, as text for the log.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct MissingProtection(pub Vec<String>);

/// The user id for workers; none without root or the capabilities that are needed to change it.
pub fn worker_user() -> Option<UserId> {
    if !capabilities::can_change_user() {
        return None;
    }
    let users = fs::read_to_string("/etc/passwd").unwrap_or_default();
    Some(user_named(&users, WORKER_USER).unwrap_or(UserId(WORKER_USER_ID)))
}

/// Files that a worker may access: its own directory, the code, and what name resolution and the runtime read.
pub fn worker_rules(data: &Path) -> Vec<FileRule> {
    let mut rules = vec![
        FileRule { path: data.join("worker"), allowed: FileAccess::Write },
        FileRule { path: data.join("code"), allowed: FileAccess::Read },
        // Load reports need the idle time of the processors.
        FileRule { path: "/proc/stat".into(), allowed: FileAccess::Read },
    ];
    rules.extend(system_rules());
    rules.extend(link_target_rules(Path::new(BUNDLES)));
    rules.extend(TRUST_DIRECTORIES.into_iter().flat_map(|directory| trust_store_rules(Path::new(directory))));
    rules
}

/// Resolver files. A rule holds until the file is replaced: `resolver_files.rs`.
pub const RESOLVER_FILES: [&str; 6] =
    ["/etc/resolv.conf", "/etc/hosts", "/etc/nsswitch.conf", "/etc/host.conf", "/etc/gai.conf", "/etc/services"];

/// Directories that a worker may read completely, including new files: targets of links from the files above.
pub const READABLE_DIRECTORIES: [&str; 2] = ["/usr/share/zoneinfo", "/run/systemd/resolve"];

/// Directories of trusted root certificates: mostly links, and in openSUSE the directory itself is a link.
const TRUST_DIRECTORIES: [&str; 2] = ["/etc/ssl/certs", "/etc/pki/tls/certs"];

/// The directory of the same certificates as one file, `ca-bundle.pem` or `cert.pem`, which may be a link.
const BUNDLES: &str = "/etc/ssl";

/// Environment variables with the trusted root certificates of outgoing TLS: a file, and directories.
pub const TRUST_VARIABLES: [&str; 2] = ["SSL_CERT_FILE", "SSL_CERT_DIR"];

/// Rules for the root certificates that `environment` names.
pub fn trust_rules(environment: impl Fn(&str) -> Option<OsString>) -> Vec<FileRule> {
    let configured = TRUST_VARIABLES.into_iter().filter_map(environment);
    let paths = configured.flat_map(|paths| std::env::split_paths(&paths).collect::<Vec<_>>()).filter(|path| path.is_absolute());
    paths.flat_map(|path| trust_store_rules(&path)).collect()
}

/// Rules for everything in `path`, and for the targets of links in it.
fn trust_store_rules(path: &Path) -> Vec<FileRule> {
    [link_target_rules(path), vec![FileRule { path: path.to_owned(), allowed: FileAccess::Read }]].concat()
}

/// Rules for the files to which links in `directory` lead, because a rule for a directory does not cover them.
fn link_target_rules(directory: &Path) -> Vec<FileRule> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let links = entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_symlink()));
    // Only files: a private key may lie beside a certificate. Several links may have the same target.
    let files: BTreeSet<PathBuf> = links.filter_map(|link| fs::canonicalize(link.path()).ok()).filter(|path| path.is_file()).collect();
    files.into_iter().map(|path| FileRule { path, allowed: FileAccess::Read }).collect()
}

/// Files that the compiler of a component may access: it looks which shared modules have code.
pub fn component_compile_rules(data: &Path) -> Vec<FileRule> {
    [vec![FileRule { path: data.join("code"), allowed: FileAccess::Read }], system_rules()].concat()
}

/// Files that every child may access, and the only ones for the compiler of a shared module.
pub fn system_rules() -> Vec<FileRule> {
    let read = ["/proc/self", "/proc/sys/vm", "/proc/cpuinfo", "/sys/devices/system/cpu", "/sys/fs/cgroup", "/sys/kernel/mm"];
    // Debian has the operator's own authorities below `local`; a new link in these directories leads to a readable
    // file.
    let trust = ["/etc/ssl", "/etc/pki", "/usr/share/ca-certificates", "/usr/local/share/ca-certificates"];
    let others = ["/etc/localtime", "/dev/urandom"];
    let libraries = ["/lib", "/lib64", "/usr/lib", "/usr/lib64"];
    let rule = |allowed| move |path: &str| FileRule { path: path.into(), allowed };
    let mut rules: Vec<FileRule> =
        read.into_iter().chain(RESOLVER_FILES).chain(READABLE_DIRECTORIES).chain(trust).chain(others).map(rule(FileAccess::Read)).collect();
    rules.extend(libraries.into_iter().map(rule(FileAccess::ReadAndExecute)));
    rules.push(FileRule { path: "/dev/null".into(), allowed: FileAccess::Write });
    rules
}

impl Hardening {
    /// Drops the privileges of the calling thread and of threads that it starts later, so call it in a single-threaded
    /// process. Returns what was not possible.
    pub fn apply(&self) -> MissingProtection {
        let mut missing = MissingProtection::default();
        if let Err(error) = rustix::thread::set_no_new_privs(true) {
            missing.0.push(format!("new privileges are still possible: {error}"));
        }
        if let Some(user) = self.user {
            if let Err(error) = become_user(user) {
                missing.0.push(format!("still runs as the user of the control plane: {error}"));
            }
        } else if rustix::process::geteuid().is_root() {
            missing.0.push("still runs as root".into());
        }
        match restrict_files(&self.rules) {
            // A node of an ordinary user cannot change the user id; `shoal doctor` reports that.
            Ok(RulesetStatus::FullyEnforced) => {}
            Ok(RulesetStatus::PartiallyEnforced) => missing.0.push("this kernel enforces only a part of the Landlock rules".into()),
            Ok(RulesetStatus::NotEnforced) if self.user.is_some() => {
                missing.0.push("this kernel has no Landlock: files are protected by user id alone".into());
            }
            Ok(RulesetStatus::NotEnforced) => {
                missing.0.push(
                    "this kernel has no Landlock, and the worker has the user id of the supervisor: it can read all files of the node"
                        .into(),
                );
            }
            Err(error) => missing.0.push(format!("Landlock: {error}")),
        }
        missing
    }
}

fn become_user(UserId(user): UserId) -> rustix::io::Result<()> {
    let uid = Uid::from_raw(user);
    let gid = Gid::from_raw(user);
    rustix::thread::set_thread_groups(&[])?;
    rustix::thread::set_thread_res_gid(gid, gid, gid)?;
    rustix::thread::set_thread_res_uid(uid, uid, uid)?;
    // Changing the user id closes /proc/self, where the runtime reads which pages a guest has written. The memory only
    // contains the program and its configuration so far.
    rustix::process::set_dumpable_behavior(DumpableBehavior::Dumpable)
}

fn restrict_files(rules: &[FileRule]) -> Result<RulesetStatus, landlock::RulesetError> {
    let mut ruleset =
        landlock::Ruleset::default().handle_access(AccessFs::from_all(LANDLOCK))?.scope(Scope::from_all(LANDLOCK))?.create()?;
    for rule in rules {
        // Missing paths are skipped.
        ruleset = ruleset.add_rules(landlock::path_beneath_rules([&rule.path], access(rule.allowed)))?;
    }
    ruleset.restrict_self().map(|status| status.ruleset)
}

fn access(allowed: FileAccess) -> landlock::BitFlags<AccessFs> {
    let read = AccessFs::ReadFile | AccessFs::ReadDir;
    match allowed {
        FileAccess::Read => read,
        FileAccess::ReadAndExecute => read | AccessFs::Execute,
        FileAccess::Write => AccessFs::from_all(LANDLOCK) & !AccessFs::Execute,
    }
}

fn user_named(passwd: &str, name: &str) -> Option<UserId> {
    let mut fields = passwd.lines().map(|line| line.split(':')).find_map(|mut fields| (fields.next() == Some(name)).then_some(fields))?;
    fields.nth(1)?.parse().ok().filter(|user| *user != 0).map(UserId)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn allowed(rules: &[FileRule], path: &str) -> Option<FileAccess> {
        rules.iter().filter(|rule| Path::new(path).starts_with(&rule.path)).map(|rule| rule.allowed).next()
    }

    #[test]
    fn worker_rules_allow_own_directory_and_code_only() {
        let rules = worker_rules(Path::new("/data"));
        let check = |path, expected| assert_eq!(allowed(&rules, path), expected, "{path}");
        check("/data/worker/assignment.json", Some(FileAccess::Write));
        check("/data/code/x.code", Some(FileAccess::Read));
        check("/proc/stat", Some(FileAccess::Read));
        for closed in [
            "/data/control/log/1",
            "/data/control/artifacts/x",
            "/data/api.sock",
            "/data/lock",
            "/etc/shadow",
            "/root/.ssh",
            "/proc/1/mem",
            "/tmp/x",
        ] {
            check(closed, None);
        }
    }

    #[test]
    fn worker_may_read_configured_trust_roots() {
        let configured = |name: &str| (name == "SSL_CERT_DIR").then(|| "/own/roots:relative:/more".into());
        let rules = trust_rules(configured);
        let read = |path: &str| FileRule { path: path.into(), allowed: FileAccess::Read };
        assert_eq!(rules, [read("/own/roots"), read("/more")]);
        assert_eq!(trust_rules(|_| None), []);
    }

    #[test]
    fn worker_may_read_linked_trust_roots_but_not_their_siblings() {
        let directory = tempfile::tempdir().unwrap();
        let root = directory.path().canonicalize().unwrap();
        let roots = root.join("roots");
        let elsewhere = root.join("elsewhere");
        fs::create_dir(&roots).unwrap();
        fs::create_dir(&elsewhere).unwrap();
        fs::write(elsewhere.join("ca.pem"), "a certificate").unwrap();
        fs::write(elsewhere.join("ca.key"), "its key").unwrap();
        for (name, target) in [("ca.pem", "../elsewhere/ca.pem"), ("0a1b2c3d.0", "ca.pem"), ("all", "../elsewhere"), ("gone", "nowhere")] {
            std::os::unix::fs::symlink(target, roots.join(name)).unwrap();
        }
        let rules = trust_rules(|name| (name == "SSL_CERT_DIR").then(|| roots.clone().into()));
        let read = |path: PathBuf| FileRule { path, allowed: FileAccess::Read };
        assert_eq!(rules, [read(elsewhere.join("ca.pem")), read(roots.clone())]);
        assert_eq!(allowed(&system_rules(), "/usr/local/share/ca-certificates/own.crt"), Some(FileAccess::Read));
    }

    /// Goal: where the directory of root certificates is a link (openSUSE), a worker reads them, and no file beside
    /// that directory.
    #[test]
    fn worker_may_read_trust_roots_in_linked_directory() {
        if crate::landlock_support::LandlockSupport::of_this_kernel() == crate::landlock_support::LandlockSupport::Missing {
            test_support::skip("this kernel has no Landlock");
            return;
        }
        let directory = tempfile::tempdir().unwrap();
        let root = directory.path().canonicalize().unwrap();
        fs::create_dir_all(root.join("lib/pem")).unwrap();
        fs::create_dir(root.join("ssl")).unwrap();
        for name in ["lib/pem/ca.pem", "lib/ca-bundle.pem", "lib/private.key"] {
            fs::write(root.join(name), name).unwrap();
        }
        std::os::unix::fs::symlink("../lib/pem", root.join("ssl/certs")).unwrap();
        std::os::unix::fs::symlink("../lib/ca-bundle.pem", root.join("ssl/ca-bundle.pem")).unwrap();
        let rules = [link_target_rules(&root.join("ssl")), trust_store_rules(&root.join("ssl/certs"))].concat();
        let read = std::thread::spawn(move || {
            restrict_files(&rules).unwrap();
            ["ssl/certs/ca.pem", "ssl/ca-bundle.pem", "lib/private.key"].map(|name| fs::read(root.join(name)).is_ok())
        });
        assert_eq!(read.join().unwrap(), [true, true, false]);
    }

    #[test]
    fn compile_rules_allow_only_to_read_code() {
        let rules = component_compile_rules(Path::new("/data"));
        let check = |path, expected| assert_eq!(allowed(&rules, path), expected, "{path}");
        check("/data/worker/incoming/x.wasm", None);
        check("/data/code/x.code", Some(FileAccess::Read));
        check("/data/worker/assignment.json", None);
        check("/data/control/log/1", None);
    }

    #[test]
    fn compiler_writes_only_the_file_that_it_was_given() {
        if crate::landlock_support::LandlockSupport::of_this_kernel() == crate::landlock_support::LandlockSupport::Missing {
            test_support::skip("this kernel has no Landlock");
            return;
        }
        let data = tempfile::tempdir().unwrap();
        let [engine, own, new] = ["engine.code", "own.tmp", "new.code"].map(|name| data.path().join("code").join(name));
        fs::create_dir(data.path().join("code")).unwrap();
        fs::write(&engine, "code").unwrap();
        let mut given = fs::File::create(&own).unwrap();
        let rules = component_compile_rules(data.path());
        let compiler = std::thread::spawn(move || {
            restrict_files(&rules).unwrap();
            std::io::Write::write_all(&mut given, b"code").unwrap();
            [fs::write(&engine, "forged"), fs::rename(&own, &engine), fs::remove_file(&engine), fs::write(&new, "forged")]
        });
        assert_eq!(compiler.join().unwrap().map(|attempt| attempt.is_ok()), [false; 4]);
    }

    #[test]
    fn writable_files_are_not_executable() {
        assert!(!access(FileAccess::Write).contains(AccessFs::Execute));
        assert!(!access(FileAccess::Read).contains(AccessFs::WriteFile));
    }

    #[test]
    fn user_lookup_never_returns_root() {
        let passwd = "root:x:0:0::/root:/bin/sh\nshoal-worker:x:997:996::/nonexistent:/usr/sbin/nologin\nbad:x:0:0::/:/bin/sh\n";
        assert_eq!(user_named(passwd, "shoal-worker"), Some(UserId(997)));
        assert_eq!(user_named(passwd, "bad"), None);
        assert_eq!(user_named(passwd, "absent"), None);
    }

    /// Checks what a thread with `hardening` can and cannot access in a data directory.
    fn check_separation(hardening: impl FnOnce(&Path) -> Hardening) {
        let directory = tempfile::tempdir().unwrap();
        let data = crate::data_directory::DataDirectory::open(&directory.path().join("data"), None).unwrap();
        data.create_layout(worker_user()).unwrap();
        fs::write(data.path.join("control/log"), "votes").unwrap();
        fs::write(data.path.join("code/x.code"), "code").unwrap();
        // This thread opens the directory by its path, which a child process does not.
        fs::set_permissions(directory.path(), std::os::unix::fs::PermissionsExt::from_mode(0o711)).unwrap();
        let root = data.path.clone();
        let hardening = hardening(&data.path);
        std::thread::spawn(move || {
            let missing = hardening.apply();
            let denied = |path: &str| fs::read(root.join(path)).unwrap_err().kind();
            assert_eq!(denied("control/log"), std::io::ErrorKind::PermissionDenied, "{missing:?}");
            assert_eq!(denied("lock"), std::io::ErrorKind::PermissionDenied);
            assert!(fs::read_dir(&root).is_err(), "not even the names");
            assert!(fs::write(root.join("code/y.code"), "forged").is_err());
            assert!(fs::write("/etc/shoal-was-here", "").is_err());
            fs::write(root.join("worker/assignment.json"), "{}").unwrap();
            assert!(fs::metadata(root.join("code/x.code")).is_ok());
        })
        .join()
        .unwrap();
    }

    #[test]
    fn separate_user_id_protects_control_plane_log() {
        let Some(user) = worker_user() else {
            test_support::skip("only root can become another user");
            return;
        };
        let everything = vec![FileRule { path: "/".into(), allowed: FileAccess::Write }];
        check_separation(|_| Hardening { user: Some(user), rules: everything });
    }

    #[test]
    fn landlock_protects_control_plane_log() {
        let probe = std::thread::spawn(|| restrict_files(&[FileRule { path: "/".into(), allowed: FileAccess::Write }]));
        if !matches!(probe.join().unwrap(), Ok(RulesetStatus::FullyEnforced | RulesetStatus::PartiallyEnforced)) {
            test_support::skip("this kernel has no Landlock");
            return;
        }
        check_separation(|data| Hardening { user: None, rules: worker_rules(data) });
    }
}
