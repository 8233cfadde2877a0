<!-- In an emergency, a second factor admits a new browser for one shift, without an operator. -->
<script lang="ts">
  import { hex } from '../core/bytes'
  import { type Ledger } from '../ledger'
  import Title from '../parts/Title.svelte'
  import { type Enrolled, enrol, enrolled } from './enrol'
  import Job from './Job.svelte'
  import { type Me, post } from './server'
  import { told } from './words'

  const { me, ledger, device, done }: { me: Me; ledger: Ledger; device: Enrolled | null; done: () => Promise<void> } = $props()

  async function admit() {
    if (device?.state !== 'waiting') await enrol(ledger, me)
    await post('shift', { account: hex((await enrolled(ledger, me))!.persona.account) }).finally(done)
  }
</script>

<Title text={told.nav.emergency} lead={told.shift.lead} />
{#if device?.state === 'ended'}
  <p class="note error">{told.session.revoked}</p>
{/if}
{#if me.hasFreshFactor}
  <Job action={told.shift.use} work={admit} />
{:else}
  <p class="actions"><a class="button solid" href="./staff/sign-in?again&as={encodeURIComponent(me.subject)}">{told.shift.factor}</a></p>
{/if}
