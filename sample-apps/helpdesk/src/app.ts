import { Hono } from "hono";
import { getCookie, setCookie } from "hono/cookie";
import { csrf } from "hono/csrf";
import { type Customer, customerOf, logIn, signUp } from "./customers.ts";
import { loginPage, ticketsPage } from "./pages.ts";
import { attachmentOf, openTicket, ticketsOf } from "./tickets.ts";

const app = new Hono<{ Variables: { customer: Customer } }>();

const isText = (value: unknown, least: number): value is string =>
  typeof value === "string" && value.length >= least && !value.includes("\0");

app.use(csrf());

app.post("/login", async (c) => {
  const { email, password, new: isNew } = await c.req.parseBody();
  if (!isText(email, 3) || !isText(password, 8)) return c.html(loginPage("Enter an address, and a password of 8 or more characters."), 400);
  if (isNew) await signUp(email, password);
  const token = await logIn(email, password);
  if (!token) return c.html(loginPage("The address and the password do not match."), 401);
  setCookie(c, "session", token, { httpOnly: true, sameSite: "Lax", secure: c.req.url.startsWith("https:") });
  return c.redirect("/", 303);
});

app.use(async (c, next) => {
  const customer = await customerOf(getCookie(c, "session"));
  c.header("cache-control", "private, no-store");
  if (!customer) return c.html(loginPage(), c.req.path === "/" ? 200 : 401);
  c.set("customer", customer);
  return next();
});

app.get("/", async (c) => c.html(ticketsPage(c.var.customer, await ticketsOf(c.var.customer.id))));

app.post("/tickets", async (c) => {
  const { customer } = c.var;
  const { subject, file } = await c.req.parseBody();
  const refuse = async (problem: string) => c.html(ticketsPage(customer, await ticketsOf(customer.id), problem), 400);
  if (!isText(subject, 1)) return refuse("Enter a subject.");
  const isOpened = await openTicket(customer.id, subject, file instanceof File && file.name ? file : undefined);
  return isOpened ? c.redirect("/", 303) : refuse("Your credit is too low.");
});

app.get("/tickets/:id{[0-9]{1,9}}/file", async (c) => {
  const bytes = await attachmentOf(c.var.customer.id, c.req.param("id"));
  return bytes ? c.body(bytes, 200, { "content-type": "application/octet-stream", "content-disposition": "attachment" }) : c.notFound();
});

export default app;
