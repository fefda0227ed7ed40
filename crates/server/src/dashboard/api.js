// Reads of the public API.

const REFRESH_MS = 1000;
// A server that takes longer counts as not answering.
const TIMEOUT_MS = 5000;

class ApiError extends Error {
  constructor(status, detail) {
    super(detail ? `${detail.message} (${detail.code})` : `status ${status}`);
    this.status = status;
  }
}

async function request(path, query, signal) {
  const token = sessionStorage.getItem("token");
  // `stale` reads answer without a leader, which is when this page is needed most.
  const parameters = new URLSearchParams([...Object.entries(query).filter(([, value]) => value), ["consistency", "stale"]]);
  const response = await fetch(`${path}?${parameters}`, { signal, cache: "no-store", headers: token ? { authorization: `Bearer ${token}` } : {} });
  if (response.ok) return response;
  throw new ApiError(response.status, (await response.json().catch(() => ({}))).error);
}

async function read(path, query, signal) {
  const response = await request(path, query, AbortSignal.any([signal, AbortSignal.timeout(TIMEOUT_MS)]));
  return { ...await response.json(), silence: Number(response.headers.get("shoal-silence")) };
}

async function list(path, signal, query = {}) {
  const items = [];
  let after;
  do {
    const page = await read(path, { ...query, namespace: state.user.namespace, after }, signal);
    items.push(...page.items);
    after = page.next;
  } while (after);
  return items;
}

const sleep = ms => new Promise(resolve => setTimeout(resolve, ms));

// Runs `step` until `signal` aborts. The pause grows with the duration of a step, to limit the load on a large cluster.
async function repeat(signal, step) {
  while (!signal.aborted) {
    const start = performance.now();
    await step();
    const [factor, max] = isLarge() ? [5, 15] : [2, 5];
    await sleep(Math.min(REFRESH_MS + factor * (performance.now() - start), max * REFRESH_MS));
  }
}

async function* readLines(response) {
  const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
  let rest = "";
  for (let chunk = await reader.read(); !chunk.done; chunk = await reader.read()) {
    const lines = (rest + chunk.value).split("\n");
    rest = lines.pop();
    yield lines.filter(Boolean);
  }
}

function pathOf(kind, id) {
  const [namespace, name] = partsOf(id).map(encodeURIComponent);
  return `v1/namespaces/${namespace}/${kind}/${name}`;
}
