/** The answer to the newest of several questions. An older answer that arrives later is dropped. */
export class Latest<T> {
  /** Undefined until the first answer, and null if the newest question has failed. */
  value = $state.raw<T | null>()
  isBusy = $state(true)
  private asked = 0

  /** Ask after a short pause, so that quick changes of a form cost one question. */
  async ask(question: () => Promise<T>): Promise<void> {
    const turn = ++this.asked
    this.isBusy = true
    await new Promise((done) => setTimeout(done, 150))
    if (turn !== this.asked) return
    const value = await question().catch((error) => (console.warn(error), null))
    if (turn !== this.asked) return
    this.value = value
    this.isBusy = false
  }
}
