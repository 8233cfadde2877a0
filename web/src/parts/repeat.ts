/**
 * Run `work` now, and again `pauseMs` after each run, while the page is visible. Return the function that stops it, as
 * `onMount` expects. `work` must handle its own errors.
 */
export function repeat(pauseMs: number, work: () => Promise<unknown>): () => void {
  let isStopped = false
  void (async () => {
    while (!isStopped) {
      if (!document.hidden) await work()
      await new Promise((done) => setTimeout(done, pauseMs))
    }
  })()
  return () => (isStopped = true)
}
