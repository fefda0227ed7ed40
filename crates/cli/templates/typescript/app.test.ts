import assert from "node:assert/strict";
import test from "node:test";
import app from "./app.ts";

test("greets by name", async () => {
  process.env.GREETING = "Moin";
  const response = await app.request("/", { method: "POST", body: '{"name": "Ada"}' });
  assert.deepEqual(await response.json(), { message: "Moin, Ada!" });
});

test("counts visits in the Store", async (t) => {
  t.mock.method(globalThis, "fetch", async () => new Response("7"));
  const response = await app.request("/visits", { method: "POST" });
  assert.deepEqual(await response.json(), { visits: 7 });
});
