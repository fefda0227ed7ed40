// Connects the app to the host. tools/build.js puts `load`, which evaluates the app, and `origins` before this code.
import { getEnvironment } from "wasi:cli/environment@0.2.10";

// The build evaluates the app and saves the memory, so that a sandbox starts at once. Settings and random numbers do not
// exist then: an app that asks for them at the top level of a module is evaluated in each sandbox instead.
let isBuilding = true;
let needsSandbox = false;
let app;
let env;

function requireSandbox() {
  if (!isBuilding) return;
  needsSandbox = true;
  throw new Error("not available during the build");
}

globalThis.process = {
  get env() {
    requireSandbox();
    return (env ??= Object.fromEntries(getEnvironment()));
  },
};

for (const [owner, name] of [[Math, "random"], [crypto, "getRandomValues"], [crypto, "randomUUID"]]) {
  const original = owner[name].bind(owner);
  owner[name] = (...values) => (requireSandbox(), original(...values));
}

// An error with its stack, in files and lines of the sources.
function describe(error) {
  if (!(error instanceof Error)) return error;
  const frames = [...(error.stack ?? "").matchAll(/bundle\.js:(\d+):\d+$/gm)].flatMap(([, line]) => {
    const file = origins.files[origins.file[line - 1]];
    return file && file !== "<stdin>" ? [`    at ${file}:${origins.line[line - 1]}`] : [];
  });
  const cause = error.cause instanceof Error ? [`caused by ${error.cause}`] : [];
  return [`${error}`, ...frames, ...cause].join("\n");
}

for (const level of ["debug", "log", "info", "warn", "error"]) {
  const original = console[level].bind(console);
  console[level] = (...values) => original(...values.map(describe));
}

async function evaluate() {
  let found;
  await load((exported) => (found = exported));
  if (typeof found?.fetch !== "function") throw new TypeError("the default export of the app has no method `fetch`");
  return found;
}

async function respond(event) {
  isBuilding = false;
  try {
    app ??= await evaluate();
    return await app.fetch(event.request, process.env, event);
  } catch (error) {
    console.error(error);
    return new Response("Internal Server Error", { status: 500 });
  }
}

addEventListener("fetch", (event) => event.respondWith(respond(event)));

try {
  const evaluated = await evaluate();
  if (!needsSandbox) app = evaluated;
} catch (error) {
  if (!needsSandbox) throw describe(error);
}
