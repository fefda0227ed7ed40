// What Node.js 25 and 26 have added.
import { AsyncLocalStorage } from "node:async_hooks";
import buffer from "node:buffer";
import { randomUUIDv7 } from "node:crypto";
import fs from "node:fs";
import http from "node:http";
import { setImmediate } from "node:timers/promises";
import util from "node:util";
import { failure } from "./failure.ts";

export const majorVersion = () => Number.parseInt(process.versions.node, 10) >= 26;

export function language() {
  const map = new Map([["a", 1]]);
  return [
    [map.getOrInsert("a", 2), map.getOrInsertComputed("b", () => 3)],
    [...Object(Iterator).concat([1], new Set([2]))],
    [Uint8Array.fromBase64("YWI=").toHex(), Uint8Array.of(251).toBase64({ alphabet: "base64url" })],
  ];
}

export function errorClasses() {
  const event = new ErrorEvent("error", { message: "broken", lineno: 3 });
  try {
    return crypto.getRandomValues(new Uint8Array(65_537));
  } catch (error) {
    const { name, code, quota } = Object(error);
    return [event.message, event.lineno, event.filename, error instanceof Object(globalThis).QuotaExceededError, name, code, quota];
  }
}

export function timeInUuid() {
  const [before, id, after] = [Date.now(), randomUUIDv7(), Date.now()];
  const time = Number.parseInt(id.replace("-", "").slice(0, 12), 16);
  return [/^.{14}7.{4}[89ab].{16}$/.test(id), before <= time && time <= after];
}

export function storageScopes() {
  const storage = new AsyncLocalStorage<string>({ name: "users", defaultValue: "nobody" });
  const inScope = () => {
    using _scope = storage.withScope("ada");
    return storage.getStore();
  };
  return [storage.name, storage.getStore(), inScope(), storage.getStore(), storage.exit(() => storage.getStore())];
}

export async function smallMembers() {
  Object(util).markPromiseAsHandled(Promise.reject(new Error("nobody catches this")));
  await setImmediate();
  return [
    ["a", "a b", 1].map((name) => Object(http).isValidHeaderName(name)),
    ["ä", "a\n", 1, undefined].map((value) => Object(http).isValidHeaderValue(value)),
    ["ÿ", "€"].map((value) => Object(buffer).isLatin1(value)),
    await Object(fs).openAsBlobSync("public/hello.txt").text(),
    await failure(() => Object(util).markPromiseAsHandled({})),
  ];
}
