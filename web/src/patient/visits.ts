/** A patient's visits at one hospital, with the handles that a restriction needs to hide each. */

import { idOf } from '../clinical/entries'
import { type Json, conceptText, dateText, joinTexts } from '../clinical/fhir'
import { OLDER_COUNT } from '../clinical/sections'
import { type Source, type SourceRecord } from '../clinical/source'
import { type Bytes, demand, equal, hex } from '../core/bytes'
import { fetchVisitHandles } from '../core/effects'
import { type Wallet } from '../core/keyring'
import { type ShelvedRecord } from '../core/records'
import { type VisitDays } from './consent-names.svelte'
import { type Patient } from './patient.svelte'
import { onlineSources } from './sources'

interface Encounter { id: string; start: string; title: string; isWard: boolean; proven?: Bytes; diagnoses: string[] }
export interface PastVisit extends Encounter { patient: Patient; day: string; own: readonly Bytes[]; unclear: readonly Bytes[]; kept?: readonly Bytes[] }

export const daysOf = (visits: readonly PastVisit[]): VisitDays =>
  Object.fromEntries([...visits.flatMap((one) => one.unclear.map((handle) => [hex(handle), ''])), ...visits.flatMap((one) => one.own.map((handle) => [hex(handle), one.day]))])

/** A ward counts as the stay that it is part of. A vault's record names that stay; from a FHIR server, wards are left out. */
function encounterIn({ mediaType, data, stored }: SourceRecord): Encounter[] {
  const resource: Json = mediaType === 'application/fhir+json' ? JSON.parse(new TextDecoder().decode(data)) : null
  if (resource?.resourceType !== 'Encounter') return []
  const stay = (stored as ShelvedRecord | undefined)?.encounter
  const id = stored ? stay?.id : !resource.partOf && resource.id
  const title = joinTexts([conceptText(resource.type), conceptText(resource.reasonCode)])
  const reasons: Json[] = [[resource.diagnosis].flat().map((one: Json) => one?.condition), resource.reasonReference].flat()
  const diagnoses = reasons.filter(Boolean).map((one) => idOf(String(one.reference)))
  return id ? [{ id, start: String(resource.period?.start ?? ''), title, isWard: Boolean(resource.partOf), proven: stay?.handle, diagnoses }] : []
}

export class VisitList {
  hasMore = true
  hasGaps = false
  private readonly found = new Map<string, Encounter>()
  private readonly sources: Source[]

  constructor(private readonly patient: Patient, wallet: Wallet) {
    this.sources = onlineSources(patient, wallet, () => (this.hasGaps = true))
  }

  /** Load the next older visits, and return all so far. Throws Unavailable, or ProofError for another visit's handle. */
  async more(): Promise<PastVisit[]> {
    if (this.hasMore) await this.load()
    const { patient } = this
    const encounters = [...this.found.values()]
    const handles = await patient.ledger.atVault(patient.persona, (vault) => fetchVisitHandles(vault, patient.view.pid, encounters.map((one) => one.id)))
    return encounters.map((one, at) => {
      const { own, unclear } = handles[at]!
      demand(!one.proven || equal(own[0]!, one.proven), 'the handle of another visit')
      return { ...one, patient, day: dateText(one.start), own, unclear }
    })
  }

  private async load(): Promise<void> {
    let hasMore = false
    for (const source of this.sources) {
      for await (const page of source.load([{ section: 'visits', count: OLDER_COUNT }])) {
        for (const one of page.records.flatMap(encounterIn)) if (this.found.get(one.id)?.isWard ?? true) this.found.set(one.id, one)
        hasMore ||= page.hasMore
        this.hasGaps ||= Boolean(page.hasGaps)
      }
    }
    this.hasMore = hasMore
  }
}
