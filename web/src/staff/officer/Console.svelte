<!-- The screens of a privacy officer who is signed in. -->
<script lang="ts" module>
  import { told } from '../words'

  const { review, complaints, log, searches, deletions, disclosures } = told.nav
  export const OFFICER_SCREENS = { review, complaints, log, searches, deletions, disclosures }
</script>

<script lang="ts">
  import { hex } from '../../core/bytes'
  import { type Persona } from '../../core/keyring'
  import { type Ledger } from '../../ledger'
  import Title from '../../parts/Title.svelte'
  import { rightsWords } from '../../patient/rights/words'
  import Complaints from './Complaints.svelte'
  import Disclosures from './Disclosures.svelte'
  import Log from './Log.svelte'
  import Searches from './Searches.svelte'
  import Waiting from './Waiting.svelte'

  const { ledger, persona, screen }: { ledger: Ledger; persona: Persona; screen: string } = $props()
  const account = $derived(hex(persona.account))
</script>

{#if screen === 'complaints'}
  <Title text={told.nav.complaints} lead={told.complaints.lead} />
  <Complaints {account} />
{:else if screen === 'log'}
  <Log {account} />
{:else if screen === 'searches'}
  <Searches {account} />
{:else if screen === 'disclosures'}
  <Disclosures {account} />
{:else if screen === 'review' || screen === 'deletions'}
  <Waiting {ledger} {persona} {screen} />
  {#if screen === 'deletions'}
    <h2>{rightsWords.deletion.title}</h2>
    <Complaints {account} isDeletion />
  {/if}
{/if}
