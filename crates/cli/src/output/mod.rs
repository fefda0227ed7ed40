//! Formats API answers: tables, plans, rollouts, log lines and `-o`.
//!
//! Pure: makes no request and writes to no terminal. Start with [`views`] for tables, [`progress`] for changes,
//! [`format`] for `-o`.

pub mod age;
pub mod cluster;
pub mod columns;
pub mod format;
pub mod log_lines;
pub mod objects;
pub mod pending;
pub mod plan_text;
pub mod profile;
pub mod progress;
pub mod queues;
pub mod release;
#[cfg(test)]
pub mod samples;
pub mod sanitize;
pub mod stores;
pub mod style;
pub mod table;
pub mod urls;
pub mod usage;
pub mod views;
pub mod volumes;
pub mod yaml;
