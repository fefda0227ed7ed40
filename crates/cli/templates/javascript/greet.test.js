import assert from "node:assert/strict";
import test from "node:test";
import { greet } from "./greet.js";

test("greets by name", () => {
  assert.deepEqual(greet("Hello", { name: "Ada" }), { message: "Hello, Ada!" });
});
