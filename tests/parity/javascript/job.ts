// Runs as a Job, with what it should do as its argument.
import { pbkdf2Sync } from "node:crypto";
import { setTimeout as sleep } from "node:timers/promises";
import { Worker } from "node:worker_threads";
import { failure } from "./probes/failure.ts";

const TASKS: Record<string, () => unknown> = {
  async exit() {
    setInterval(() => {}, 1000).unref();
    await sleep(1);
    setTimeout(() => console.log({ last: true }), 1);
    process.exitCode = 3;
  },
  reject: () => void Promise.reject(new Error("nobody catches this")),
  hash: () => pbkdf2Sync("password", "salt", 2 ** 31 - 1, 32, "sha256"),
  draw: () => console.log(Math.random()),
  async refusals() {
    const swedish = ["sv", "SE"].join("-").toUpperCase();
    console.log(await failure(() => new Worker("./other.js")), await failure(() => (1).toLocaleString(swedish)));
  },
};

await TASKS[process.argv[2]]();
