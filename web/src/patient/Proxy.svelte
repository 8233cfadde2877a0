<!-- The patient names an attorney. Parents and court guardians are entered by two organisations. -->
<script lang="ts">
  import { unhex } from '../core/bytes'
  import { Code, unless } from '../core/errors'
  import { nameProxy } from '../core/operations'
  import Choice from '../parts/Choice.svelte'
  import Title from '../parts/Title.svelte'
  import { DAY_MS, words } from '../words'
  import { type Patient } from './patient.svelte'
  import Unlock from './Unlock.svelte'

  const { patient }: { patient: Patient } = $props()
  const told = words.proxy
  const DAYS = { day: 1, month: 30, year: 365 }

  let number = $state('')
  let may = $state({ consent: false, erase: false })
  let long = $state<keyof typeof DAYS>('month')
  let isUnknown = $state(false)

  async function work() {
    const { view, ledger } = patient
    const powers = ['read', ...(['consent', 'erase'] as const).filter((power) => may[power])]
    const operation = nameProxy(view.pid, unhex(number.replace(/\s/g, '')), powers, view.provenMs, ledger.nowMs() + DAYS[long] * DAY_MS)
    isUnknown = false
    isUnknown = (await patient.sign(operation).catch(unless(Code.notFound))) === null
    if (!isUnknown) location.hash = 'may'
  }
</script>

<Title text={told.title} lead={told.lead} />
<Unlock action={words.allow.agree} use={work}>
  <label class="field">{told.number} <input required pattern={'\\s*([0-9a-fA-F]\\s*){32}'} autocomplete="off" spellcheck="false" bind:value={number} /></label>
  {#if isUnknown}<p class="wrong" role="alert">{told.unknown}</p>{/if}
  <fieldset>
    <legend>{words.allow.what}</legend>
    <p>{words.may.powers.read}</p>
    <label><input type="checkbox" bind:checked={may.consent} /> {words.may.powers.consent}</label>
    <label><input type="checkbox" bind:checked={may.erase} /> {words.may.powers.erase}</label>
  </fieldset>
  <Choice question={words.allow.long} answers={words.allow.spans} bind:chosen={long} />
</Unlock>
