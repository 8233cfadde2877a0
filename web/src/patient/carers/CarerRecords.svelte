<!-- The records of somebody for whom the carer acts. They are open only while this screen is. -->
<script lang="ts">
  import { Unavailable } from '../../core/errors'
  import Title from '../../parts/Title.svelte'
  import { consentWords } from '../consent-words'
  import Unlock from '../Unlock.svelte'
  import { type Appointment } from './appointments'
  import type CarerSummary from './CarerSummary.svelte'

  /** `isPartial` says that she may not read at all of the person's hospitals that this device knows. */
  const { name, appointments, isPartial }: { name: string; appointments: Appointment[]; isPartial: boolean } = $props()
  const told = consentWords.carers
  let Screen = $state.raw<typeof CarerSummary>()

  async function open() {
    const failed = () => Promise.reject(new Unavailable('the screen did not load'))
    Screen = (await import('./CarerSummary.svelte').catch(failed)).default
  }
</script>

<Title text={told.recordsTitle(name)} lead={Screen ? '' : told.logged(name)} />
{#if appointments.some((one) => one.isLimited)}<p class="note info">{told.powers.limited}</p>{/if}
{#if Screen}<Screen {appointments} {isPartial} />{:else}<Unlock action={told.open} use={open} />{/if}
