// Options of the HTTP client and its agents.
import { once } from "node:events";
import http from "node:http";
import { json, text } from "node:stream/consumers";
import { failure } from "./failure.ts";

const peer = process.env.PEER;

async function answer(request: http.ClientRequest): Promise<string> {
  return text((await once(request, "response"))[0]);
}

export async function agentLimitsRequests() {
  const agent = new http.Agent({ maxSockets: 1 });
  const events: string[] = [];
  const requests = [0, 1, 2].map((at) => {
    const request = http.request(`${peer}/echo`, { agent, method: "POST", headers: { "content-type": "application/json" } });
    request.on("socket", () => events.push(`socket ${at}`)).write("[");
    return request.end(`${at}]`);
  });
  const counts = [agent.sockets, agent.requests].map((lists) => Object.values(lists).flat().length);
  const dropped = failure(() => answer(http.get(`${peer}/empty`, { agent }).destroy()));
  const note = (body: string): number => events.push(body);
  await Promise.all(requests.map((request) => answer(request).then(note)));
  return [counts, events.filter((event) => !event.startsWith("socket")), await dropped];
}

export async function agentSubclass() {
  const seen: unknown[] = [];
  const agent = new http.Agent({ timeout: 20 });
  const create = Object(agent).createConnection;
  Object(agent).createConnection = (options: http.RequestOptions, done: unknown) => {
    seen.push(options.host);
    return create.call(agent, options, done);
  };
  const request = http.get(`${peer}/never`, { agent });
  await once(request, "timeout");
  return [seen, await failure(() => answer(request.destroy()))];
}

export async function requestOptions() {
  const { hostname, port } = new URL(`${peer}`);
  const headers = { "X-List": ["a", "b"], "x-unique": ["c", "d"], cookie: ["e=1", "f=2"] };
  const request = http.get({ hostname, defaultPort: port, path: "/headers", headers, uniqueHeaders: ["x-unique"] });
  const received = Object(await json((await once(request, "response"))[0]));
  return [
    request.getRawHeaderNames(),
    Object.keys(headers).map((name) => received[name.toLowerCase()]),
    await failure(() => answer(http.get(`${peer}/cookies`, { maxHeaderSize: 20 }))),
    await failure(() => http.get("https://localhost/")),
    await failure(() => http.get(`${peer}`, { method: "A B" })),
  ];
}

export async function abortBeforeSocket() {
  const request = http.get(`${peer}/never`);
  request.abort();
  return once(request, "close");
}
