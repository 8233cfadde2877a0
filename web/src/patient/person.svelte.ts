/**
 * One person at all of their hospitals.
 *
 * The person has an unrelated id and key at each hospital. Each hospital is asked separately, through its own portal
 * server, and the answers are merged here, so that no server learns that the ids belong together.
 */

import { equal, hex } from '../core/bytes'
import { type Member } from '../core/founding'
import { type Wallet } from '../core/keyring'
import { keepKey, keptPersona } from '../device'
import { forget, keep, kept } from '../keep'
import { type Ledger } from '../ledger'
import { Patient } from './patient.svelte'
import { fetchView } from './view'

/**
 * Derive this device's key for every member that has its own portal server, so that `Person` can look for records
 * there. Other members are left out, because asking them through this server would let it link the ids.
 */
export async function keepKeys(ledger: Ledger, wallet: Wallet): Promise<void> {
  for (const organisation of ledger.membersWithServer()) {
    if (!(await keptPersona(organisation))) await keepKey(wallet.secret, organisation)
    await forget(`unregistered/${hex(organisation)}`)
  }
}

export class Person {
  /** One for each hospital that knows this person. */
  patients: readonly Patient[]
  /** Members that have not answered, so it is unknown whether they know this person. */
  unreached = $state.raw<readonly Member[]>([])
  /** Members that are being asked for the first time. */
  pending = $state.raw<readonly Member[]>([])
  private searching = Promise.resolve()

  constructor(private readonly first: Patient) {
    this.patients = $state.raw([first])
  }

  get hasSeveral(): boolean {
    return this.patients.length > 1
  }

  /** The access logs of all hospitals, newest first. */
  get lines() {
    const all = this.patients.flatMap((patient) => patient.view.lines.map((line) => ({ patient, line })))
    return all.reverse().sort((a, b) => b.line.timeMs - a.line.timeMs)
  }

  get permissions() {
    return this.patients.flatMap((patient) => patient.view.permissions.map((permission) => ({ patient, permission })))
  }

  get proxies() {
    return this.patients.flatMap((patient) => patient.view.proxies.map((proxy) => ({ patient, proxy })))
  }

  renew = async (): Promise<void> => {
    await Promise.all([...this.patients.map((patient) => patient.renew()), this.findHospitals()])
  }

  /** Add the hospitals for which this device has a key. A slow hospital does not delay the others. */
  findHospitals = (): Promise<void> => (this.searching = this.searching.then(async () => {
    const isNew = (member: Member) => !this.patients.some((one) => equal(one.persona.organisation, member.organisation))
    const failed: Member[] = []
    await Promise.all(this.first.view.members.filter(isNew).map((member) => this.add(member).catch(() => failed.push(member))))
    this.unreached = failed
  }))

  private async add(member: Member): Promise<void> {
    const { ledger } = this.first
    const persona = await keptPersona(member.organisation)
    if (!persona) return
    const last = await kept(`view/${hex(persona.account)}`)
    if (!last && (await kept(`unregistered/${hex(member.organisation)}`))) return

    this.pending = [...this.pending, member]
    try {
      const view = last ?? (await fetchView(ledger, persona, 0, 0))
      if (!view) return void (await keep(`unregistered/${hex(member.organisation)}`, true))
      const patient = new Patient(ledger, persona, view)
      this.patients = [...this.patients, patient].sort((a, b) => a.house.name.localeCompare(b.house.name))
      if (last) void patient.renew()
      else await keep(`view/${patient.id}`, view)
    } finally {
      this.pending = this.pending.filter((one) => one !== member)
    }
  }
}
