//! The measured programs, and their deployment with the manifest of `shoal init --stateless`.

use std::{fs, path::PathBuf, process::Command};

use anyhow::Result;
use harness::http;

use crate::{
    bench::server::{Bench, Server},
    process,
};

pub struct Program {
    pub title: &'static str,
    name: &'static str,
    files: &'static [(&'static str, &'static str)],
}

pub const FLASK: Program =
    Program { title: "Flask", name: "flask", files: &[("app.py", include_str!("../orders.py")), ("requirements.txt", "flask>=3.1,<4")] };

pub const DJANGO: Program = Program {
    title: "Django",
    name: "django",
    files: &[("app.py", include_str!("sources/django_app.py")), ("requirements.txt", "django>=5.2,<5.3")],
};

pub const FASTAPI: Program = Program {
    title: "FastAPI",
    name: "fastapi",
    files: &[("app.py", include_str!("sources/fastapi_app.py")), ("requirements.txt", "fastapi")],
};

pub const EXPRESS: Program = Program {
    title: "Express",
    name: "express",
    files: &[("server.ts", include_str!("sources/express.ts")), ("package.json", r#"{"dependencies": {"express": "5"}}"#)],
};

pub const NESTJS: Program = Program {
    title: "NestJS",
    name: "nestjs",
    files: &[
        ("server.ts", include_str!("sources/nestjs.ts")),
        ("tsconfig.json", r#"{"compilerOptions": {"experimentalDecorators": true}}"#),
        ("package.json", r#"{"dependencies": {"@nestjs/common": "12", "@nestjs/core": "12", "@nestjs/platform-express": "12"}}"#),
    ],
};

pub const HONO: Program = Program {
    title: "Hono",
    name: "hono",
    files: &[
        ("server.ts", include_str!("../orders.ts")),
        ("native.js", include_str!("../orders.ts")),
        ("package.json", r#"{"type": "module", "dependencies": {"hono": "5", "@hono/node-server": "*"}}"#),
    ],
};

pub const GO: Program = Program {
    title: "Go's `net/http`",
    name: "go",
    files: &[("main.go", include_str!("sources/net_http.go")), ("go.mod", "module orders\n\ngo 1.24\n")],
};

/// One deployment of a program. Each measurement that needs an idle app has its own.
#[derive(Clone, Copy)]
pub struct App {
    pub program: &'static Program,
    purpose: &'static str,
    is_plain: bool,
}

impl App {
    pub const fn new(program: &'static Program, purpose: &'static str) -> Self {
        Self { program, purpose, is_plain: false }
    }

    /// The same without `--preload`.
    pub const fn plain(self) -> Self {
        Self { is_plain: true, ..self }
    }

    pub fn host(self) -> String {
        format!("{}.localhost", self.name())
    }

    pub fn directory(self, server: &Server) -> PathBuf {
        server.directory.path().join(self.project())
    }

    /// Returns once the app has answered a request.
    pub fn deploy(self, bench: &Bench, server: &Server) -> Result<()> {
        eprintln!("bench: deploying {}", self.name());
        let directory = self.directory(server);
        let is_new = !directory.exists();
        if is_new {
            fs::create_dir(&directory)?;
            self.program.files.iter().try_for_each(|(name, text)| fs::write(directory.join(name), text))?;
            if directory.join("package.json").exists() {
                process::output(Command::new("npm").args(["install", "--no-audit", "--no-fund"]).current_dir(&directory))?;
            }
        }
        process::output(bench.command(server).args(["init", "--stateless", "--name", &self.name()]).current_dir(&directory))?;
        let manifest = directory.join("app.yaml");
        if self.is_plain {
            fs::write(&manifest, fs::read_to_string(&manifest)?.replace(" --preload", ""))?;
        }
        let apply = ["apply", "-f", "app.yaml", "--accept-permissions"];
        process::output(bench.command(server).args(apply).arg(if is_new { "--build" } else { "--prebuilt" }).current_dir(&directory))?;
        fs::remove_file(manifest)?;
        http::body(&server.http, &self.host(), "/").map(drop)
    }

    /// 0 if the app is not preloaded.
    pub fn image_bytes(self, server: &Server) -> Result<u64> {
        let (metrics, label) = (http::body(&server.metrics, "localhost", "/metrics")?, format!("app=\"{}\"", self.name()));
        let series = metrics.lines().find(|line| line.starts_with("shoal_component_image_bytes") && line.contains(&label));
        Ok(series.and_then(|line| line.rsplit(' ').next()).unwrap_or("0").parse()?)
    }

    fn name(self) -> String {
        format!("{}-{}", self.project(), self.purpose)
    }

    /// Apps of one project share its build.
    fn project(self) -> String {
        format!("{}{}", self.program.name, if self.is_plain { "-plain" } else { "" })
    }
}
