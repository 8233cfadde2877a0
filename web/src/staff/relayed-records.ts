/** Keep apart the hospitals whose records our own gateway merges into a chart, so that each line names its source. */

import { type Get, resourcesOf } from '../clinical/gateway'
import { type Page } from '../clinical/source'
import { type Member } from './places'

interface Resource {
  resourceType?: string
  target?: { reference?: string }[]
  agent?: { who?: { identifier?: { value?: string } } }[]
  issue?: unknown[]
}

/** The start of the ids that the gateway gives to one other source's records. */
const prefixOf = (key: string) => /\/(at-[^.]+\.)/.exec(key)?.[1]

export class RelayedRecords {
  /** The names of hospitals, by `Type/id` and by the prefix of their ids. */
  private readonly hospitals = new Map<string, string>()
  private failed = new Set<string>()

  constructor(private readonly merged: readonly Member[]) {}

  /** Note each answer's Provenances, and take out its warnings about the other hospitals. */
  watch(get: Get): Get {
    return async (target) => {
      const answer = await get(target)
      const resources: Resource[] = [answer.body ?? {}, ...resourcesOf(answer.body)]
      for (const one of resources) {
        if (one.resourceType === 'Provenance') this.noteCustodian(one)
        if (one.resourceType === 'OperationOutcome') one.issue = one.issue?.filter((issue) => !this.noteFailure(issue))
      }
      return answer
    }
  }

  /** Name the hospital of each record, and the hospitals that have failed while these pages were loaded. */
  async *attribute(pages: AsyncIterable<Page>): AsyncGenerator<Page> {
    this.failed = new Set()
    for await (const page of pages) {
      const hospitalOf = (key: string) => this.hospitals.get(key) ?? this.hospitals.get(prefixOf(key) ?? '')
      const records = page.records.map((one) => ({ ...one, hospital: hospitalOf(one.key) }))
      yield { ...page, records, missing: [...this.failed] }
    }
  }

  private noteCustodian({ target, agent }: Resource): void {
    const key = target?.[0]?.reference?.replace(/\/_history\/.*/, '')
    const member = this.merged.find((one) => one.id === agent?.[0]?.who?.identifier?.value)
    if (key && member) this.hospitals.set(key, member.name).set(prefixOf(key) ?? key, member.name)
  }

  private noteFailure(issue: unknown): boolean {
    const named = this.merged.filter((one) => JSON.stringify(issue).includes(JSON.stringify(one.name).slice(1, -1)))
    for (const { name } of named) this.failed.add(name)
    return named.length > 0
  }
}
