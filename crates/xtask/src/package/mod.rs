//! `cargo xtask package`: an archive that runs a node on a machine without Rust. Owns the contents of the archive; `deploy/package/install.sh` owns
//! the installed paths.

#[cfg(test)]
mod download_tests;
mod files;
mod image;
mod licenses;
mod manual;
pub mod platform;
#[cfg(target_os = "linux")]
mod profdata;
#[cfg(target_os = "linux")]
mod profiled;
#[cfg(target_os = "linux")]
mod training;

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context, Result, ensure};

use self::platform::Platform;
use crate::{engines, process};

const USAGE: &str = "usage: cargo xtask package [--engines FILE] [--no-profile | --binary FILE]
       cargo xtask package engines [--binary FILE]
       cargo xtask package image
  builds the program (40 to 90 minutes on two cores) and packs it with the engines, its service, completions, manual, licenses and an installer;
  on macOS, builds and packs the client, which needs GNU tar as `gtar`
  --engines      pack this engine archive instead of building the engines
  --no-profile   pack the release build, which takes about half of the time and is slower
  --binary       use this program instead of building one
  engines        write only the engine archive, which is the same for all platforms
  image          build the container image from the archive with docker, and save it as a file
all files are written to target/package";

pub const VERSION: &str = env!("CARGO_PKG_VERSION");

#[derive(Debug, PartialEq, Eq)]
pub enum Task {
    Archive { program: Program, engines: Option<PathBuf> },
    Engines { binary: Option<PathBuf> },
    Image,
}

impl Task {
    pub fn parse(arguments: &[&str]) -> Option<Self> {
        match arguments {
            ["engines"] => Some(Self::Engines { binary: None }),
            ["engines", "--binary", binary] => Some(Self::Engines { binary: Some(binary.into()) }),
            ["image"] => Some(Self::Image),
            ["--engines", engines, rest @ ..] | [rest @ .., "--engines", engines] => {
                Some(Self::Archive { program: Program::parse(rest)?, engines: Some(engines.into()) })
            }
            _ => Some(Self::Archive { program: Program::parse(arguments)?, engines: None }),
        }
    }
}

/// Where the program of an archive comes from.
#[derive(Debug, PartialEq, Eq)]
pub enum Program {
    ProfileGuided,
    ReleaseBuild,
    Given(PathBuf),
}

impl Program {
    /// None if `arguments` are not those of `package`.
    pub fn parse(arguments: &[&str]) -> Option<Self> {
        match arguments {
            [] => Some(Self::ProfileGuided),
            ["--no-profile"] => Some(Self::ReleaseBuild),
            ["--binary", binary] => Some(Self::Given(binary.into())),
            _ => None,
        }
    }

    /// Returns its path.
    pub fn build(&self, root: &Path) -> Result<PathBuf> {
        match self {
            #[cfg(target_os = "linux")]
            Self::ProfileGuided => profiled::build(root),
            // A client serves no requests, so it needs no profile.
            #[cfg(not(target_os = "linux"))]
            Self::ProfileGuided => Self::ReleaseBuild.build(root),
            Self::ReleaseBuild => {
                let mut cargo = process::cargo();
                process::run(cargo.args(["build", "--locked", "--release"]).args(Platform::HOST.cargo_selection()).current_dir(root))?;
                Ok(process::target_directory(root).join("release/shoal"))
            }
            Self::Given(path) => path.canonicalize().with_context(|| format!("there is no program {}", path.display())),
        }
    }
}

/// The files that install a node, as paths in the repository.
const NODE_FILES: [&str; 13] = [
    "deploy/package/install.sh",
    "deploy/package/uninstall.sh",
    "deploy/systemd/shoal.service",
    "deploy/systemd/shoal-backup",
    "deploy/systemd/shoal-backup.service",
    "deploy/systemd/shoal-backup.timer",
    "deploy/systemd/shoal.sysusers",
    "deploy/systemd/60-shoal.conf",
    "deploy/systemd/https.conf",
    "deploy/systemd/tls.conf",
    "deploy/systemd/form.conf",
    "deploy/docker/Dockerfile",
    "deploy/docker/entrypoint.sh",
];

