/**
 * Decides whether sandboxes may start from a copy of the memory after the top level. They may not if it refers to a resource of the host,
 * or may contain secure random bytes: libraries keep these in pools, and have no hook with which a copy could discard them.
 */
import { type Bytes, host } from "./host.ts";
import { addTimer, drain, hasDueTimers, hasOperations, hold, loop, release, removeTimer, suspend, type Timer } from "./loop.ts";
import { callerLocation } from "./stacks.ts";

/** How long work of the top level may go on after the program is ready for requests. */
const SETTLE_MS_MAX = 1000;

/** The node limits the length of a reason, and the fix at its end must fit. */
const PROBLEM_LENGTH_MAX = 280;

const UNFINISHED = "the top level leaves network activity unfinished; await it before the program listens";

class Preparation {
  #resources: { reason: string; isOpen(): boolean }[] = [];
  #randomness: string | undefined;

  /** Notes something that prevents preloading while it is open. */
  track(problem: string, fix: string, isOpen: () => boolean): void {
    this.#resources.push({ reason: explain(problem, fix), isOpen });
  }

  noteRandomness(): void {
    this.#randomness ??= explain("draws secure random bytes", "draw them on first use, or read the value from a Secret");
  }

  /** Connections come first, because logging in to a database also draws random bytes. */
  obstacle(): string | undefined {
    return this.#resources.find(({ isOpen }) => isOpen())?.reason ?? this.#randomness ?? (hasOperations() ? UNFINISHED : undefined);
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
