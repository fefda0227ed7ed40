// An HTTP server that answers JSON with JSON. Put your logic into greet.js.
import { getEnvironment } from "wasi:cli/environment@0.2.10";
import { greet } from "./greet.js";

addEventListener("fetch", (event) => event.respondWith(answer(event.request)));

async function answer(request) {
  let question = { name: "world" };
  if (request.method !== "GET" && request.method !== "HEAD") {
    try {
      question = await request.json();
    } catch (error) {
      return Response.json({ message: `invalid JSON: ${error.message}` }, { status: 400 });
    }
  }
  // Set by `env` in app.yaml.
  const { GREETING = "Hello" } = Object.fromEntries(getEnvironment());
  return Response.json(greet(GREETING, question));
}
