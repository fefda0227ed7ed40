// `html` escapes every value.
import { html } from "hono/html";
import type { Customer } from "./customers.ts";
import { PRICE_CENTS, type Ticket } from "./tickets.ts";

type Html = ReturnType<typeof html>;

const euros = new Intl.NumberFormat("de-DE", { style: "currency", currency: "EUR" });
const dates = new Intl.DateTimeFormat("de-DE", { dateStyle: "medium", timeStyle: "short", timeZone: "Europe/Berlin" });

const page = (content: Html, problem?: string): Html => html`<!doctype html>
  <html lang="en">
    <meta name="viewport" content="width=device-width">
    <link rel="icon" href="data:,">
    <title>Helpdesk</title>
    <style>
      body { font: 1rem/1.5 system-ui; max-width: 36rem; margin: 3rem auto; padding: 0 1rem }
      label { display: grid; margin-bottom: 1rem }
      input, button { font: inherit; padding: 0.4rem 0.6rem }
      [role="alert"] { color: #b00020 }
    </style>
    <h1>Helpdesk</h1>
    ${problem && html`<p role="alert">${problem}</p>`} ${content}
  </html>`;

export function loginPage(problem?: string): Html {
  const form = html`<form method="post" action="/login">
    <label>Email <input name="email" type="email" required></label>
    <label>Password <input name="password" type="password" minlength="8" required></label>
    <button>Log in</button> <button name="new" value="yes">Sign up</button>
  </form>`;
  return page(form, problem);
}

const row = ({ id, subject, opened, file_name: name }: Ticket): Html =>
  html`<li><time>${dates.format(opened)}</time> <b>${subject}</b> ${name && html`<a href="/tickets/${id}/file" download="${name}">${name}</a>`}</li>`;

export function ticketsPage(customer: Customer, tickets: Ticket[], problem?: string): Html {
  const content = html`<p>${customer.email} has <output>${euros.format(customer.credit_cents / 100)}</output>.</p>
    <form method="post" action="/tickets" enctype="multipart/form-data">
      <label>Subject <input name="subject" required></label>
      <label>Attachment <input name="file" type="file"></label>
      <button>Open a ticket for ${euros.format(PRICE_CENTS / 100)}</button>
    </form>
    <ul>${tickets.map(row)}</ul>`;
  return page(content, problem);
}