/// Prints the paths of the new files.
///
/// # Errors
/// The program does not build or does not run here, or a file cannot be written.
pub fn run(root: &Path, arguments: &[String]) -> Result<()> {
    let written = match Task::parse(&arguments.iter().map(String::as_str).collect::<Vec<_>>()).context(USAGE)? {
        Task::Archive { program, engines: None } => {
            let binary = program.build(root)?;
            let engines = pack_engines(root, &binary)?;
            vec![pack(root, &binary, &engines)?, engines]
        }
        Task::Archive { program, engines: Some(engines) } => {
            ensure!(engines.is_file(), "there is no engine archive {}: run `cargo xtask package engines`", engines.display());
            vec![pack(root, &program.build(root)?, &engines)?]
        }
        Task::Engines { binary: Some(binary) } => vec![pack_engines(root, &Program::Given(binary).build(root)?)?],
        Task::Engines { binary: None } => vec![pack_engines(root, &process::build_debug(root, "shoal")?)?],
        Task::Image => vec![image::build(Path::new("docker"), &output_directory(root)?, VERSION)?],
    };
    written.iter().for_each(|file| println!("{}", file.display()));
    Ok(())
}

/// Creates it if it is missing.
pub fn output_directory(root: &Path) -> Result<PathBuf> {
    let directory = process::target_directory(root).join("package");
    fs::create_dir_all(&directory).with_context(|| format!("making {}", directory.display()))?;
    Ok(directory)
}

/// Builds the engines that the cache lacks, and returns the path of the engine archive.
pub fn pack_engines(root: &Path, binary: &Path) -> Result<PathBuf> {
    let archive = output_directory(root)?.join(platform::engine_archive(&version(binary)?));
    process::run(Command::new(binary).args(["engines", "build"]).args(engines::SHIPPED).stdout(std::io::stderr()))?;
    process::output(Command::new(binary).args(["engines", "pack"]).args(engines::SHIPPED).arg("--to").arg(&archive))?;
    Ok(archive)
}

/// Returns the path of the archive for this platform.
pub fn pack(root: &Path, binary: &Path, engine_archive: &Path) -> Result<PathBuf> {
    let (version, directory) = (version(binary)?, output_directory(root)?);
    let cache = tempfile::tempdir()?;
    process::output(Command::new(binary).args(["engines", "install"]).arg(engine_archive).env("XDG_CACHE_HOME", cache.path()))
        .context("the program does not accept the engine archive")?;
    let name = Platform::HOST.directory(&version);
    stage(root, binary, engine_archive, Platform::HOST, &directory.join(&name))?;
    licenses::write(root, engine_archive, &directory.join(&name).join("licenses"))?;
    let archive = directory.join(Platform::HOST.archive(&version));
    let mut tar = tar();
    tar.args(["--create", "--gzip", "--owner=0", "--group=0", "--sort=name", "--file"]).arg(&archive);
    process::run(tar.arg("--directory").arg(&directory).arg(&name))?;
    if let Some(minor) = glibc_minor(&fs::read(binary)?) {
        eprintln!("package: it runs where glibc is 2.{minor} or later");
    }
    Ok(archive)
}

fn version(binary: &Path) -> Result<String> {
    let printed = process::output(Command::new(binary).arg("--version"))?;
    Ok(printed.trim().strip_prefix("shoal ").with_context(|| format!("{} is not shoal", binary.display()))?.to_owned())
}

/// GNU tar.
fn tar() -> Command {
    Command::new(if cfg!(target_os = "macos") { "gtar" } else { "tar" })
}

