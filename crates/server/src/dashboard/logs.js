// The stream of log lines.

let logStream = new AbortController();
let logKey = "", logCount = 0, logTimer = 0;

// A stream covers the workers that ran at its start, so it is opened again when they change, and after it ended.
async function followLogs(sessionSignal) {
  const query = { follow: true, tail: LINES_MAX, app: state.selected, access: $("access").checked };
  if (!$("checks").checked) query.noHealthChecks = true;
  // Among thousands of nodes some always change.
  const placed = new Set(isLarge() && state.selected ? state.apps.flatMap(app => app.status.instances.map(({ node }) => node)) : []);
  const nodes = state.nodes.filter(node => !isLarge() || placed.has(node.name));
  const key = JSON.stringify([query, nodes.map(node => [node.id, node.workerPid, node.state])]);
  if (key === logKey) return;
  logKey = key;
  logStream.abort();
  logStream = new AbortController();
  const signal = AbortSignal.any([sessionSignal, logStream.signal]);
  if ((state.user.namespace || isLarge()) && !state.selected) return resetLogs("Select an app to see its logs.");
  try {
    const response = await request("v1/logs", query, signal);
    resetLogs("No lines yet.");
    for await (const lines of readLines(response)) appendLogs(lines.map(line => JSON.parse(line)));
  } catch (error) {
    if (error instanceof ApiError && !signal.aborted) resetLogs(`No logs: ${error.message}`);
  }
  if (!signal.aborted) logKey = "";
}

function resetLogs(note) {
  Object.assign(state, { logs: [], logNote: note });
  renderLogs();
}

function appendLogs(entries) {
  const stamped = entries.map(entry => ({ at: new Date().toISOString(), ...entry, key: ++logCount }));
  state.logs = [...state.logs, ...stamped].sort((a, b) => Date.parse(a.at) - Date.parse(b.at)).slice(-LINES_MAX);
  logTimer ||= setTimeout(() => { logTimer = 0; renderLogs(); }, 200);
}

function renderLogs() {
  if (!$("pause").checked) patch($("logs"), state.logs.length ? state.logs.map(logView) : [h("li", "empty", state.logNote)]);
}

function logView(entry) {
  const line = (tone, source, text) =>
    h("li", { "data-key": entry.key, class: tone }, timestamp(entry.at), h("span", "", h("b", { title: entry.node ?? "" }, source), ` ${text}`));
  switch (entry.type) {
    case "line": return line(entry.stream === "host" ? "warn" : "", entry.component, withoutColors(entry.text));
    case "access": return line(entry.failure ? "bad" : "quiet", entry.component ?? "gateway",
      `${withCode(entry.status, entry.code)} ${entry.method} ${entry.host}${entry.path} ${(entry.durationMicros / 1000).toFixed(1)} ms`);
    case "absent": return entry.node === "*" ? line("warn", "log", entry.reason) : line("bad", entry.node, `its log is missing: ${entry.reason}`);
    case "dropped": return line("warn", entry.component ?? "log", `${count(entry.lines, "line")} dropped`);
  }
}
