//! Memory of deployed apps without requests: anonymous memory of all processes of a server, compared to a server without apps.

use std::time::Duration;

use anyhow::Result;

use super::{background_load::BackgroundLoad, many, processes, report::Section, server::Bench};

/// Time until idle code is unloaded and its memory returned.
const SETTLE_TIME: Duration = Duration::from_secs(45);

pub fn measure(bench: &Bench, apps: usize) -> Result<Section> {
    let (empty, empty_cpu) = {
        let server = bench.start_with(&["--unload-after", "5s"])?;
        std::thread::sleep(SETTLE_TIME);
        let before = processes::cpu_micros(server.process.id())?;
        std::thread::sleep(SETTLE_TIME);
        let cpu = processes::cpu_micros(server.process.id())? - before;
        (processes::anonymous_bytes(server.process.id())?, 100.0 * cpu / SETTLE_TIME.as_micros() as f64)
    };
    let server = bench.start_with(&["--unload-after", "5s"])?;
    let background = BackgroundLoad::start()?;
    let deploy_time = many::deploy(bench, &server, apps, apps)?;
    std::thread::sleep(SETTLE_TIME);
    let full = processes::anonymous_bytes(server.process.id())?;
    let each = (full as f64 - empty as f64) / 1024.0 / apps as f64;
    let mut section = Section::new(
        &format!("{apps} idle apps of different artifacts"),
        &format!("RssAnon of all processes after all code was unloaded, minus that of a server without apps; {}", background.finish()?),
        &["apps", "empty MiB", "empty % of a core", "full MiB", "KiB each", "deploy s"],
    );
    let mebibytes = |bytes: u64| format!("{:.1}", bytes as f64 / 1_048_576.0);
    section.row(vec![
        apps.to_string(),
        mebibytes(empty),
        format!("{empty_cpu:.2}"),
        mebibytes(full),
        format!("{each:.1}"),
        format!("{:.1}", deploy_time.as_secs_f64()),
    ]);
    Ok(section)
}