/// Copies the contents of the archive, except the licenses of others, to `directory`.
fn stage(root: &Path, binary: &Path, engine_archive: &Path, platform: Platform, directory: &Path) -> Result<()> {
    if directory.exists() {
        fs::remove_dir_all(directory).with_context(|| format!("emptying {}", directory.display()))?;
    }
    fs::create_dir_all(directory.join("completions")).with_context(|| format!("making {}", directory.display()))?;
    let copy =
        |from: &Path, name: &Path| fs::copy(from, directory.join(name)).with_context(|| format!("copying {}", from.display())).map(drop);
    copy(binary, Path::new("shoal"))?;
    copy(engine_archive, Path::new("engines.tar.gz"))?;
    for file in NODE_FILES.into_iter().filter(|_| platform.runs_nodes()).chain(["LICENSE"]).map(Path::new) {
        copy(&root.join(file), Path::new(file.file_name().unwrap_or_default()))?;
    }
    fs::write(directory.join("shoal.schema.json"), process::output(Command::new(binary).args(["--quiet", "schema"]))?)?;
    for shell in ["bash", "zsh", "fish"] {
        let text = process::output(Command::new(binary).args(["--quiet", "completions", shell]))?;
        fs::write(directory.join(format!("completions/shoal.{shell}")), text)?;
    }
    manual::copy(root, directory)?;
    process::output(Command::new(binary).args(["wit", "--to"]).arg(directory.join("wit"))).map(drop)
}

/// Minor version of the newest glibc that `program` refers to: 36 for 2.36.
fn glibc_minor(program: &[u8]) -> Option<u32> {
    let marker = b"GLIBC_2.";
    let versions = program.windows(marker.len()).enumerate().filter(|(_, window)| window == marker).filter_map(|(at, _)| {
        let digits = program[at + marker.len()..].iter().take_while(|byte| byte.is_ascii_digit()).map(|&byte| char::from(byte));
        digits.collect::<String>().parse().ok()
    });
    versions.max()
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::{files::files_below, *};

    /// A program that responds to the commands of packaging and installing.
    const PROGRAM: &str = "#!/bin/sh\necho \"shoal 1.2.3 $*\"\n";

    #[test]
    fn uninstall_removes_all_installed_files() {
        let directory = tempfile::tempdir().unwrap();
        let binary = directory.path().join("program");
        let staged = directory.path().join("staged");
        let system = directory.path().join("system");
        fs::write(&binary, PROGRAM).unwrap();
        fs::set_permissions(&binary, fs::Permissions::from_mode(0o755)).unwrap();
        stage(&process::root(), &binary, &binary, Platform::HOST, &staged).unwrap();
        assert!(
            ["docs/operate/forming.md", "deploy/systemd/README.md", "CHANGELOG.md", "shoal.schema.json"]
                .iter()
                .all(|page| staged.join(page).is_file())
        );
        process::run(Command::new(staged.join("install.sh")).arg("--no-start").env("DESTDIR", &system)).unwrap();
        let installed = files_below(&system).unwrap();
        assert_eq!(installed.len(), 13, "{installed:?}");
        assert!(system.join("usr/local/share/shoal/engines.tar.gz").is_file());
        let unit = fs::read_to_string(system.join("etc/systemd/system/shoal.service")).unwrap();
        let program = unit.lines().find_map(|line| line.strip_prefix("ExecStart=/")?.split(' ').next()).unwrap();
        assert!(system.join(program).is_file(), "the unit starts a missing program");
        let https = system.join("etc/systemd/system/shoal.service.d/https.conf");
        let drop_in = fs::read_to_string(&https).unwrap();
        fs::remove_file(&https).unwrap();
        process::run(Command::new(staged.join("install.sh")).env("DESTDIR", &system)).unwrap();
        assert!(drop_in.contains("SHOAL_HTTPS=") && !https.exists(), "only the first installation opens HTTPS");
        fs::write(&https, drop_in).unwrap();
        fs::create_dir_all(system.join("var/lib/shoal")).unwrap();
        fs::write(system.join("var/lib/shoal/format"), "1").unwrap();
        process::run(Command::new(system.join("usr/local/sbin/shoal-uninstall")).arg("--data").env("DESTDIR", &system)).unwrap();
        assert_eq!(files_below(&system).unwrap(), Vec::<PathBuf>::new());
    }

    #[test]
    fn finds_the_newest_glibc_version() {
        assert_eq!(glibc_minor(b"\0GLIBC_2.9\0GLIBC_2.34\0GLIBC_2.2.5\0GLIBC_PRIVATE"), Some(34));
        assert_eq!(glibc_minor(b"static"), None);
    }
}
