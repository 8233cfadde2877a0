/** The patient's side: inviting a carer, and appointing them on the chain. */

import { type Bytes, equal, hex, random } from '../../core/bytes'
import { type CarePlace, type ProxyTerms } from '../../core/care-links'
import { Code, Explained, Refused } from '../../core/errors'
import { limitProxy, nameProxy } from '../../core/operations'
import { keep, kept } from '../../keep'
import { DAY_MS, words } from '../../words'
import { consentWords } from '../consent-words'
import { type Patient } from '../patient.svelte'
import { atEach } from '../restricting'

const INVITATION_MS = 14 * DAY_MS

export interface CarerInvitation {
  id: Bytes
  /** The patient's name, as the carer will see it. */
  name: string
  carer: string
  places: readonly CarePlace[]
  terms: ProxyTerms
  expiresMs: number
}

export async function openInvitations(): Promise<CarerInvitation[]> {
  return ((await kept('carerInvitations')) ?? []).filter((one) => Date.now() < one.expiresMs)
}

export async function invite(
  patients: readonly Patient[],
  wish: Pick<CarerInvitation, 'name' | 'carer' | 'terms'>,
): Promise<CarerInvitation[]> {
  const places = patients.map(({ persona, view }) => ({ organisation: persona.organisation, pid: view.pid }))
  const invitation = { ...wish, id: random(16), places, expiresMs: Date.now() + INVITATION_MS }
  return keep('carerInvitations', [invitation, ...(await openInvitations())])
}

export async function closeInvitation(id: Bytes): Promise<CarerInvitation[]> {
  const others = (await openInvitations()).filter((one) => !equal(one.id, id))
  return keep('carerInvitations', others)
}

/** Appoint a carer, given their id for each hospital. After a failure it does only what is missing. */
export async function appoint(ids: ReadonlyMap<Patient, Bytes>, name: string, terms: ProxyTerms): Promise<void> {
  const told = consentWords.carers
  if ([...ids].some(([patient, id]) => equal(patient.view.pid, id))) throw new Explained(told.yourself)
  const isNew = (patient: Patient) => !patient.view.proxies.some((one) => equal(one.person, ids.get(patient)!))
  const patients = [...ids.keys()].filter(isNew)
  if (!patients.length) throw new Explained(told.already)

  const names = name ? Object.fromEntries(patients.map((one) => [hex(ids.get(one)!), name])) : {}
  await keep('carers', { ...(await kept('carers')), ...names })
  await atEach(patients, async (patient) => {
    const [{ pid, provenMs }, id] = [patient.view, ids.get(patient)!]
    const grant = nameProxy(pid, id, terms.powers, provenMs, patient.ledger.nowMs() + terms.days * DAY_MS)
    await patient.sign(grant, ...(terms.isLimited ? [limitProxy(pid, id, 'withheld')] : [])).catch((error) => {
      throw error instanceof Refused && error.code === Code.notFound ? new Explained(words.proxy.unknown) : error
    })
  })
}
