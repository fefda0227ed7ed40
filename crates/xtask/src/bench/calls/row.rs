//! The rows of `bench calls`: what is done, in which language and by which program. Must never start or measure anything.

use std::path::{Path, PathBuf};

/// So many that a difference between sandboxes does not count.
pub const DEPENDENCY_CALLS: u32 = 10_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Row {
    pub work: Work,
    /// Rust for rows without a guest.
    pub language: Language,
    pub program: Program,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Work {
    Hello,
    ReusedHello,
    /// Fills 400 KiB of a fresh sandbox.
    Allocation,
    Hop,
    LocalLink,
    RemoteLink,
    /// One call to a dependency.
    Dependency,
    /// [`DEPENDENCY_CALLS`] of them.
    DependencyCalls,
    Read(Interface),
    /// By an app that runs on every node, so that requests and reads take several ways.
    SpreadRead,
    /// The same with a third of the clients at each node, as behind a load balancer.
    EqualRead,
    Write(Interface),
    Message,
    Idle,
}

/// How a guest reaches a Store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Interface {
    Http,
    KeyValue,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Language {
    Rust,
    JavaScript,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Program {
    Shoal,
    Wasmtime,
    /// nginx in front of `wasmtime serve`, which adds routing and an access log.
    ProxiedWasmtime,
    Nginx,
}

/// The components.
pub struct Guests {
    pub hello: PathBuf,
    pub calls: PathBuf,
    pub notes: PathBuf,
    /// A component and its dependency.
    pub parts: [PathBuf; 2],
    /// `calls-js`, which also stands for `hello`.
    pub javascript: Option<PathBuf>,
}

/// All rows, in the order of measurement: a baseline follows the row that is compared with it.
pub fn all() -> Vec<Row> {
    use {Interface::*, Work::*};
    let mut rows = Vec::new();
    for language in [Language::Rust, Language::JavaScript] {
        let works = [
            Hello,
            ReusedHello,
            Allocation,
            Hop,
            LocalLink,
            RemoteLink,
            Dependency,
            DependencyCalls,
            Read(Http),
            Read(KeyValue),
            SpreadRead,
            EqualRead,
            Write(Http),
            Write(KeyValue),
            Message,
        ];
        for work in works.into_iter().filter(|work| {
            language == Language::Rust || !matches!(work, ReusedHello | Allocation | Dependency | DependencyCalls | SpreadRead | EqualRead)
        }) {
            let row = Row { work, language, program: Program::Shoal };
            rows.push(row);
            rows.extend(row.baseline().filter(|baseline| !rows.contains(baseline)));
            if language == Language::Rust && matches!(work, Hello | ReusedHello) {
                rows.push(Row { program: Program::ProxiedWasmtime, ..row });
            }
        }
    }
    rows.push(Row { work: Idle, language: Language::Rust, program: Program::Shoal });
    rows
}

impl Row {
    /// For `--only`.
    pub fn name(&self) -> String {
        let work = match self.work {
            Work::Hello => "hello",
            Work::ReusedHello => "hello-reused",
            Work::Allocation => "allocate",
            Work::SpreadRead => "read-spread",
            Work::EqualRead => "read-equal",
            Work::Hop => "hop",
            Work::LocalLink => "link-local",
            Work::RemoteLink => "link-remote",
            Work::Dependency => "dependency",
            Work::DependencyCalls => "dependency-calls",
            Work::Read(Interface::Http) => "read",
            Work::Read(Interface::KeyValue) => "read-keyvalue",
            Work::Write(Interface::Http) => "write",
            Work::Write(Interface::KeyValue) => "write-keyvalue",
            Work::Message => "message",
            Work::Idle => "idle",
        };
        let program = match self.program {
            Program::Shoal => "",
            Program::Wasmtime => "-wasmtime",
            Program::ProxiedWasmtime => "-proxied",
            Program::Nginx => "-nginx",
        };
        format!("{work}{}{program}", self.language.suffix())
    }

    pub fn title(&self) -> String {
        let work = match (self.work, self.program) {
            (_, Program::Nginx) => return "nginx as a proxy, without its upstream".to_owned(),
            (Work::Idle, _) => return "an idle node: one server with its worker, no app".to_owned(),
            (Work::Hello, Program::Wasmtime) => "`hello` on `wasmtime serve`",
            (Work::ReusedHello, Program::Wasmtime) => "`hello` on `wasmtime serve`, each sandbox for 1,000 requests",
            (Work::Hello, Program::ProxiedWasmtime) => "`hello` on `wasmtime serve` behind nginx",
            (_, Program::ProxiedWasmtime) => "`hello` on `wasmtime serve` behind nginx, each sandbox for 1,000 requests",
            (_, Program::Wasmtime) => "a call from one `wasmtime serve` to `hello` on another",
            (Work::Hello, _) => "`hello`",
            (Work::ReusedHello, _) => "`hello` in reused sandboxes",
            (Work::Allocation, _) => "a request that allocates 400 KiB",
            (Work::SpreadRead, _) => "a read by `notes` on every node, asked at the founder",
            (Work::EqualRead, _) => "a read by `notes` on every node, with equal load on all nodes",
            (Work::Hop, _) => "`hello` through another node",
            (Work::LocalLink, _) => "a call over a link to `hello` on the same node",
            (Work::RemoteLink, _) => "a call over a link to `hello` on another node",
            (Work::Dependency, _) => "a request with one call to a dependency",
            (Work::DependencyCalls, _) => "a request with 10,000 such calls, each with a short string",
            (Work::Read(Interface::Http), _) => "a linearizable Store read by HTTP",
            (Work::Read(Interface::KeyValue), _) => "a linearizable Store read by `wasi:keyvalue`",
            (Work::Write(Interface::Http), _) => "a Store write by HTTP",
            (Work::Write(Interface::KeyValue), _) => "a Store write by `wasi:keyvalue`",
            (Work::Message, _) => "a message, published and handled by `hello`",
        };
        format!("{}, {work}", if self.language == Language::Rust { "Rust" } else { "JavaScript" })
    }

    /// The row of another program that does the same.
    pub fn baseline(&self) -> Option<Self> {
        match self.work {
            _ if self.program != Program::Shoal => None,
            Work::Hello | Work::ReusedHello | Work::RemoteLink => Some(Self { program: Program::Wasmtime, ..*self }),
            Work::Hop => Some(Self { work: Work::Hop, language: Language::Rust, program: Program::Nginx }),
            Work::Allocation
            | Work::LocalLink
            | Work::Dependency
            | Work::DependencyCalls
            | Work::Read(_)
            | Work::Write(_)
            | Work::SpreadRead
            | Work::EqualRead
            | Work::Message
            | Work::Idle => None,
        }
    }

    pub fn needs_cluster(&self) -> bool {
        self.program == Program::Shoal && self.work != Work::Idle
    }
}

impl Language {
    pub fn suffix(self) -> &'static str {
        if self == Self::Rust { "" } else { "-js" }
    }
}

impl Guests {
    /// The component that only answers, and the one that calls.
    pub fn of(&self, language: Language) -> (&Path, &Path) {
        match language {
            Language::Rust => (&self.hello, &self.calls),
            Language::JavaScript => {
                let both = self.javascript.as_ref().expect("rows without their guest are skipped");
                (both, both)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn every_row_has_its_own_name_and_the_usage_gives_it() {
        let names: BTreeSet<String> = all().iter().map(Row::name).collect();
        assert_eq!(names.len(), all().len());
        let words: Vec<&str> = crate::bench::USAGE.split([' ', ',', ';', '\n']).collect();
        for name in names {
            assert!(words.contains(&name.trim_end_matches("-js")), "{name}");
        }
    }
}
