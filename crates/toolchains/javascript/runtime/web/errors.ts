/** The subclasses of `DOMException`. */

export class QuotaExceededError extends DOMException {
  readonly quota: number | null;
  readonly requested: number | null;

  constructor(message?: string, options?: { quota?: number; requested?: number }) {
    super(message, "QuotaExceededError");
    [this.quota, this.requested] = [options?.quota ?? null, options?.requested ?? null];
  }
}
