// Drones that this browser flies. They report to the same API as all others, with the token of a flight instead of the fleet's key.

const INTERVAL_MS = 1000;
const TIME_LAPSE = 600;
const SPEED_KMH = 110;
const KM_PER_DEGREE = 111.2;

const sleep = (millis) => new Promise((resolve) => setTimeout(resolve, millis));
const anyOf = (list) => list[Math.floor(Math.random() * list.length)];

// Starts twenty drones in one city. `landed` resolves when the last one has stopped: on `signal`, or before the token expires.
export async function takeOff(cities, signal) {
  const response = await fetch("/v1/flights", { method: "POST" }).catch(() => null);
  if (!response) throw new Error("the server does not answer");
  const flight = await response.json();
  if (!response.ok) throw new Error(flight.error?.message ?? flight.error);
  const end = AbortSignal.any([signal, AbortSignal.timeout((flight.seconds - 10) * 1000)]);
  const home = anyOf(cities);
  const drones = flight.ids.map(async (id, index) => {
    await sleep((index * INTERVAL_MS) / flight.ids.length);
    await fly({ id, name: `${home.name} guest ${index + 1}`, lat: home.lat, lon: home.lon }, cities, flight.token, end);
  });
  return { ids: flight.ids, home, landed: Promise.all(drones) };
}

async function fly(drone, cities, token, end) {
  let goal = anyOf(cities);
  const stepKm = (SPEED_KMH * TIME_LAPSE * INTERVAL_MS) / 3_600_000;
  for (let seq = 1; !end.aborted; seq++) {
    const pause = sleep(INTERVAL_MS);
    const report = { ...drone, seq, time: Date.now(), uptime: (seq * TIME_LAPSE * INTERVAL_MS) / 1000, battery: 100 - (Math.floor(seq / 3) % 90) };
    if (!(await deliver(report, token, end))) return;
    const north = goal.lat - drone.lat;
    const east = goal.lon - drone.lon;
    const share = Math.min(1, stepKm / (KM_PER_DEGREE * Math.hypot(north, east * Math.cos((drone.lat * Math.PI) / 180))));
    drone.lat += north * share;
    drone.lon += east * share;
    if (share === 1) goal = anyOf(cities);
    await pause;
  }
}

// Repeats a report with the same key until it is accepted. False if it never will be.
async function deliver(report, token, end) {
  const headers = { authorization: `Bearer ${token}`, "content-type": "application/json", "idempotency-key": String(report.seq) };
  while (!end.aborted) {
    const request = { method: "POST", headers, body: JSON.stringify(report), signal: AbortSignal.timeout(10_000) };
    const status = await fetch("/v1/positions", request).then((response) => response.status, () => 0);
    if (status === 202) return true;
    if ([400, 401, 403].includes(status)) return false;
    await sleep(500);
  }
  return false;
}
