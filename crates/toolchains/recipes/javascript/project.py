"""The engine's cargo project. It is copied into the work directory, so that cargo always sees the same paths."""

from pathlib import Path

from recipes.workshop import TARGET, Rust, Zig, synchronize, write_if_changed

from . import quickjs, sqlite

SOURCE = Path(__file__).resolve().parents[2] / "engine"
LOCK = "javascript"


class Project:
    """Hold `LOCK` while it is in use."""

    def __init__(self, rust: Rust) -> None:
        self.rust = rust
        self.directory = rust.shop.work / "javascript"
        self.manifest = self.directory / "Cargo.toml"
        self.target = self.directory / "target"
        self.component = self.target / TARGET / "release/javascript_engine.wasm"
        synchronize(SOURCE / "src", self.directory / "src")
        for name in ["Cargo.toml", "Cargo.lock"]:
            write_if_changed(self.directory / name, (SOURCE / name).read_bytes())
        quickjs.prepare(rust, self.target / "rquickjs-sys")

    def compile(self, zig: Zig, *flags: str, crate_type: str = "cdylib", wrapper: str = "") -> None:
        """Runs `cargo rustc`. The arguments after `zig` apply to the engine's crate and not to its dependencies."""
        self.rust.install_target()
        self.rust.fetch(self.manifest)
        variables = self.rust.variables(zig, self.target) | {"RQUICKJS_SYS_NO_WASI_SDK": "1", "RUSTC_WORKSPACE_WRAPPER": wrapper}
        linked = ["-Clink-arg=--component-type=src/preload.wit", f"-Clink-arg={sqlite.build(self.rust, zig)}"]
        options = [f"--crate-type={crate_type}", "--", *linked, *flags]
        self.rust.cargo("rustc", "--release", "--locked", f"--target={TARGET}", *options, directory=self.directory, variables=variables)
