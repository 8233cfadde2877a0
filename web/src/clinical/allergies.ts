/** Describe allergies, and find the records that contradict each other. As in p2pledger/health/fhir/clinical/allergies.py. */

import type { AllergyIntolerance, AllergyIntoleranceReaction } from 'fhir/r4'
import { hasCode, matches } from './codes'
import { simplified } from './drugs'
import type { Badge, Description, Entry } from './entries'
import { EXPOSURE_RISK } from './facts'
import { codesOf, conceptText, dateText, joinTexts, listOf, termOf } from './fhir'
import { isFromPatient } from './patient-notes'
import { clinicalWords } from './words'

const told = clinicalWords
const DENIALS = ['noAllergy', 'noDrugAllergy', 'noFoodAllergy', 'noEnvironmentAllergy', 'noLatexAllergy'] as const
type Denial = (typeof DENIALS)[number] | 'noAllergyInformation' | 'substance'

function riskParts(allergy: AllergyIntolerance, name: string) {
  const risks = listOf(allergy.extension).filter((one) => one.url === EXPOSURE_RISK)
  const parts = risks.flatMap((one) => listOf(one.extension)).filter((one) => one.url === name)
  return parts.flatMap((one) => one.valueCodeableConcept ?? [])
}

function allergensOf(allergy: AllergyIntolerance): string[] {
  const substances = listOf(allergy.reaction).flatMap((one) => one.substance ?? [])
  return [riskParts(allergy, 'substance'), allergy.code, substances].map((one) => conceptText(one)).filter(Boolean)
}

/** Return what a record denies. One with a reaction or a high risk denies nothing, whatever its code. */
function denialOf(allergy: AllergyIntolerance): Denial | undefined {
  if (listOf(allergy.reaction).length || allergy.criticality === 'high') return undefined
  if (codesOf(riskParts(allergy, 'exposureRisk')).includes('no-known-reaction-risk')) return 'substance'
  const coded = [...DENIALS, 'noAllergyInformation' as const].find((table) => hasCode(allergy.code, table))
  const name = conceptText(allergy.code)
  if (coded || matches('noAllergyText', name)) return coded ?? 'noAllergy'
  return matches('noDrugAllergyText', name) ? 'noDrugAllergy' : undefined
}

function reactionText(reaction: AllergyIntoleranceReaction, isOneOfSeveral: boolean): string {
  const { substance, manifestation, description, severity, exposureRoute, onset, note } = reaction
  const circumstances = joinTexts([
    isOneOfSeveral && conceptText(substance),
    isOneOfSeveral && severity && termOf(told.risks, severity),
    conceptText(exposureRoute),
    onset && dateText(onset),
  ])
  const what = joinTexts([conceptText(manifestation), description, ...listOf(note).map((one) => one.text)], '; ')
  return joinTexts([what, circumstances && `(${circumstances})`], ' ')
}

export function describeAllergy(allergy: AllergyIntolerance): Description {
  const [reactions, denial, name] = [listOf(allergy.reaction), denialOf(allergy), joinTexts(allergensOf(allergy), ': ')]
  const severity = ['severe', 'moderate', 'mild'].find((level) => reactions.some((one) => one.severity === level))
  const badges: Badge[] = []
  if (allergy.criticality) {
    badges.push({ text: termOf(told.risks, allergy.criticality), tone: allergy.criticality === 'high' ? 'danger' : '' })
  }
  if (severity) {
    const tone = severity === 'severe' ? 'danger' : severity === 'moderate' ? 'warning' : ''
    badges.push({ text: termOf(told.risks, severity), tone })
  }
  if (!badges.length && !denial) badges.push({ text: told.risks['unable-to-assess'], tone: '' })
  if (allergy.type === 'intolerance') badges.push({ text: told.intolerance, tone: '' })
  const lines = reactions.map((one) => reactionText(one, reactions.length > 1))
  const categories = joinTexts(listOf(allergy.category).map((one) => termOf(told.allergens, one)))
  // A bare code such as 716186003 must not look like an allergen.
  const isBare = /^\d+( \(|$)|^no-/.test(name)
  const denied = denial === 'substance' ? told.noReactionTo(name) : denial && isBare && told.denials[denial]
  return {
    title: denied || name || told.unnamedAllergen,
    detail: joinTexts([joinTexts(lines, '\n') || (!denial && told.notStated), categories && `(${categories})`], ' '),
    badges,
    isNegation: denial !== undefined,
  }
}

const allergyOf = ({ resource }: Entry) => (resource?.resourceType === 'AllergyIntolerance' ? resource : undefined)

function isSameAllergen(one: AllergyIntolerance, other: AllergyIntolerance): boolean {
  const keysOf = (allergy: AllergyIntolerance) => [
    ...allergensOf(allergy).map(simplified).filter(Boolean),
    ...listOf(allergy.code?.coding).flatMap(({ system, code }) => (system && code ? `${system}|${code}` : [])),
  ]
  return keysOf(one).some((key) => keysOf(other).includes(key))
}

function isDeniedBy(allergy: AllergyIntolerance, negation: AllergyIntolerance): boolean {
  const categories: string[] = listOf(allergy.category)
  const denies: Record<Denial, () => boolean> = {
    noAllergy: () => true,
    noDrugAllergy: () => !categories.length || categories.some((one) => ['medication', 'biologic'].includes(one)),
    noFoodAllergy: () => categories.includes('food'),
    noEnvironmentAllergy: () => categories.includes('environment'),
    noLatexAllergy: () => /l[aá]tex|lattice/i.test(allergensOf(allergy).join()),
    noAllergyInformation: () => false,
    substance: () => isSameAllergen(allergy, negation),
  }
  return denies[denialOf(negation)!]()
}

/** Label the denials that a recorded allergy contradicts, and the allergies that a clinician's record refutes. */
export function allergiesOf(entries: readonly Entry[]): Entry[] {
  const readable = entries.filter((one) => one.isNegation !== undefined)
  const present = readable.filter((one) => one.isCurrent && !one.isNegation).map((one) => allergyOf(one)!)
  const refuted = readable
    .map((one) => allergyOf(one)!)
    .filter((one) => codesOf(one.verificationStatus).includes('refuted') && !isFromPatient(one))
  return entries.map((entry) => {
    const own = allergyOf(entry)
    if (!own || !entry.isCurrent || entry.isNegation === undefined) return entry
    const text = entry.isNegation
      ? present.some((one) => isDeniedBy(one, own)) && told.contradicted
      : refuted.some((one) => isSameAllergen(one, own)) && told.disagreement(told.statuses.refuted)
    return text ? { ...entry, badges: [{ text, tone: 'warning' }, ...entry.badges] } : entry
  })
}
