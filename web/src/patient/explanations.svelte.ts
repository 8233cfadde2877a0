/** What one hospital adds to the proven log. It is fetched for the lines on the screen, and the log never waits for it. */

import { SvelteMap } from 'svelte/reactivity'
import { UnknownRequest } from '../core/errors'
import { type Line } from '../core/log'
import { type Explanation, LINES_AT_ONCE, complain, explainLines } from '../core/privacy'
import { isNameSigned, staffId } from '../names'
import type { Patient } from './patient.svelte'

export const lineId = (line: Line): string => `${line.pid} ${line.number}`

export class Explanations {
  hasFailed = $state(false)
  private readonly lines = new SvelteMap<string, Explanation>()
  /** A renewed view has new `Line` objects, so its lines are explained again, and new answers appear. */
  private readonly explained = new WeakSet<Line>()
  private loading = Promise.resolve()

  constructor(private readonly patient: Patient) {}

  get isAvailable(): boolean {
    return this.patient.ledger.hasVault(this.patient.persona.organisation)
  }

  of(line: Line): Explanation | undefined {
    return this.lines.get(lineId(line))
  }

  /** Requests run one after the other, because a visitor may hold only two connections to the vault. */
  load(lines: readonly Line[]): Promise<void> {
    return (this.loading = this.loading.then(() => this.fetch(lines.filter((line) => !this.explained.has(line)))))
  }

  async complain(line: Line, message: string): Promise<void> {
    const { ledger, persona } = this.patient
    await this.loading
    try {
      await ledger.atVault(persona, (vault) => complain(vault, persona.did, line, message))
    } finally {
      this.explained.delete(line)
      await this.load([line])
    }
  }

  private async fetch(lines: readonly Line[], isOlderVault = false): Promise<void> {
    if (!lines.length || !this.isAvailable) return
    const { ledger, persona } = this.patient
    try {
      await ledger.atVault(persona, async (vault) => {
        for (let start = 0; start < lines.length; start += LINES_AT_ONCE) {
          const some = lines.slice(start, start + LINES_AT_ONCE)
          const found = await explainLines(vault, persona.did, some, isOlderVault)
          some.forEach((line, at) => this.add(line, found[at]!))
        }
      })
      this.hasFailed = false
    } catch (error) {
      if (!isOlderVault && error instanceof UnknownRequest) return this.fetch(lines, true)
      this.hasFailed = true
    }
  }

  private add(line: Line, explanation: Explanation): void {
    const { ledger, view } = this.patient
    const signed = explanation.signedName
    if (signed && signed.name !== view.names[staffId(line)] && isNameSigned(ledger.chain, view.members, line, signed)) {
      this.patient.view = { ...view, names: { ...view.names, [staffId(line)]: signed.name } } // Other screens name readers too.
    }
    this.lines.set(lineId(line), explanation)
    this.explained.add(line)
  }
}
