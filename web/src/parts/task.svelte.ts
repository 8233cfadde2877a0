/** What a screen does at a person's request: one thing at a time. `Progress` shows it. */
export class Task {
  isBusy = $state(false)
  trouble = $state.raw<unknown>(null)

  async run(work: () => unknown): Promise<void> {
    if (this.isBusy) return
    this.isBusy = true
    this.trouble = null
    try {
      await work()
    } catch (error) {
      this.trouble = error
    }
    this.isBusy = false
  }
}
