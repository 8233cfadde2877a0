<script lang="ts">
  import { hex, random } from '../core/bytes'
  import { type Value } from '../core/codec'
  import { type Verdict, review } from '../core/operations'
  import { saveAs } from '../files'
  import Choice from '../parts/Choice.svelte'
  import Form from '../parts/Form.svelte'

  const { access, sign }: { access: Uint8Array; sign: (operation: Value) => Promise<void> } = $props()
  const salt = random(32)
  let verdict = $state<Verdict>()
  let findings = $state('')

  /** The ledger gets a commitment that only the file opens, so the file comes first. */
  async function work() {
    saveAs(`review-${hex(access)}.json`, JSON.stringify({ access: hex(access), verdict, findings, salt: hex(salt) }, null, 1))
    await sign(review(access, verdict!, salt, findings))
  }
</script>

<Form action="Save the findings and sign" {work}>
  <Choice question="Verdict, which the patient sees" answers={{ justified: 'Justified', unjustified: 'Not justified', unclear: 'Unclear' }} bind:chosen={verdict} />
  <label class="field">Findings, for your own files <textarea required rows="3" spellcheck="false" bind:value={findings}></textarea></label>
</Form>
