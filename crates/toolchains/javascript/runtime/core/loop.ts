/**
 * The event loop. It runs from the start of a request until the work that requests have begun is done, and then *rests*: it cancels what it
 * waits for, so the host sees an idle sandbox. Timers and sockets go on with the next request.
 */
import { host, type Scope } from "./host.ts";
import { type AnyFunction, coded, type Failure, takeCallback } from "./support.ts";
import { nextReferencedAt, nextTimer, removeTimer } from "./timer-queue.ts";

/** The host ends a sandbox that works for 30 s without a client. */
const AFTER_REQUESTS_MS_MAX = 25_000;

/** Something that waits without an end, like the read of a socket. */
export interface Watcher {
  hasRef(): boolean;
  rest(): void;
  wake(): void;
}

interface Operation {
  done(error: Failure | undefined, value: never): void;
  scope: Scope | undefined;
  isWork: boolean;
}

/** What the entry points set. */
export const loop = {
  isJob: false,
  isResting: false,
  turns: 0,
  /** When the last rest began. */
  restedAt: 0,
  /** `reuse.keepRunning`: the node sends wake requests, and the loop does not rest between them. */
  keepsRunning: false,
  /** Set when a socket has read or is closing. */
  hasNews: false,
  watchers: new Set<Watcher>(),
  uncaught: (_error: unknown, _promise?: Promise<unknown>): void => {},
  /** Called while a process of Node.js would exit. */
  onEmpty: undefined as (() => void) | undefined,
  /** Called when the program has nothing more to run in this turn. */
  afterTurn: undefined as (() => void) | undefined,
  /** Called once, when the work of all requests is done. */
  onceIdle: undefined as (() => void) | undefined,
};

const operations = new Map<number, Operation>();
const rejections = new Map<Promise<unknown>, unknown>();
let ticks: [AnyFunction, unknown[], Scope | undefined][] = [];
let lastId = 0;
let workCount = 0;
let holdCount = 0;
let releasedAt = 0;
let alarm: { id: number; at: number } | undefined;
let isSuspended = false;
let hasWarnedOfTimer = false;

export function requireFunction(callback: unknown): void {
  if (typeof callback !== "function") throw coded("ERR_INVALID_ARG_TYPE", 'The "callback" argument must be of type function', TypeError);
}

export function nextTick<Values extends unknown[]>(callback: (...values: Values) => unknown, ...values: Values): void {
  requireFunction(callback);
  ticks.push([callback as AnyFunction, values, host.scope()]);
}

/** The variant of a synchronous function that takes a callback. */
export function withCallback(work: (...values: never[]) => unknown): AnyFunction {
  return (...values) => {
    const done = takeCallback<AnyFunction>(values) as AnyFunction;
    try {
      nextTick(done, null, work(...(values as never[])));
    } catch (error) {
      nextTick(done, error);
    }
  };
}

export function within<Result>(scope: Scope | undefined, work: () => Result): Result {
  const outer = host.swapScope(scope);
  try {
    return work();
  } finally {
    host.swapScope(outer);
  }
}

/** Starts an operation of the engine, and returns its id. The loop does not rest while one `isWork`. */
export function operate<Value = void>(
  start: (id: number) => void,
  done: (error: Failure | undefined, value: Value) => void,
  isWork = true,
): number {
  do lastId = (lastId + 1) & 0x3fffffff;
  while (operations.has(lastId));
  start(lastId);
  operations.set(lastId, { done, scope: host.scope(), isWork });
  if (isWork) workCount++;
  return lastId;
}

/** Keeps the loop running until `release`. Returns whether sockets have rested. */
export function hold(): boolean {
  holdCount++;
  isSuspended = false;
  if (!loop.isResting) return false;
  loop.isResting = false;
  for (const watcher of loop.watchers) watcher.wake();
  return loop.watchers.size > 0;
}

export function release(): void {
  if (--holdCount === 0) releasedAt = Number.NaN;
}

/** Rests until the next `hold`, even if timers are due soon. No operation may be running. */
export function suspend(): void {
  isSuspended = loop.isResting = true;
  loop.restedAt = host.now();
}

/** Whether an operation other than the alarm is running. */
export function hasOperations(): boolean {
  return operations.size > (alarm ? 1 : 0);
}

