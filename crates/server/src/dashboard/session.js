// Everything that runs between login and logout while the tab is visible, and the handlers of the user's input.

// Longer than an election, so that a change of leader raises no alarm.
const SILENCE_MAX_MS = 5000;

let session = new AbortController();
let lastAnswer = null;
// Runs once, when the page that was navigated to has been drawn.
let onArrival = () => location.hash && $(location.hash.slice(1))?.scrollIntoView();

function start() {
  session.abort();
  if (document.body.hasAttribute("data-needs-token") && !sessionStorage.getItem("token")) return showLogin("");
  const { signal } = session = new AbortController();
  $("login").hidden = true;
  // A hidden tab makes no requests and holds no stream.
  if (document.hidden) return;
  logKey = "";
  repeat(signal, () => refresh(signal).catch(error => signal.aborted || showFailure(error)));
  // Separate, because these reads wait for lost workers, and while the storage group has no majority.
  repeat(signal, () => refreshTraffic(signal));
  repeat(signal, () => refreshStorage(signal));
}

async function refresh(signal) {
  if (!state.user) {
    const [user, server, { paths }] = await Promise.all(["v1/whoami", "v1/version", "openapi.json"].map(path => read(path, {}, signal)));
    // After an outage the server may be another cluster, with other sequence numbers.
    Object.assign(state, { user, server, paths, events: [], selected: selectedBy(user) });
    logKey = "";
  }
  const nodesRead = read("v1/nodes", {}, signal);
  const [view, nodes, cluster] = await Promise.all([
    state.selected ? readApp(state.selected, signal) : readOverview(nodesRead, signal),
    nodesRead,
    read("v1/cluster", {}, signal),
  ]);
  signal.throwIfAborted();
  const hasLeader = nodes.silence <= SILENCE_MAX_MS;
  Object.assign(state, view, {
    isLoaded: true,
    apps: view.apps.map(app => ({ ...app, id: idOf(app.metadata) })),
    nodes: nodes.items,
    leader: hasLeader ? cluster.leader : "",
    events: [...state.events, ...view.events].slice(-LINES_MAX),
  });
  lastAnswer = new Date();
  if (hasLeader) showConnection("good", "Live", "");
  else showConnection("warn", "No leader", "This server has no leader. What it shows may be out of date.");
  render();
  onArrival?.();
  onArrival = null;
  if (!state.absence) followLogs(signal);
  if (state.hasMoreApps) await refresh(signal);
}

const readEvents = async (app, signal) => (await read("v1/events", { app, after: state.events.at(-1)?.sequence }, signal)).items;

async function readOverview(nodesRead, signal) {
  const summary = isLarge(state.nodes.length ? state.nodes : (await nodesRead).items);
  // Thousands of apps take a while, so their first page is drawn alone.
  const appsRead = state.isLoaded
    ? list("v1/apps", signal, { summary }).then(items => ({ items }))
    : read("v1/apps", { summary, namespace: state.user.namespace }, signal);
  const [apps, jobs, events] = await Promise.all([appsRead, readJobs(signal), readEvents("", signal)]);
  return { apps: apps.items, hasMoreApps: Boolean(apps.next), jobs, events };
}

async function readApp(id, signal) {
  const absent = absence => ({ absence, apps: [], jobs: [], revisions: [], revisionsKey: "", events: [] });
  if (!/^([a-z0-9-]+\/)?[a-z0-9-]+$/.test(id)) return absent("this is not the name of an app");
  try {
    const app = await read(pathOf("apps", id), {}, signal);
    if (app.status.job) return { ...absent(""), jobs: [app], events: await readEvents(id, signal) };
    // The server compares all revisions for their list, so it is read only after a change.
    const revisionsKey = [app.metadata.resourceVersion, app.status.wanted, app.status.serving, app.status.rollout.phase].join();
    const revisions = revisionsKey === state.revisionsKey ? state.revisions : (await read(`${pathOf("apps", id)}/revisions`, {}, signal)).items;
    return { absence: "", apps: [app], jobs: [], revisions, revisionsKey, events: await readEvents(id, signal) };
  } catch (error) {
    if ([400, 403, 404].includes(error.status)) return absent(error.message);
    throw error;
  }
}

