// Serves handlers.json with each router of Node.js, and prints `NAME PORT` for each. A handler names its guard in `x-guard`.

import { readFileSync } from "node:fs";
import { createServer, type RequestListener } from "node:http";
import type { AddressInfo } from "node:net";
import { getRequestListener } from "@hono/node-server";
import express from "express";
import fastify from "fastify";
import { Hono } from "hono";

type Handler = { path: string; guard: string; exact?: boolean; method?: string };

const handlers: Handler[] = JSON.parse(readFileSync("handlers.json", "utf8"));

function withExpress(): RequestListener {
  const app = express().set("env", "test");
  for (const { path, guard, exact, method } of handlers) {
    const router = express.Router();
    router[method ? "post" : "all"](exact ? "/" : /.*/, (_, response) => response.set("x-guard", guard).end());
    app.use(path, router);
  }
  return app;
}

async function withFastify(isLenient: boolean): Promise<RequestListener> {
  const lenient = { caseSensitive: false, ignoreTrailingSlash: true, ignoreDuplicateSlashes: true, useSemicolonDelimiter: true };
  const app = fastify({ routerOptions: isLenient ? lenient : {} });
  for (const { path, guard, exact, method } of handlers) {
    for (const url of exact ? [path] : [path, `${path}/*`]) {
      const methods = (method ? [method] : ["GET", "POST"]).filter((method) => !app.hasRoute({ method, url }));
      app.route({ method: methods, url, handler: (_, reply) => reply.header("x-guard", guard).send() });
    }
  }
  await app.ready();
  return app.routing;
}

function withHono(): RequestListener {
  const app = new Hono();
  for (const { path, guard, exact, method } of handlers) {
    app.on(method ?? "ALL", exact ? path : `${path}/*`, (context) => context.body(null, 200, { "x-guard": guard }));
  }
  return getRequestListener(app.fetch);
}

const withUrl: RequestListener = ({ url = "", method: given }, response) => {
  const pathname = URL.canParse(url, "http://localhost") ? new URL(url, "http://localhost").pathname : "";
  const matches = ({ path, exact, method }: Handler) =>
    (method ?? given) === given && new RegExp(`^${path}${exact ? "$" : "(/|$)"}`).test(pathname);
  response.setHeader("x-guard", handlers.find(matches)?.guard ?? "open").end();
};

const listeners = {
  express: withExpress(),
  fastify: await withFastify(false),
  "fastify-lenient": await withFastify(true),
  hono: withHono(),
  url: withUrl,
};
for (const [name, listener] of Object.entries(listeners)) {
  const server = createServer(listener).listen(0, "127.0.0.1", () => console.log(name, (server.address() as AddressInfo).port));
}
