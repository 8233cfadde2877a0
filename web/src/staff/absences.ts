/** The hospitals whose records are not in a chart although nothing has failed. */

import { shown } from '../words'
import type { Hospital, HospitalState, WholeChart } from './whole-chart.svelte'
import { told } from './words'

export const absentIn = ({ hospitals, chart }: WholeChart, state: HospitalState): string[] =>
  hospitals.filter((one) => one.state === state && !chart.hospitals.includes(one.name)).map((one) => one.name)

/** Return their names, and a sentence for each reason. */
export function absencesOf(whole: WholeChart): { names: string[]; reasons: string[] } {
  const [{ chart, hospitals }, said] = [whole, told.hospitals]
  // Our gateway may have brought the records of a hospital that was not asked directly.
  const isRelayed = (id: string) => hospitals.some((one) => one.place?.merged.includes(id))
  const isEmpty = (name: string) => !chart.isLoading && !chart.incomplete.includes(name)
  const isUnasked = (one: Hospital) => [one, ...one.duplicates].some(({ place }) => place?.gateway === 'unconnected')
  const serverOnly = hospitals.filter((one) => isUnasked(one) && !isRelayed(one.id))
  const groups = [
    { sentence: said.unconnected, names: absentIn(whole, 'unconnected') },
    { sentence: said.unlinked, names: absentIn(whole, 'unlinked') },
    { sentence: said.serverUnasked, names: serverOnly.map((one) => one.name) },
    { sentence: said.none, names: [...absentIn(whole, 'none'), ...absentIn(whole, 'relayed').filter(isEmpty)] },
  ].filter((one) => one.names.length)
  return {
    names: groups.flatMap((one) => one.names),
    reasons: groups.map(({ sentence, names }) => sentence(shown.list(names))),
  }
}
