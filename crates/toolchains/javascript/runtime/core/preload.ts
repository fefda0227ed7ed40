/**
 * Decides whether sandboxes may start from a copy of the memory after the top level. They may not if it refers to a resource of the host,
 * or may contain secure random bytes: libraries keep these in pools, and have no hook with which a copy could discard them. Nor may
 * they if a timer might refresh data from the network: the first requests of every sandbox would get the data of the image, however old.
 */
import { type Bytes, host } from "./host.ts";
import { drain, hasDueTimers, hasOperations, hold, loop, release, suspend } from "./loop.ts";
import { callerLocation } from "./stacks.ts";
import { addTimer, isPending, removeTimer, type Timer } from "./timer-queue.ts";

/** How long work of the top level may go on after the program is ready for requests. */
const SETTLE_MS_MAX = 1000;

/** The node limits the length of a reason, and the fix at its end must fit. */
const PROBLEM_LENGTH_MAX = 280;

const UNFINISHED = "the top level leaves network activity unfinished; await it before the program listens";

class Preparation {
  #resources: { reason: string; isOpen(): boolean }[] = [];
  #randomness: string | undefined;
  #timers = new Map<object, string>();

  /** Notes a use of the network, which prevents preloading while it is open. */
  track(problem: string, fix: string, isOpen: () => boolean): void {
    this.#resources.push({ reason: explain(problem, fix), isOpen });
  }

  noteRandomness(): void {
    this.#randomness ??= explain("draws secure random bytes", "draw them on first use, or read the value from a Secret");
  }

  noteTimer(timer: Timer): void {
    this.#timers.set(timer, explain("uses the network and leaves a timer", "load data that a timer refreshes on first use"));
  }

  /** For a timer that is known to refresh nothing. */
  ignoreTimer(timer: object): void {
    this.#timers.delete(timer);
  }

  /** Connections come first, because logging in to a database also draws random bytes. */
  obstacle(): string | undefined {
    return this.#resources.find(({ isOpen }) => isOpen())?.reason ?? this.#randomness ?? (hasOperations() ? UNFINISHED : this.#refresh());
  }

  #refresh(): string | undefined {
    return this.#resources.length > 0 ? [...this.#timers].find(([timer]) => isPending(timer))?.[1] : undefined;
  }

  /** Whether waiting could still change the result. */
  isSettling(): boolean {
    return !this.#randomness && (hasOperations() || hasDueTimers());
  }
}

/** Set while the top level runs for preloading. */
export let preparation: Preparation | undefined;

function explain(problem: string, fix: string): string {
  const location = callerLocation();
  const located = location ? `${problem} (${location})` : problem;
  return `the top level ${located.slice(0, PROBLEM_LENGTH_MAX)}; ${fix}`;
}

export function secureBytes(length: number): Bytes {
  preparation?.noteRandomness();
  return host.randomBytes(length);
}

/** Call it before the top level starts. The decision is made at the end of a turn, so that no code of the program runs after it. */
export function beginPreparation(isReady: () => boolean): void {
  const current = new Preparation();
  let deadline: Timer | undefined;
  preparation = current;
  hold();
  loop.afterTurn = () => {
    if (!isReady()) return;
    if (!deadline) {
      deadline = { dueAt: host.now() + SETTLE_MS_MAX, hasRef: () => false, fire() {} };
      addTimer(deadline);
    }
    if (current.isSettling() && host.now() < deadline.dueAt) return;
    removeTimer(deadline);
    // Closes responses that only garbage refers to.
    host.collectGarbage();
    drain();
    const obstacle = current.obstacle();
    preparation = loop.afterTurn = undefined;
    release();
    if (!obstacle) suspend();
    host.prepared(obstacle);
  };
}
