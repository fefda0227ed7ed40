//! Which components can use a Volume.

use inspect::{Inspection, host_interfaces::incompatibilities};
use model::{app::Component, id::Digest, volume::VolumeMount};

use crate::support::component;

const PYTHON: [&str; 2] = ["wasi:http/incoming-handler@0.2.12", "wasi:cli/run@0.2.12"];
const ASYNC: [&str; 2] = ["wasi:http/handler@0.3.0", "wasi:cli/run@0.3.0"];

#[track_caller]
fn check(language: &str, exports: &[&str], is_refused: bool) {
    let exports: Vec<String> = exports.iter().map(|&export| export.to_owned()).collect();
    let inspection = Inspection::from_names(1, Digest::of(b""), Some(language.to_owned()), &[], &exports);
    let name = "web".parse().unwrap();
    assert_eq!(incompatibilities(&inspection, &component(), &name), []);
    let volume = Some(VolumeMount { to: "notes".parse().unwrap(), paths: [("data".parse().unwrap(), "/data".to_owned())].into() });
    let problems = incompatibilities(&inspection, &Component { volume, ..component() }, &name);
    assert_eq!(format!("{problems:?}").contains("build it again"), is_refused, "{problems:?}");
}

#[test]
fn only_an_older_language_runtime_must_be_built_again() {
    for (language, exports) in [("Python", PYTHON), ("JavaScript", ASYNC), ("Go", ASYNC)] {
        check(language, &exports, true);
        check(language, &[exports[0], exports[1], "shoal-lifecycle"], true);
        check(language, &[exports[0], exports[1], "shoal-lifecycle", "shoal-volumes"], false);
        // The output of componentize-py, ComponentizeJS or TinyGo.
        check(language, &PYTHON[..1], false);
        check("Rust", &exports, false);
    }
}
