<!-- What a carer may do at one hospital, and her way to give that up. -->
<script lang="ts">
  import { endProxy } from '../../core/operations'
  import { NEVER_MS } from '../../core/rows'
  import Form from '../../parts/Form.svelte'
  import { shown, words } from '../../words'
  import { consentWords } from '../consent-words'
  import { type Appointment } from './appointments'
  import { powerSentences } from './powers'

  const { appointment, ended }: { appointment: Appointment; ended: () => void } = $props()
  const told = consentWords.carers
  const { self, pid, hospital, toMs } = $derived(appointment)
  const resign = () => self.ledger.submit(self.persona, endProxy(pid, self.view.pid)).then(ended)
</script>

<h2>{hospital.name}</h2>
{#each powerSentences(appointment) as sentence (sentence)}<p>{sentence}</p>{/each}
<p class="soft">
  {toMs < NEVER_MS ? words.may.until(shown.day(toMs)) : words.may.endless}. {appointment.kind === 'attorney'
    ? ''
    : told.byDesk}
</p>
<details>
  <summary>{told.resign}</summary>
  <Form action={consentWords.preview.confirm} tone="danger" work={resign}><p>{told.resignWhy}</p></Form>
</details>
