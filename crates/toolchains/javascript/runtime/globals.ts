/** The globals that libraries look for while they load. Imported before anything else. */
import "./core/stacks.ts";
import "./core/sources.ts";
import * as streams from "web-streams-polyfill";
import { host } from "./core/host.ts";
import { define, refusing, tag, UPSTREAM } from "./core/support.ts";
import { buffer } from "./node/buffer.ts";
import { performance, process } from "./node/process.ts";
import { timers } from "./node/timers.ts";
import { structuredClone } from "./web/clone.ts";
import { CheckedDate } from "./web/date.ts";
import { TextDecoder, TextEncoder } from "./web/encoding.ts";
import { QuotaExceededError } from "./web/errors.ts";
import * as events from "./web/events.ts";
import { fetch } from "./web/fetch.ts";
import { Blob, File, FormData } from "./web/forms.ts";
import { Headers } from "./web/headers.ts";
import { Request, Response } from "./web/messages.ts";
import * as transforms from "./web/transforms.ts";
import { URL, URLSearchParams } from "./web/url.ts";
import { userTiming } from "./web/user-timing.ts";

const classes = {
  ...events,
  ...transforms,
  Blob,
  File,
  FormData,
  Headers,
  QuotaExceededError,
  Request,
  Response,
  TextDecoder,
  TextEncoder,
  URL,
  URLSearchParams,
};
tag(classes);

define(globalThis, {
  ...classes,
  ...streams,
  ...timers,
  Buffer: buffer.Buffer,
  Date: CheckedDate,
  global: globalThis,
  console: {},
  Atomics: refusing("Atomics", "add compareExchange load notify store wait", `a sandbox has one thread; ${UPSTREAM}`),
  fetch,
  navigator: {
    userAgent: `Node.js/${Number.parseInt(process.versions.node, 10)}`,
    platform: "linux",
    hardwareConcurrency: 1,
    language: "en-US",
    languages: ["en-US"],
  },
  performance: define(performance, userTiming),
  process,
  structuredClone,
});

// That of the engine has its seed from the build.
define(Math, { random: host.random });