async function refreshTraffic(signal) {
  // The name of the selected app depends on the user.
  if (state.absence || (state.selected && !state.user && !state.isLoaded)) return;
  const found = await read("v1/traffic", { app: state.selected }, signal).then(
    answer => ({ traffic: parseTraffic(answer), trafficNote: "" }),
    error => ({ trafficNote: `Not up to date: ${error.message}` }));
  if (signal.aborted) return;
  Object.assign(state, found);
  render();
  // Workers sample their counters only every few seconds.
  await sleep(REFRESH_MS);
}

// Shows the page of the current URL, unless only its fragment has changed.
function navigate() {
  if (selectedBy(state.user) === state.selected) return;
  Object.assign(state, emptyView(state.user));
  // Without the server, the previous page would stay under the new URL.
  if (!state.user) [$("cluster").hidden, lastAnswer] = [true, null];
  $("pause").checked = false;
  renderLogs();
  onArrival = () => {
    $("summary").querySelector("h2").focus({ preventScroll: true });
    scrollTo(0, history.state?.scrollY ?? 0);
  };
  if ($("login").hidden) start();
}

function visit(url) {
  // The last known state is worth more than an empty page.
  if (!state.user) return;
  history.replaceState({ scrollY }, "");
  history.pushState(null, "", url);
  navigate();
}

function showConnection(tone, label, alert) {
  patch($("connection"), [label && badge(tone, label)]);
  setText($("alert"), alert);
  $("alert").className = tone;
  $("cluster").classList.toggle("outdated", Boolean(alert));
}

function showFailure(error) {
  if (error.status === 401) return showLogin(sessionStorage.getItem("token") ? error.message : "");
  state.user = null;
  const cause = error instanceof ApiError ? `The server reports an error: ${error.message}.` : "The server does not answer.";
  showConnection("bad", "Offline", `${cause} ${lastAnswer ? `This is the state of ${clock(lastAnswer)}. ` : ""}Retrying…`);
}

function showLogin(refusal) {
  session.abort();
  sessionStorage.removeItem("token");
  state = emptyState();
  lastAnswer = null;
  $("pause").checked = false;
  document.title = "Shoal";
  for (const element of document.querySelectorAll("#server, #user, #sections, #summary, #release, #traffic-note, ul[id]")) element.replaceChildren();
  $("cluster").hidden = $("logout").hidden = true;
  showConnection("", "", "");
  setText($("refusal"), refusal);
  $("login").hidden = false;
  $("token").focus();
}

$("login").addEventListener("submit", event => {
  event.preventDefault();
  const token = $("token").value.trim();
  $("token").value = "";
  // `fetch` rejects other characters in a header, which would look like a server that does not answer.
  if (!/^[!-~]+$/.test(token)) return showLogin("this is not a token");
  sessionStorage.setItem("token", token);
  start();
});
$("logout").addEventListener("click", () => showLogin(""));
$("cluster").addEventListener("click", event => {
  const { target } = event;
  if (target.dataset.peek) togglePeek(target.dataset.peek, session.signal);
  // With a modifier key the browser opens a tab or a window.
  if (!("page" in target.dataset) || event.ctrlKey || event.metaKey || event.shiftKey) return;
  event.preventDefault();
  visit(target.href);
});
for (const id of ["filter", "node-filter"]) $(id).addEventListener("input", render);
for (const id of ["access", "checks"]) $(id).addEventListener("change", () => state.user && followLogs(session.signal));
$("pause").addEventListener("change", renderLogs);
document.addEventListener("keydown", ({ key }) => key === "Escape" && state.selected && visit(location.pathname));
addEventListener("popstate", navigate);
document.addEventListener("visibilitychange", () => $("login").hidden && start());
start();
