//! `wasi:logging`: log lines with level and context.

pub(super) mod linker;

use wasmtime::component::HasData;

use self::bindings::wasi::logging::logging::{self, Level};
use crate::logs::{GuestOutput, LogSource, SandboxLog};

mod bindings {
    //! Generated from WIT.
    #![allow(missing_docs, reason = "made by a macro")]

    wasmtime::component::bindgen!({
        inline: "
            package wasi:logging@0.1.0-draft;

            interface logging {
                enum level {
                    trace,
                    debug,
                    info,
                    warn,
                    error,
                    critical,
                }

                log: func(level: level, context: string, message: string);
            }

            world imports {
                import logging;
            }
        ",
        world: "imports",
    });
}

pub(super) struct Logging;

pub(super) struct View<'a>(&'a SandboxLog);

impl HasData for Logging {
    type Data<'a> = View<'a>;
}

impl logging::Host for View<'_> {
    fn log(&mut self, level: Level, context: String, message: String) {
        let (word, stream) = match level {
            Level::Trace => ("TRACE", LogSource::Stdout),
            Level::Debug => ("DEBUG", LogSource::Stdout),
            Level::Info => ("INFO", LogSource::Stdout),
            Level::Warn => ("WARN", LogSource::Stderr),
            Level::Error => ("ERROR", LogSource::Stderr),
            Level::Critical => ("CRITICAL", LogSource::Stderr),
        };
        let colon = if context.is_empty() { "" } else { ": " };
        // A separate stream, so that the line does not continue an unfinished line of the guest.
        GuestOutput::new(self.0.clone(), stream)
            .write_bytes(format!("{word} {context}{colon}{}\n", message.strip_suffix('\n').unwrap_or(&message)).as_bytes());
    }
}
