//! The platforms of a release, and the names of their files. `deploy/download/get-shoal.sh` derives the same names from `uname`.

use std::fmt;

/// In the words of [`std::env::consts`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Platform {
    pub architecture: &'static str,
    pub system: &'static str,
}

impl Platform {
    pub const HOST: Self = Self { architecture: std::env::consts::ARCH, system: std::env::consts::OS };

    pub const RELEASED: [Self; 4] = [
        Self { architecture: "x86_64", system: "linux" },
        Self { architecture: "aarch64", system: "linux" },
        Self { architecture: "x86_64", system: "macos" },
        Self { architecture: "aarch64", system: "macos" },
    ];

    /// The other platforms get only the client.
    pub fn runs_nodes(self) -> bool {
        self.system == "linux"
    }

    /// The arguments of cargo that select the program for this platform.
    pub fn cargo_selection(self) -> &'static [&'static str] {
        if self.runs_nodes() { &["--package", "shoal"] } else { &["--package", "shoal", "--no-default-features"] }
    }

    /// The directory that the archive contains.
    pub fn directory(self, version: &str) -> String {
        format!("shoal-{version}-{self}")
    }

    pub fn archive(self, version: &str) -> String {
        format!("{}.tar.gz", self.directory(version))
    }

    pub fn image(self, version: &str) -> String {
        format!("shoal-image-{version}-{self}.tar.gz")
    }
}

impl fmt::Display for Platform {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}-{}", self.architecture, self.system)
    }
}

pub fn engine_archive(version: &str) -> String {
    format!("shoal-engines-{version}.tar.gz")
}

/// The archives and images of all platforms.
pub fn released_files(version: &str) -> Vec<String> {
    let archives = Platform::RELEASED.map(|platform| platform.archive(version));
    let images = Platform::RELEASED.into_iter().filter(|platform| platform.runs_nodes()).map(|platform| platform.image(version));
    archives.into_iter().chain(images).chain([engine_archive(version)]).collect()
}