export function hasDueTimers(): boolean {
  const timer = nextTimer();
  return timer !== undefined && timer.dueAt <= host.now();
}

/** One entry from the engine. */
export function turn(scope: Scope | undefined, work: () => void): void {
  loop.turns++;
  guarded(scope, work);
  drain();
  if (loop.onEmpty && isEmpty()) {
    guarded(undefined, loop.onEmpty);
    drain();
  }
  loop.afterTurn?.();
  if (loop.onceIdle && holdCount === 0 && !loop.isJob && isEmpty(host.now() + AFTER_REQUESTS_MS_MAX)) reportIdle();
  host.swapScope(undefined);
  plan();
}

function reportIdle(): void {
  loop.onceIdle?.();
  loop.onceIdle = undefined;
}

/** Whether nothing would keep a process of Node.js alive, apart from timers after `limit`. */
export function isEmpty(limit = Infinity): boolean {
  return workCount === 0 && nextReferencedAt() >= limit && ![...loop.watchers].some((watcher) => watcher.hasRef());
}

function guarded(scope: Scope | undefined, work: AnyFunction, values?: unknown[]): boolean {
  host.swapScope(scope);
  try {
    values ? work(...values) : work();
    return true;
  } catch (error) {
    loop.uncaught(error);
    return false;
  }
}

/** Runs ticks and promise reactions until there are none. */
export function drain(): void {
  for (;;) {
    while (ticks.length > 0) {
      const due = ticks;
      ticks = [];
      for (const tick of due) guarded(tick[2], tick[0], tick[1]);
    }
    if (!guarded(undefined, host.runJobs) || ticks.length > 0) continue;
    if (rejections.size === 0) return;
    const [[promise, reason]] = rejections;
    rejections.delete(promise);
    guarded(undefined, () => loop.uncaught(reason, promise));
  }
}

/** Fires the timers that are due, each followed by its ticks and promise reactions. */
export function fireTimers(): void {
  if (!nextTimer()) return;
  const now = host.now();
  for (;;) {
    const timer = nextTimer();
    if (!timer || timer.dueAt >= now) return;
    removeTimer(timer);
    guarded(undefined, () => timer.fire());
    drain();
  }
}

/** When the work that requests have left is done. */
function restTime(now: number): number {
  if (isSuspended) return 0;
  if (Number.isNaN(releasedAt)) releasedAt = now;
  if (loop.isJob || holdCount > 0 || workCount > 0) return Infinity;
  const limit = releasedAt + AFTER_REQUESTS_MS_MAX;
  return !loop.keepsRunning && isEmpty(limit) ? 0 : limit;
}

/** Sets the one alarm of the engine, or rests. */
function plan(): void {
  const timer = nextTimer();
  if (!alarm && !timer && loop.watchers.size === 0) return;
  const now = host.now();
  const restAt = restTime(now);
  const at = restAt <= now ? Infinity : Math.min(restAt, timer?.dueAt ?? Infinity);
  if (restAt <= now && !loop.isResting) rest();
  if (restAt > now && loop.isResting) {
    loop.isResting = false;
    for (const watcher of loop.watchers) watcher.wake();
  }
  if (alarm && (restAt <= now || at < alarm.at)) {
    host.cancel(alarm.id);
    alarm = undefined;
  }
  if (alarm || at === Infinity) return;
  const ring = (): void => {
    if (alarm?.id !== id) return;
    alarm = undefined;
    fireTimers();
  };
  const id = operate((id) => host.sleep(id, at - now), ring, false);
  alarm = { id, at };
}

function rest(): void {
  loop.isResting = true;
  loop.restedAt = host.now();
  for (const watcher of loop.watchers) watcher.rest();
  reportIdle();
  if (hasWarnedOfTimer || nextReferencedAt() === Infinity) return;
  hasWarnedOfTimer = true;
  host.print(2, "warning: timers are suspended until the next request; to keep them running, set `reuse.keepRunning`\n");
}

host.completed = (id, error, value) => {
  const operation = operations.get(id) as Operation;
  operations.delete(id);
  if (operation.isWork) workCount--;
  turn(operation.scope, () => operation.done(error, value));
};

host.rejected = (promise, reason, isHandled) => void (isHandled ? rejections.delete(promise) : rejections.set(promise, reason));
