// The service of `bench javascript`: CORS, a check of a header, and a list of 2 kB.
import { Hono } from "hono";
import { cors } from "hono/cors";

const orders = Array.from({ length: 200 }, (_, id) => ({
  id,
  customer: `customer ${id}`,
  status: id % 2 ? "open" : "paid",
  total: id * 1.5,
  tags: ["a", "b"],
}));

const app = new Hono();
app.get("/", (c) => c.text("EDITION"));
app.use("/orders", cors(), async (c, next) => (c.req.header("authorization") === "Bearer t" ? next() : c.json({}, 401)));
app.get("/orders", (c) => {
  const status = c.req.query("status");
  const found = orders.filter((order) => order.status === status).slice(0, 20);
  return c.json(found.map((order) => ({ ...order, url: `/orders/${order.id}` })));
});

export default app;
