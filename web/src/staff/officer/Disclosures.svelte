<script lang="ts">
  import { saveAs } from '../../files'
  import Choice from '../../parts/Choice.svelte'
  import Title from '../../parts/Title.svelte'
  import { words } from '../../words'
  import Job from '../Job.svelte'
  import { post } from '../server'
  import { told } from '../words'

  const { account }: { account: string } = $props()
  const FORMS = told.disclosures.forms
  let patient = $state('')
  let form = $state<keyof typeof FORMS>('pdf')

  async function work() {
    const answer = await post('accounting', { account, patient, form })
    saveAs(`disclosures.${form}`, new Uint8Array(await answer.arrayBuffer()))
  }
</script>

<Title text={told.nav.disclosures} lead={told.disclosures.lead} />
<Job action={words.start.save} {work}>
  <label class="field">{told.fields.patientId} <input required autocomplete="off" maxlength="512" bind:value={patient} /></label>
  <Choice question={told.disclosures.form} answers={FORMS} bind:chosen={form} />
</Job>
<p class="limits">{told.disclosures.suspended} <code>p2pledger audit export --suspension</code>.</p>
