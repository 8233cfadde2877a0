<!-- The records of somebody for whom the carer acts. They are open only while this screen is. -->
<script lang="ts">
  import { Unavailable } from '../../core/errors'
  import { type Wallet } from '../../core/keyring'
  import Title from '../../parts/Title.svelte'
  import type { ChartAccess } from '../chart-access'
  import { consentWords } from '../consent-words'
  import type OpenChart from '../OpenChart.svelte'
  import Unlock from '../Unlock.svelte'
  import { type Appointment } from './appointments'

  const { name, appointments }: { name: string; appointments: Appointment[] } = $props()
  const told = consentWords.carers
  let opened = $state.raw<{ Screen: typeof OpenChart; access: ChartAccess }>()

  async function open(wallet: Wallet) {
    const failed = () => Promise.reject(new Unavailable('the screen did not load'))
    const { OpenChart: Screen, asCarer } = await import('../record-screens').catch(failed)
    opened = { Screen, access: asCarer(appointments, wallet, name) }
  }
</script>

<Title text={told.recordsTitle(name)} lead={opened ? '' : told.logged(name)} />
{#if appointments.some((one) => one.isLimited)}<p class="note info">{told.powers.limited}</p>{/if}
{#if opened}<opened.Screen access={opened.access} />{:else}<Unlock action={told.open} use={open} />{/if}
