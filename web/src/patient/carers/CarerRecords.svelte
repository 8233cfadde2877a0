<!-- The records of somebody for whom the carer acts. They are open only while this screen is. -->
<script lang="ts">
  import { Unavailable } from '../../core/errors'
  import { type Wallet } from '../../core/keyring'
  import Title from '../../parts/Title.svelte'
  import { consentWords } from '../consent-words'
  import Unlock from '../Unlock.svelte'
  import { type Appointment } from './appointments'
  import type CarerSummary from './CarerSummary.svelte'

  const { name, appointments }: { name: string; appointments: Appointment[] } = $props()
  const told = consentWords.carers
  let opened = $state.raw<{ Screen: typeof CarerSummary; wallet: Wallet }>()

  async function open(wallet: Wallet) {
    const failed = () => Promise.reject(new Unavailable('the screen did not load'))
    opened = { Screen: (await import('../record-screens').catch(failed)).CarerSummary, wallet }
  }
</script>

<Title text={told.recordsTitle(name)} lead={opened ? '' : told.logged(name)} />
{#if appointments.some((one) => one.isLimited)}<p class="note info">{told.powers.limited}</p>{/if}
{#if opened}<opened.Screen {name} wallet={opened.wallet} {appointments} />{:else}<Unlock
    action={told.open}
    use={open}
  />{/if}
