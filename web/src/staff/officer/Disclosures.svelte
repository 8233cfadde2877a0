<script lang="ts">
  import { saveAs } from '../../files'
  import Choice from '../../parts/Choice.svelte'
  import Title from '../../parts/Title.svelte'
  import Job from '../Job.svelte'
  import { post } from '../server'

  const { account }: { account: string } = $props()
  const FORMS = {
    pdf: 'Accounting to print (PDF)',
    html: 'Accounting as a web page',
    csv: 'Every line, for spreadsheets',
    json: "With proofs, for 'p2pledger verify'",
  }
  let patient = $state('')
  let form = $state<keyof typeof FORMS>('pdf')

  async function work() {
    const answer = await post('accounting', { account, patient, form })
    saveAs(`disclosures.${form}`, new Uint8Array(await answer.arrayBuffer()))
  }
</script>

<Title text="Disclosures" lead="Who was given one patient's records in the last six years." />
<Job action="Save the file" {work}>
  <label class="field">Patient's number or id <input required autocomplete="off" maxlength="512" bind:value={patient} /></label>
  <Choice question="Form" answers={FORMS} bind:chosen={form} />
</Job>
<p class="limits">If an agency has suspended an accounting, use <code>p2pledger audit export --suspension</code>.</p>
