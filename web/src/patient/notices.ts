/** A patient's wishes about e-mail, signed for the hospital that sends it (p2pledger/portal/notices/preferences.py). */

import { concat, hex, unhex } from '../core/bytes'
import { pack } from '../core/codec'
import { said } from '../core/crypto'
import { Refused, Unavailable } from '../core/errors'
import { type Patient } from './patient.svelte'

export type Action = 'show' | 'begin' | 'confirm' | 'end'

export interface NoticeState {
  /** Where notices go. */
  address: string | null
  /** Where a code went. */
  unconfirmed: string | null
  problem: 'address' | 'code' | 'often' | null
}

/** Null where this server has no notices. */
async function asked<T>(request: RequestInit): Promise<T | null> {
  const answer = await fetch('./notices', { ...request, signal: AbortSignal.timeout(60_000) }).catch(() => null)
  if (answer?.status === 404) return null
  if (answer?.status === 403) throw new Refused((await answer.json()).code)
  if (!answer?.ok) throw new Unavailable('the sender of notices does not answer')
  return answer.json()
}

/** Null where the notices here are not those of the patient's hospital: no other one learns the pid. */
export async function wish(patient: Patient, action: Action, text: string, language: string): Promise<NoticeState | null> {
  const { persona, ledger } = patient
  const offer = await asked<{ organisation: string; challenge: string }>({})
  if (offer?.organisation !== hex(persona.organisation)) return null
  const wished = [persona.organisation, unhex(offer.challenge), persona.did, action, text, language]
  const signature = await persona.sign(said('p2pl/notice-wish/1', ledger.chain, pack(wished)))
  return asked({ method: 'POST', body: concat(pack([wished, signature])) })
}
