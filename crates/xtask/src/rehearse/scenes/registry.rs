//! A Spin app whose component comes from a registry, by docs/operate/spin.md and registries.md.

use anyhow::Result;
use harness::registry::Registry;

use crate::rehearse::{
    request::{Request, Target},
    stage::{COMPONENT, Stage},
};

pub fn play(stage: &mut Stage) -> Result<()> {
    let laptop = &stage.laptop;
    let registry = Registry::start(&laptop.directory, None)?;
    laptop.run(&format!("push {COMPONENT} oci://{}/shop/kiosk:1.0.0", registry.host))?;
    let manifest = format!(
        r#"spin_manifest_version = 2
application.name = "kiosk"
variables.season.default = "summer"
trigger.http = [{{ route = "/api/...", component = "api" }}]
component.api.source = {{ registry = "{}", package = "shop:kiosk", version = "1.0.0" }}
component.api.variables.season = "{{{{ season }}}}"
"#,
        registry.host
    );
    laptop.write("kiosk/spin.toml", manifest)?;
    laptop.run("apply kiosk")?;
    laptop.run("apply kiosk --var season=winter")?;

    drop(registry);
    stage.check(laptop.run("apply kiosk").is_err(), "a tag was resolved without its registry");
    laptop.run("rollout undo app/kiosk")?;
    laptop.run("scale kiosk/api=3")?;
    stage.ask_all_gateways(&Request::get(Target::Api, "kiosk.localhost", "/api/release", ""))?;
    laptop.run("delete app kiosk --yes").map(drop)
}
