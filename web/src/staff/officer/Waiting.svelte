<!-- What waits for a privacy officer who is signed in. -->
<script lang="ts">
  import { hex } from '../../core/bytes'
  import { type Value } from '../../core/codec'
  import { Code, Refused } from '../../core/errors'
  import { type Persona } from '../../core/keyring'
  import { type Ledger } from '../../ledger'
  import Form from '../../parts/Form.svelte'
  import Title from '../../parts/Title.svelte'
  import Trouble from '../../parts/Trouble.svelte'
  import { rightsWords } from '../../patient/rights/words'
  import { shown, words } from '../../words'
  import { withReaderSubjects } from '../reader-subjects'
  import Deletion from './Deletion.svelte'
  import Deletions from './Deletions.svelte'
  import { type Duties, fetchDuties } from './duties'
  import Reviews from './Reviews.svelte'
  import { told } from '../words'

  const { ledger, persona, screen }: { ledger: Ledger; persona: Persona; screen: 'review' | 'deletions' } = $props()
  let duties = $state.raw<Duties | null>(null)
  let trouble = $state.raw<unknown>(null)
  let hasRecorded = $state(false)
  let signed = 0
  const account = $derived(hex(persona.account))

  async function find() {
    try {
      duties = await withReaderSubjects(await fetchDuties(ledger, persona, signed), hex(persona.account))
      trouble = duties ? null : new Refused(Code.suspended)
    } catch (error) {
      trouble = error
    }
  }
  void find()

  async function recorded(height: number) {
    signed = Math.max(signed, height)
    await find()
    hasRecorded = true
  }

  const sign = async (operations: Value[]) => recorded(await ledger.submitAll(persona, operations))
</script>

<Title text={told.nav[screen]} />
{#if trouble}<Trouble error={trouble} again={find} />{/if}
{#if duties}
  <p class="lead">{told.officer.asOf(shown.moment(duties.provenMs))} {duties.isCut ? told.officer.isCut : ''}</p>
  <Form action={words.looked.renew} tone="plain" work={find} />
  <p role="status" class={hasRecorded ? 'note success' : ''}>{hasRecorded ? told.officer.recorded : ''}</p>
  <h2>{screen === 'deletions' ? rightsWords.deletion.vault : told.officer.urgent}</h2>
  {#if screen === 'deletions'}
    <Deletions {duties}>
      {#snippet decision(deletion)}<Deletion {account} {deletion} decided={recorded} />{/snippet}
    </Deletions>
  {:else}
    <Reviews {duties} {sign} {account} />
    <p class="limits">{told.officer.earlier}</p>
  {/if}
{:else if !trouble}
  <p role="status">{words.working}</p>
{/if}
