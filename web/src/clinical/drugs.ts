/**
 * Name a drug, and recognise records of one drug. As in p2pledger/health/fhir/clinical/drug_names.py.
 *
 * There is no drug dictionary: a brand and its generic name are the same only if some record has both, or a common code.
 */

import type { CodeableConcept, Coding, Medication, MedicationIngredient, Reference } from 'fhir/r4'
import { isIn } from './codes'
import { conceptText, joinTexts, listOf, ratioText } from './fhir'
import { clinicalWords } from './words'

export interface DrugIdentity {
  /** Codes and simplified names. Records that share one are about the same drug. */
  keys: string[]
  /** Names in brackets, such as a brand. They count only if they are among another record's keys. */
  aliases: string[]
}
interface NamesDrug {
  medicationCodeableConcept?: CodeableConcept
  medicationReference?: Reference
}

const BRACKETS = /[([]([^()[\]]*)[)\]]/g
const ATC_SUBSTANCE_LENGTH = 7

const plainOf = (text: string) => text.normalize('NFKD').toLowerCase().replace(/\p{M}/gu, '')
const tokensOf = (text: string): string[] => plainOf(text).match(/\p{L}[\p{L}\d]*|\d+(?:[.,]\d+)?/gu) ?? []
const itemOf = (one: MedicationIngredient) => conceptText(one.itemCodeableConcept ?? one.itemReference)

/** Return whether a name has every word and number of a text. */
export function includesWords(name: string, text: string): boolean {
  const known = tokensOf(name)
  return tokensOf(text).every((one) => known.includes(one))
}

/** Return a drug's name, with its form and the ingredients and strengths that the name leaves out. */
export function drugName(drug: Medication): string {
  const name = conceptText(drug.code)
  const ingredients = listOf(drug.ingredient).map((one) =>
    joinTexts([itemOf(one), ratioText(one.strength), one.isActive === false && `(${clinicalWords.excipient})`], ' '),
  )
  return joinTexts([name, ...[conceptText(drug.form), ...ingredients].filter((one) => !includesWords(name, one))])
}

/** Return whether a word only names a drug's salt. In "potassium citrate", the salt is the drug. */
const isMereSalt = (word: string, before: string[]) => isIn('salts', word) && !before.every((one) => isIn('salts', one))

/** Return the words before an ingredient's strength, without the final vowel in which languages differ. */
function substanceWords(part: string): string[] {
  const found: string[] = []
  for (const word of part.match(/[\p{L}\p{N}]+/gu) ?? []) {
    if (/^\d/.test(word)) {
      if (found.length) break
    } else if (!(isIn('formWords', word) || isMereSalt(word, found) || /^a?nda\d/.test(word))) {
      found.push(word)
    }
  }
  return found.map((word) => word.replace(/(?<=.{4})[aeo]$/, ''))
}

/** Reduce "24 HR Metformin hydrochloride 500 MG Oral Tablet" to "metformin". */
export function simplified(name: string): string {
  const parts = plainOf(name.replace(BRACKETS, ' ')).split(/[/+]/)
  return [...new Set(parts.flatMap(substanceWords))].sort().join(' ')
}

function namesADrug({ code = '', system = '' }: Coding): boolean {
  return !isIn('anyDrug', code) && !(system.endsWith('/atc') && code.length < ATC_SUBSTANCE_LENGTH)
}

export function drugIdentityOf(order: NamesDrug, drug: Medication | undefined): DrugIdentity {
  const concepts = [order.medicationCodeableConcept, drug?.code].flatMap((one) => listOf(one))
  const codings = concepts.flatMap((one) => listOf(one.coding)).filter(namesADrug)
  const active = listOf(drug?.ingredient).filter((one) => one.isActive !== false)
  const names = [
    ...concepts.map((one) => one.text),
    ...codings.map((one) => one.display),
    order.medicationReference?.display,
    active.map(itemOf).join(' / '),
  ].filter((one) => one !== undefined)
  const substances = active.length === 1 ? listOf(active[0]!.itemCodeableConcept?.coding).filter(namesADrug) : []
  const codes = [...codings, ...substances].flatMap(({ system, code }) => (system && code ? `${system}|${code}` : []))
  const aliases = names.flatMap((name) => Array.from(name.matchAll(BRACKETS), (found) => simplified(found[1]!)))
  return { keys: [...codes, ...names.map(simplified)].filter(Boolean), aliases: aliases.filter(Boolean) }
}
