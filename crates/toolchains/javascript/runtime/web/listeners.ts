/** Makes the listeners of an `EventTarget` behave as in Node.js, and lists them. */
import listsOf, { setErrorHandler, setWarningHandler } from "event-target-shim";
import { nextTick } from "../core/loop.ts";

setWarningHandler(() => {});
setErrorHandler((error) =>
  nextTick(() => {
    throw error;
  }),
);

export function listenersOf(target: object, name: string): unknown[] {
  return listsOf(target)[name]?.listeners.map(({ callback }) => callback) ?? [];
}
