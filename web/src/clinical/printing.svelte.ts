/** Unfold a whole summary while the browser prints it, whether its button or the browser's own menu was used. */

import { flushSync } from 'svelte'

export class Printing {
  isActive = $state(false)
  private unfolded: HTMLDetailsElement[] = []

  /** `patient` goes on every page, so that loose sheets cannot be mixed up. */
  begin(patient: string): void {
    this.isActive = true
    flushSync()
    this.unfolded.push(...document.querySelectorAll<HTMLDetailsElement>('main details:not([open])'))
    for (const details of this.unfolded) details.open = true
    document.documentElement.style.setProperty('--page-header', JSON.stringify(patient))
  }

  end(): void {
    for (const details of this.unfolded.splice(0)) details.open = false
    document.documentElement.style.removeProperty('--page-header')
    this.isActive = false
  }
}
