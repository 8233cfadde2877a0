<!-- The choice of a permission's condition. It is not shown if the consortium offers none. -->
<script lang="ts">
  import { untrack } from 'svelte'
  import { type Condition, type Template } from '../core/templates'
  import Choice from '../parts/Choice.svelte'
  import Trouble from '../parts/Trouble.svelte'
  import { words } from '../words'
  import { SETTING_MAX, fetchTemplates, placeholderOf, sentenceOf } from './conditions'
  import { type Patient } from './patient.svelte'

  /** `pick` gets null for no condition, and undefined while a setting is missing. */
  const { patient, pick }: { patient: Patient; pick: (condition: Condition | null | undefined) => void } = $props()
  const told = words.policies

  let templates = $state.raw<Template[]>([])
  let error = $state.raw<unknown>(null)
  let chosen = $state('')
  let typed = $state<Record<string, number>>({})
  const template = $derived(templates.find((one) => one.name === chosen))
  const answers = $derived<Record<string, string>>({ '': told.none, ...Object.fromEntries(templates.map((one) => [one.name, sentenceOf(one)])) })

  async function load() {
    error = null
    templates = await fetchTemplates(patient).catch((failure) => ((error = failure), []))
  }

  $effect(() => void untrack(load))
  $effect(() => {
    if (!template) return void pick(null)
    const values = template.settings.map((name) => typed[`${chosen} ${name}`]!)
    pick(values.every((one) => Number.isInteger(one) && one >= 0 && one <= SETTING_MAX) ? { template, values } : undefined)
  })
</script>

{#if error}<Trouble {error} again={load} />{/if}
{#if templates.length}<Choice question={told.question} {answers} bind:chosen />{/if}
{#if template}
  {#each template.settings as name, at (name)}
    <label class="field">
      {told.number(placeholderOf(at))}
      <input type="number" inputmode="numeric" min="0" max={SETTING_MAX} required bind:value={typed[`${chosen} ${name}`]} />
    </label>
  {/each}
  <p class="note info">{told.others}</p>
{/if}
