// An HTTP server that answers JSON with JSON. The default export is anything with `fetch(request)`.
import { Hono } from "hono";

// Set by `env` in app.yaml.
const greet = (name) => ({ message: `${process.env.GREETING ?? "Hello"}, ${name}!` });

const app = new Hono();

app.get("/", (c) => c.json(greet("world")));

app.post("/", async (c) => {
  const question = await c.req.json().catch(() => null);
  if (typeof question?.name !== "string") {
    return c.json({ message: 'expected JSON like {"name": "Ada"}' }, 400);
  }
  return c.json(greet(question.name));
});

// `counters` is the link to the Store in app.yaml.
app.post("/visits", async (c) => {
  const response = await fetch("http://counters.internal/visits?add=1", { method: "POST" });
  if (!response.ok) {
    throw new Error(`the Store answered ${response.status}: ${await response.text()}`);
  }
  return c.json({ visits: await response.json() });
});

export default app;
