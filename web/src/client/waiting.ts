/** Wait in ways that an AbortSignal ends. */

/** Return a promise that settles like `promise`, or is rejected with the signal's reason. */
export function abortable<T>(promise: Promise<T>, signal: AbortSignal): Promise<T> {
  return new Promise<T>((resolve, reject) => {
    const abort = () => reject(signal.reason)
    if (signal.aborted) abort()
    signal.addEventListener('abort', abort, { once: true })
    void promise.then(resolve, reject).finally(() => signal.removeEventListener('abort', abort))
  })
}

/** Wait for `promise`, but throw what `timedOut` returns after `ms`. */
export function within<T>(ms: number, promise: Promise<T>, timedOut: () => Error): Promise<T> {
  let timer: ReturnType<typeof setTimeout>
  const late = new Promise<never>((_, reject) => (timer = setTimeout(() => reject(timedOut()), ms)))
  return Promise.race([promise, late]).finally(() => clearTimeout(timer))
}

export function sleep(ms: number, signal: AbortSignal): Promise<void> {
  let timer: ReturnType<typeof setTimeout>
  return abortable(new Promise<void>((done) => (timer = setTimeout(done, ms))), signal).finally(() =>
    clearTimeout(timer),
  )
}

/** Lets a limited number of tasks run at once, in the order in which they came. */
export class Semaphore {
  private readonly waiting = new Set<() => void>()

  private running = 0

  constructor(private size: number) {}

  get limit(): number {
    return this.size
  }

  /** Change the limit. Tasks that are already running go on. */
  resize(size: number): void {
    this.size = size
    for (const next of this.waiting) {
      if (this.running >= size) return
      this.running++
      this.waiting.delete(next)
      next()
    }
  }

  async run<T>(signal: AbortSignal, task: () => Promise<T>): Promise<T> {
    await this.acquire(signal)
    try {
      return await task()
    } finally {
      this.release()
    }
  }

  private async acquire(signal: AbortSignal): Promise<void> {
    signal.throwIfAborted()
    if (this.running < this.size) return void this.running++
    let wake!: () => void
    const turn = new Promise<void>((done) => this.waiting.add((wake = done)))
    await abortable(turn, signal).catch((error) => {
      if (!this.waiting.delete(wake)) this.release() // Its turn came at the same moment.
      throw error
    })
  }

  private release(): void {
    this.running--
    this.resize(this.size)
  }
}
