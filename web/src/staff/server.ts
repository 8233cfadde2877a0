/** The organisation's server for staff (p2pledger/portal/staff/routes.py). */

import { Unavailable } from '../core/errors'

export interface Device {
  subject: string
  name: string
  role: string
  state: 'waiting' | 'approved' | 'ended' | 'shift'
  account: string
  id: string
  askedMs: number
}

export interface Me {
  subject: string
  name: string
  organisation: string
  cosigner: string
  role: string | null
  /** The URL of the patients' portal. */
  portal: string | null
  isOperator: boolean
  /** The database was unreachable at the sign-in, so only emergency notes can be opened. */
  isEmergencyOnly: boolean
  mayBreakGlass: boolean
  hasFreshFactor: boolean
  devices: Device[]
}

export const SIGNED_OUT = 401
export const FACTOR_NEEDED = 428
export const signInAgain = (me: Me): string => `./staff/sign-in?again&as=${encodeURIComponent(me.subject)}`

/** The server says no, in a sentence for staff. */
export class Declined extends Error {
  constructor(readonly status: number, said: string) {
    super(`${said.charAt(0).toUpperCase()}${said.slice(1)}.`)
  }
}

/** Throws Declined, Unavailable. */
export async function post(call: string, body: object = {}): Promise<Response> {
  const answer = await fetch(`./staff/${call}`, {
    method: 'POST',
    body: JSON.stringify(body),
    referrerPolicy: 'same-origin', // under the pages' own policy, browsers may hide the origin
  }).catch(() => {
    throw new Unavailable('no answer')
  })
  if (answer.ok) return answer
  throw new Declined(answer.status, await answer.text())
}

export const ask = async <T>(call: string, body?: object): Promise<T> => (await post(call, body)).json()

/** What person and operator compare: 80 bits of the device's key. */
export const codeOf = (account: string): string => account.slice(0, 20).toUpperCase().match(/..../g)!.join(' ')
