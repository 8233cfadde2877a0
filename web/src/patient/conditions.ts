/** The conditions that the consortium offers, in the patient's language. */

import { demand, utf8 } from '../core/bytes'
import { text } from '../core/rows'
import { type Template, readTemplate } from '../core/templates'
import { language } from '../words'
import { type Patient } from './patient.svelte'

const FIRST_VERSION = 3
export const SETTING_MAX = 2 ** 31 - 1

/** What stands for a setting until the patient has chosen it. Its name in the program would not be translated. */
export const placeholderOf = (at: number): string => 'XYZW'[at]!

export const sentenceOf = ({ sentences, settings }: Template, values: readonly number[] = []): string =>
  settings.reduce((sentence, name, at) => sentence.replaceAll(`{${name}}`, `${values[at] ?? placeholderOf(at)}`), sentences[language] ?? sentences.en!)

export async function fetchTemplates({ ledger, persona, view }: Patient): Promise<Template[]> {
  if ((view.version ?? 0) < FIRST_VERSION) return []
  return ledger.ask(persona, async (session) => {
    const names = ((await ledger.rows(session, 'deployedNames', [utf8('templates')]))[0] ?? []).map(text)
    const found = await ledger.rows(session, 'deployment', names.map((name) => utf8(name)))
    demand(found.length === names.length, 'a template is left out')
    return found.map((one, at) => readTemplate(names[at]!, one)).filter((one) => one.status === 'active')
  })
}
