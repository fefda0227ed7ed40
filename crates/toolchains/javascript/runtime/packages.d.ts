/** The packages without types of their own. */
declare module "node-inspect-extracted" {
  export { format, formatWithOptions, inspect, stripVTControlCharacters } from "node:util";
}

declare module "@pkgjs/parseargs" {
  export function parseArgs(settings?: object): object;
}

declare module "event-target-shim" {
  export const Event: typeof globalThis.Event;
  export const EventTarget: typeof globalThis.EventTarget;
  export function setErrorHandler(handler: (error: unknown) => void): void;
  export function setWarningHandler(handler: () => void): void;
  /** Added by build/setup.ts. */
  export default function listsOf(target: object): Record<string, { listeners: { callback: unknown }[] } | undefined>;
}

declare module "unenv/node/constants" {
  import real from "node:constants";
  export default real;
}

declare module "unenv/node/diagnostics_channel" {
  import real from "node:diagnostics_channel";
  export default real;
}

declare module "unenv/node/os" {
  import real from "node:os";
  export default real;
}

declare module "unenv/node/punycode" {
  import real from "node:punycode";
  export default real;
}

declare module "unenv/node/zlib" {
  export { constants } from "node:zlib";
}

declare module "unenv/node/internal/http/constants" {
  export { METHODS, STATUS_CODES } from "node:http";
}
