<!-- In an emergency, a second factor admits a new browser for one shift, without an operator. -->
<script lang="ts">
  import { hex } from '../core/bytes'
  import { type Ledger } from '../ledger'
  import Title from '../parts/Title.svelte'
  import { type Enrolled, enrol, enrolled } from './enrol'
  import Job from './Job.svelte'
  import { type Me, post } from './server'

  const { me, ledger, device, done }: { me: Me; ledger: Ledger; device: Enrolled | null; done: () => Promise<void> } = $props()

  async function admit() {
    if (device?.state !== 'waiting') await enrol(ledger, me)
    await post('shift', { account: hex((await enrolled(ledger, me))!.persona.account) }).finally(done)
  }
</script>

<Title text="In an emergency" lead="This browser is not approved yet. Your second factor admits it for 12 hours, and your operator reviews that afterwards." />
{#if me.hasFreshFactor}
  <Job action="Use this browser now" work={admit} />
{:else}
  <p class="actions"><a class="button solid" href="./staff/sign-in?again&as={encodeURIComponent(me.subject)}">Sign in again with your second factor</a></p>
{/if}
