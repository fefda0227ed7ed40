// The API of a shop and the consumer of its orders, on QuickJS. It counts every write, so that `cargo xtask rehearse` sees one that
// was applied twice. This engine has no TextEncoder, URL or fetch; all texts are ASCII.
import { getEnvironment } from "wasi:cli/environment@0.3.2";
import { waitFor } from "wasi:clocks/monotonic-clock@0.3.2";
import { send } from "wasi:http/client@0.3.2";
import { Fields, Request, Response } from "wasi:http/types@0.3.2";

const SEARCH_MS = 500;

// A feed ends after this time and the browser opens the next one, so that no feed keeps an instance from stopping.
const FEED_SECONDS = 10;

export const handler = {
  async handle(request) {
    const settings = Object.fromEntries(getEnvironment());
    const [path] = request.getPathWithQuery().split("?");
    if (path === "/ship") return ship(request);
    if (path === "/health") return respond(200, "");
    if (settings.RELEASE === "broken") return respond(500, "this release is broken");
    if (path === "/api/release") return respond(200, settings.RELEASE);
    if (path === "/api/search") return sleep(SEARCH_MS).then(() => respond(200, "[]"));
    if (path === "/api/feed") return feed(Number(settings.FEED_SECONDS ?? FEED_SECONDS));
    if (path === "/api/login") return respond(hasKey(request, settings) ? 200 : 401, "");
    const [, id] = path.match(/^\/api\/orders\/([\w-]+)$/) ?? [];
    if (!id) return respond(404, "no such path");
    if (request.getMethod().tag !== "post") return relay(await call("get", "orders", `/${id}`));
    return hasKey(request, settings) ? order(id) : respond(401, "wrong key");
  },
};

// Two keys are valid, so that clients can change theirs without a failed request.
function hasKey(request, { KEY, NEXT_KEY }) {
  const key = header(request, "x-api-key");
  return key !== "" && (key === KEY || key === NEXT_KEY);
}

async function order(id) {
  const stored = await call("post", "orders", `/${id}?add=1`);
  if (stored.status !== 200) return relay(stored);
  const published = await call("post", "queue", "/placed", JSON.stringify({ order: { id } }));
  return published.status === 202 ? respond(201, id) : relay(published);
}

// A message without `order` throws, which ends the sandbox with every other message in it.
async function ship(request) {
  const event = header(request, "ce-id");
  const message = JSON.parse(await read(Request, request));
  if (message.takesMs) await sleep(message.takesMs);
  return relay(await call("post", "shipped", `/${message.order.id}/${event}?add=1`));
}

// Server-sent events: the orders as they are stored.
async function feed(seconds) {
  const listed = await call("get", "orders", "/?limit=1");
  if (listed.status !== 200) return relay(listed);
  async function* events(revision, end) {
    yield encode("retry: 100\n\n");
    while (Date.now() < end) {
      await sleep(250);
      const changes = await call("get", "orders", `/?since=${revision}&wait=2s`);
      if (changes.status !== 200) return;
      const page = JSON.parse(changes.body);
      revision = page.revision;
      yield encode(page.items.map((item) => `data: ${item.key}\n\n`).join("") || ":\n\n");
    }
  }
  return stream(200, "text/event-stream", events(JSON.parse(listed.body).revision, Date.now() + seconds * 1000));
}

async function call(method, link, path, body) {
  const [request, sent] = Request.new(new Fields(), body ? once(body) : null, success(), null);
  sent.drop();
  request.setMethod({ tag: method });
  request.setScheme({ tag: "HTTP" });
  request.setAuthority(`${link}.internal`);
  request.setPathWithQuery(path);
  try {
    const response = await send(request);
    return { status: response.getStatusCode(), body: await read(Response, response) };
  } catch (error) {
    return { status: 502, body: `${link}: ${JSON.stringify(error.payload ?? String(error))}` };
  }
}

async function read(Message, message) {
  const [chunks, trailers] = Message.consumeBody(message, success());
  let text = "";
  for await (const chunk of chunks) text += decode(chunk);
  trailers.drop();
  return text;
}

function stream(status, type, chunks) {
  const [response, sent] = Response.new(Fields.fromList([["content-type", encode(type)]]), chunks, success());
  sent.drop();
  response.setStatusCode(status);
  return response;
}

const respond = (status, text) => stream(status, "text/plain", once(text));
const relay = ({ status, body }) => respond(status, body);
const header = (request, name) => decode(request.getHeaders().get(name)[0] ?? []);
const once = (text) => (text ? [encode(text)] : [])[Symbol.iterator]();
const success = () => Promise.resolve({ tag: "ok", val: null });
const sleep = (milliseconds) => waitFor(BigInt(milliseconds) * 1_000_000n);
const encode = (text) => Uint8Array.from(text, (character) => character.charCodeAt(0));
const decode = (bytes) => Array.from(bytes, (byte) => String.fromCharCode(byte)).join("");
