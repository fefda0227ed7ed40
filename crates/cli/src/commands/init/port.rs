//! Guesses `listen.port` from the sources of a program.

use std::collections::BTreeMap;

use model::{
    listen::{Listen, PORT_VARIABLE},
    upstream::Protocol,
};

use super::project::{Source, code_lines};

/// The port of a program that reads `PORT`, or names no port itself.
pub const USUAL_PORT: u16 = 8080;

/// The first port that follows one of `starts`, which are written without spaces.
pub fn after(sources: &[Source], starts: &[impl AsRef<str>]) -> Option<u16> {
    let before_tests = |source| code_lines(source).map(|(line, _)| line).take_while(|line| line.trim() != "mod tests {");
    let has_start = |text: String| starts.iter().any(|start| text.contains(start.as_ref()));
    let candidates = sources.iter().filter(|source| has_start(source.text.replace(' ', "")));
    candidates.flat_map(|source| before_tests(&source.text)).find_map(|line| {
        let line = line.replace(' ', "");
        let rests = starts.iter().flat_map(|start| line.match_indices(start.as_ref()).map(|(at, found)| &line[at + found.len()..]));
        rests.filter_map(|rest| rest.split(|letter: char| !letter.is_ascii_digit()).next()?.parse().ok()).find(|port| *port != 0)
    })
}

/// `listen`, and what the user must check if the port is a guess. `listen` sets `PORT`, so it takes that variable out of `env`.
pub fn listen(protocol: Protocol, env: &mut BTreeMap<String, String>, in_sources: Option<u16>) -> (Option<Listen>, Option<String>) {
    let port = env.remove(PORT_VARIABLE).and_then(|port| port.parse().ok()).or(in_sources);
    let hint = || format!("the sources name no port; unless the program listens on {USUAL_PORT} or reads PORT, correct `listen.port`");
    (Some(Listen { port: port.unwrap_or(USUAL_PORT), protocol }), port.is_none().then(hint))
}
