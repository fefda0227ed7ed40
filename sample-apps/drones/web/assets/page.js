// Connects the event stream, the map and the controls. Text from drones is only ever assigned to `textContent`.

import { takeOff } from "./flight.js";
import { MapView, Marker } from "./map.js";

// A drone without a report for this time has landed.
const SILENCE_MS = 15_000;
// A stream without a frame for this time is opened again.
const STREAM_TIMEOUT_MS = 4000;
const RECONNECT_MS = 500;
const TRACK_REFRESH_MS = 5000;
const ALERTS_MAX = 5;
const ALERT_LIFETIME_MS = 120_000;
const CHART_SECONDS = 60;
// A browser opens six connections to a host, which carry about as many reports a second on a slow link.
const OWN_DRONES_MAX = 100;
const ALERT_TEXTS = { battery: "battery low", fence: "outside the geofence" };

const element = (id) => document.getElementById(id);
const number = (value) => value?.toLocaleString("en") ?? "–";
const label = (drone) => drone.name || drone.id;

const drones = new Map();
const ownIds = new Set();
const alerts = new Map();
const samples = [];
let cities = [];
let followedId = null;
let track = [];
let landing = new AbortController();

// Leaves equal text alone, so that screen readers do not repeat it.
function setText(target, text) {
  if (target.textContent !== text) target.textContent = text;
}

function showConnection(text) {
  setText(element("connection"), text);
  element("connection").dataset.state = text === "Live" ? "live" : "waiting";
}

// EventSource gives up after an error status, and does not notice a stream that has gone silent.
function connect() {
  const source = new EventSource("/events");
  const reconnect = () => {
    clearTimeout(watchdog);
    source.close();
    showConnection("Reconnecting");
    setTimeout(connect, RECONNECT_MS);
  };
  let watchdog = setTimeout(reconnect, STREAM_TIMEOUT_MS);
  source.onerror = reconnect;
  source.onmessage = (event) => {
    clearTimeout(watchdog);
    watchdog = setTimeout(reconnect, STREAM_TIMEOUT_MS);
    showFrame(JSON.parse(event.data));
  };
}

function showFrame(frame) {
  for (const row of frame.drones) {
    const known = drones.get(row.id);
    if (known?.seq >= row.seq) continue;
    const marker = known?.marker ?? new Marker();
    marker.moveTo(row.lat, row.lon);
    drones.set(row.id, { ...row, marker, isOwn: ownIds.has(row.id) });
  }
  for (const drone of drones.values()) {
    if (!frame.stale && drone.seenAt + SILENCE_MS < frame.now) drones.delete(drone.id);
  }
  showConnection(frame.stale ? "Catching up" : "Live");
  element("empty").hidden = drones.size > 0;
  showStatistics(frame.statistics, frame.now);
  showAlerts(frame.alerts, frame.now);
  showFollowed();
}

function showStatistics(statistics, now) {
  setText(element("drones"), number(drones.size));
  for (const name of ["rate", "lag", "lost"]) setText(element(name), number(statistics[name]));
  element("lost").dataset.state = statistics.lost > 0 ? "some" : "none";
  setText(element("published"), `${number(statistics.published)} reports so far`);
  setText(element("missing"), statistics.dead > 0 ? `${number(statistics.dead)} dead letters` : `${number(statistics.late)} still on their way`);
  for (const row of element("components").children) {
    const instances = statistics.components?.[row.dataset.component]?.instances;
    row.style.setProperty("--instances", instances ?? 0);
    setText(row.querySelector("data"), number(instances));
  }
  if (now - (samples.at(-1)?.now ?? 0) < 1000) return;
  samples.push({ now, rate: statistics.rate ?? 0, lag: statistics.lag ?? 0 });
  samples.splice(0, samples.length - CHART_SECONDS - 1);
  for (const name of ["rate", "lag"]) {
    const top = Math.max(50, ...samples.map((sample) => sample[name]));
    const left = CHART_SECONDS + 1 - samples.length;
    const points = samples.map((sample, index) => `L${left + index} ${19 - (19 * sample[name]) / top}`);
    element(`${name}-chart`).setAttribute("d", `M0 20V19H${left}${points.join("")}V20z`);
  }
}

