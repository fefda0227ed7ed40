/** The order of work on one connection of the package `sqlite3`. Its calls run one after the other, as in its serialized mode. */
import { host, type Scope } from "../../core/host.ts";
import { within } from "../../core/loop.ts";
import { type AnyFunction, coded } from "../../core/support.ts";
import { codeName } from "./codes.ts";
import { isSqliteFailure } from "./core.ts";

export const CODE = { busy: 5, misuse: 21, range: 25 };

const RETRY_MS = 5;

/** The package adds the methods of `EventEmitter` to its classes. */
export type Emitter = { emit(event: string, ...values: unknown[]): boolean };

export interface Job {
  /** `this` of the callback, which gets the error as an event if there is no callback. */
  target: Emitter;
  callback: AnyFunction | undefined;
  /** Returns the arguments of the callback, or undefined to skip it. */
  work(): unknown[] | undefined;
  /** Runs after the callback of a success. */
  after?(): void;
  /** The work cannot be repeated if the database is locked. */
  isOnce?: boolean;
  /** It also waits for the work that earlier callbacks add. */
  isLast?: boolean;
}

type Queued = { job: Job; scope: Scope | undefined; lockedAt?: number };

export function sqliteError(code: number, message: string): Error {
  const name = codeName(code & 0xff);
  return Object.assign(coded(name, `${name}: ${message}`), { errno: code & 0xff });
}

export class Jobs {
  #queue: Queued[] = [];
  #isScheduled = false;
  #busyTimeoutMs: () => number;

  constructor(busyTimeoutMs: () => number) {
    this.#busyTimeoutMs = busyTimeoutMs;
  }

  add(job: Job): void {
    this.#queue.push({ job, scope: host.scope() });
    this.#schedule();
  }

  #schedule(delayMs?: number): void {
    if (this.#isScheduled || this.#queue.length === 0) return;
    this.#isScheduled = true;
    const resume = (): void => {
      this.#isScheduled = false;
      try {
        while (this.#queue.length > 0 && this.#runNext());
      } finally {
        this.#schedule();
      }
    };
    if (delayMs) setTimeout(resume, delayMs);
    else setImmediate(resume);
  }

  /** Returns whether the next job may follow at once. After a callback, its promises come first. */
  #runNext(): boolean {
    const at = this.#queue[0].job.isLast ? this.#queue.findIndex(({ job }) => !job.isLast) : 0;
    const queued = at > 0 ? this.#queue.splice(at, 1)[0] : (this.#queue.shift() as Queued);
    return within(queued.scope, () => this.#run(queued));
  }

  #run(queued: Queued): boolean {
    const { target, callback, work, after } = queued.job;
    let results: unknown[] | undefined;
    try {
      results = work();
    } catch (thrown) {
      if (this.#retries(queued, thrown)) return false;
      const error = isSqliteFailure(thrown) ? sqliteError(thrown.errcode, thrown.message) : thrown;
      if (callback) callback.call(target, error);
      else target.emit("error", error);
      return false;
    }
    if (results) callback?.apply(target, results);
    after?.();
    return !after && !(results && callback);
  }

  /** SQLite itself cannot wait for a lock, because the connection that holds it runs on the same thread. */
  #retries(queued: Queued, error: unknown): boolean {
    if (!isSqliteFailure(error) || error.errcode !== CODE.busy || queued.job.isOnce) return false;
    queued.lockedAt ??= performance.now();
    if (performance.now() - queued.lockedAt >= this.#busyTimeoutMs()) return false;
    this.#queue.unshift(queued);
    this.#schedule(RETRY_MS);
    return true;
  }
}
