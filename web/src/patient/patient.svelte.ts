/** A patient at one organisation: what was last proven, and signing something that changes it. */

import { hex } from '../core/bytes'
import { type Value } from '../core/codec'
import { Code, Refused } from '../core/errors'
import { type Persona } from '../core/keyring'
import { keep } from '../keep'
import { type Ledger } from '../ledger'
import { memberOf } from '../names'
import { Explanations } from './explanations.svelte'
import { type View, fetchView } from './view'

const LATE_MS = 10_000

export class Patient {
  view: View
  isChecking = $state(false)
  isLate = $state(false)
  /** Why `view` could not be renewed. */
  trouble = $state.raw<unknown>(null)
  checkedMs = $state(Date.now())
  readonly persona: Persona
  /** Under which the browser keeps what is this patient's. */
  readonly id: string
  readonly explanations: Explanations = new Explanations(this)
  private signed = 0
  private renewing = Promise.resolve()

  constructor(readonly ledger: Ledger, persona: Persona, view: View) {
    this.view = $state.raw(view)
    this.persona = { ...persona, did: view.pid }
    this.id = hex(persona.account)
  }

  get house() {
    return memberOf(this.view.members, this.persona.organisation)!
  }

  /** One after the other, so that no slow answer replaces a newer one. */
  renew = (): Promise<void> => (this.renewing = this.renewing.then(async () => {
    this.isChecking = true
    const late = setTimeout(() => (this.isLate = true), LATE_MS)
    try {
      const view = await fetchView(this.ledger, this.persona, this.view.height, this.signed)
      if (view === null) throw new Refused(Code.notOwner)
      this.view = await keep(`view/${this.id}`, { ...view, names: { ...this.view.names, ...view.names } })
      this.trouble = null
    } catch (error) {
      this.trouble = error
    }
    this.checkedMs = Date.now()
    clearTimeout(late)
    this.isChecking = this.isLate = false
  }))

  async sign(...operations: Value[]): Promise<void> {
    this.signed = await this.ledger.submitAll(this.persona, operations)
    await this.renew()
  }
}
