/** The network API (p2pledger/portal/network/model.py). Its answers are the server's statements, without proofs. */

import { onMount } from 'svelte'
import type { networkWords } from './words'

type Told = (typeof networkWords)
export type Kind = keyof Told['kinds']
export type Kinds = Partial<Record<Kind, number>>

export interface Member { name: string; state: keyof Told['states']; is_primary: boolean; height: number | null; version: string | null }
export interface Status {
  name: string
  chain: string
  state: keyof Told['chain']
  height: number | null
  quorum: number
  spare: number
  members: Member[]
  vaults: { member: string; is_up: boolean }[]
  certificates: { name: string; state: keyof Told['certificate']; expires: string | null }[]
}
export interface Proposals { proposals: { number: number; change: string; proposed_by: string; waits_for: string }[] | null }
export interface Block { height: number; hash: string; parent: string; time: string; signers: string[]; transaction_count: number; kinds: Kinds | null }
export interface Blocks { blocks: Block[]; next: number | null }
export interface Transaction { hash: string; height: number; index: number; kind: Kind }
export interface BlockDetail { block: Block; transactions: Transaction[] | null }
export interface Match { block: Block; transaction: Transaction | null }
export interface Activity { first_height: number; last_height: number; transaction_count: number; kinds: Kinds | null; recent: Transaction[] }

const POLL_MS = 2_000
const TIMEOUT_MS = 25_000

export class ApiError extends Error {
  constructor(readonly status: number) {
    super(`the server answered with status ${status}`)
  }
}

/** The HTTP status of a failure, or 0 if the server did not answer. */
export const statusOf = (error: unknown): number => (error instanceof ApiError ? error.status : 0)

export async function get<T>(path: string): Promise<T> {
  const answer = await fetch(`./api/v1/${path}`, { signal: AbortSignal.timeout(TIMEOUT_MS) })
  if (!answer.ok) throw new ApiError(answer.status)
  return answer.json()
}

/** An answer that is refreshed while the component that created it is visible. */
export class Live<T> {
  /** The last answer, which is outdated if `failure` is set. */
  value = $state.raw<T>()
  failure = $state<number | null>(null)

  constructor(private readonly path: () => string, isPaused: () => boolean) {
    onMount(() => {
      let isMounted = true
      const poll = async () => {
        if (!isMounted) return
        if (!this.value || !(document.hidden || isPaused())) await this.refresh()
        setTimeout(poll, POLL_MS)
      }
      void poll()
      return () => (isMounted = false)
    })
  }

  async refresh(): Promise<void> {
    const path = this.path()
    try {
      const value = await get<T>(path)
      if (path === this.path()) [this.value, this.failure] = [value, null]
    } catch (error) {
      if (path === this.path()) this.failure = statusOf(error)
    }
  }
}