function showAlerts(added, now) {
  for (const alert of added) {
    const key = `${alert.time}-${alert.id}-${alert.kind}`;
    if (alerts.has(key)) continue;
    const item = document.createElement("li");
    item.className = alert.kind;
    item.appendChild(document.createElement("bdi")).textContent = label(alert);
    item.appendChild(document.createElement("span")).textContent = ALERT_TEXTS[alert.kind];
    element("alerts").prepend(item);
    alerts.set(key, { item, shownAt: now });
  }
  for (const [key, { item, shownAt }] of alerts) {
    if (alerts.size <= ALERTS_MAX && shownAt + ALERT_LIFETIME_MS > now) break;
    item.remove();
    alerts.delete(key);
  }
}

function showFollowed() {
  const drone = drones.get(followedId);
  const hint = followedId ? "The drone that you follow is not flying." : "Pick a dot on the map, or use the arrows.";
  setText(element("followed"), drone ? label(drone) : "");
  setText(element("details"), drone ? `${number(drone.speed)} km/h · battery ${drone.battery} % · report ${number(drone.seq)}` : hint);
}

function follow(id) {
  followedId = id ?? null;
  track = [];
  showFollowed();
  loadTrack();
  // The choice only has to survive a reload, so a failure is not shown.
  fetch("/me", { method: "PUT", body: JSON.stringify({ follow: followedId }) }).catch(() => {});
}

function followNeighbor(step) {
  const ids = [...drones.keys()].sort();
  const index = ids.indexOf(followedId);
  follow(ids.at(index < 0 ? Math.min(step, 0) : (index + step) % ids.length));
}

async function loadTrack() {
  const id = followedId;
  if (!drones.has(id)) return;
  const page = await fetch(`/v1/drones/${id}/track`).then((response) => response.json()).catch(() => ({}));
  if (id === followedId) track = page.items ?? track;
}

function showFlight(text) {
  setText(element("flight"), text);
  if (ownIds.size === 0 && document.activeElement === element("land-all")) element("fly").focus();
  element("land-all").hidden = ownIds.size === 0;
}

async function flyMore() {
  if (ownIds.size >= OWN_DRONES_MAX) return showFlight(`One browser flies ${OWN_DRONES_MAX} drones at most.`);
  try {
    const flight = await takeOff(cities.length > 0 ? cities : await load("/cities.json", "json"), landing.signal);
    flight.ids.forEach((id) => ownIds.add(id));
    showFlight(`Takeoff in ${flight.home.name}. This browser flies ${ownIds.size} drones.`);
    await flight.landed;
    flight.ids.forEach((id) => ownIds.delete(id));
    showFlight(ownIds.size > 0 ? `This browser flies ${ownIds.size} drones.` : "Your drones have landed.");
  } catch (error) {
    showFlight(`No takeoff: ${error.message}.`);
  }
}

async function load(path, form) {
  for (;;) {
    const content = await fetch(path).then((response) => (response.ok ? response[form]() : null)).catch(() => null);
    if (content !== null) return content;
    await new Promise((resolve) => setTimeout(resolve, 2000));
  }
}

element("fly").onclick = flyMore;
element("land-all").onclick = () => {
  landing.abort();
  landing = new AbortController();
};
element("previous").onclick = () => followNeighbor(-1);
element("next").onclick = () => followNeighbor(1);
element("unfollow").onclick = () => follow(null);
showFollowed();
connect();
load("/me", "json").then((me) => (followedId ??= me.follow));
setInterval(loadTrack, TRACK_REFRESH_MS);

cities = await load("/cities.json", "json");
const map = new MapView(element("land"), element("sky"), await load("/europe.path", "text"), cities);
element("sky").onclick = (event) => follow(map.pick(drones.values(), event.offsetX, event.offsetY)?.id);
// Dots move a few pixels a second, so twenty pictures a second look smooth and spare the battery.
setInterval(() => document.hidden || map.drawDrones(drones.values(), drones.get(followedId), track), 50);
