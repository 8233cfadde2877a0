<!-- A patient scans or types the hospital's code, protects this device, and so takes over her record. -->
<script lang="ts">
  import { onMount } from 'svelte'
  import { Explained } from '../core/errors'
  import { type Wallet } from '../core/keyring'
  import { keep, kept } from '../keep'
  import { type Ledger } from '../ledger'
  import Form from '../parts/Form.svelte'
  import Progress from '../parts/Progress.svelte'
  import { repeat } from '../parts/repeat'
  import { Task } from '../parts/task.svelte'
  import Title from '../parts/Title.svelte'
  import { shown, words } from '../words'
  import { type UsableClaim, type UsableRecovery, claimRecord, lookUp, reclaimRecord } from './claiming'
  import Later from './Later.svelte'
  import OtherPortals from './OtherPortals.svelte'
  import Protect from './Protect.svelte'

  const { ledger, link = '', next }: { ledger: Ledger; link?: string; next: () => void } = $props()
  const told = words.claim
  const scanning = new Task()
  let typed = $derived(link)
  let usable = $state.raw<UsableClaim | UsableRecovery>()
  let allowsDesk = $state(false) // Opt-in, because it lets the hospital replace her key.
  let hasWallet = $state(false)
  let nowMs = $state(0)
  /** The claim, while it waits for her to choose a way back in. */
  let pending = $state.raw<() => Promise<void>>()

  async function check() {
    scanning.trouble = null
    hasWallet = Boolean(await kept('wallet'))
    if ((await kept('offered')) || (await kept('recovering'))) throw new Explained(told.usedKeys) // Guardians are approving these keys.
    const found = await lookUp(ledger, typed)
    if ('dueMs' in found && hasWallet) await keep('recoveryCode', found)
    usable = found
  }

  async function claim(found: UsableClaim, wallet: Wallet, passphrase: string) {
    const finish = () => claimRecord(ledger, { ...found, allowsDesk }, wallet, passphrase).then(() => next())
    const canSignIn = (await kept('copyKey')) && ledger.hasVault(found.hospital.organisation)
    if (allowsDesk || canSignIn || !(await kept('wayBackDue'))) await finish()
    else pending = finish
  }

  async function recover(recovery: UsableRecovery, wallet: Wallet, passphrase: string) {
    await keep('recoveryCode', recovery)
    if (ledger.nowMs() >= recovery.dueMs) await reclaimRecord(ledger, recovery, wallet, passphrase)
    next()
  }

  onMount(() => {
    if (link) void scanning.run(check)
    return repeat(1000, async () => (nowMs = ledger.nowMs()))
  })
</script>

{#if !usable}
  <Title text={told.title} lead={scanning.isBusy ? '' : told.lead} />
  <Progress task={scanning} />
  {#if !scanning.isBusy}
    <Form action={words.start.go} work={check}>
      <label class="field">
        {told.code}
        <input class="code" bind:value={typed} required placeholder="XXXX-XXXX-XXXX-XXXX-XXXX-XXXX" autocomplete="off" autocapitalize="characters" spellcheck="false" translate="no" />
      </label>
    </Form>
  {/if}
{:else if pending}
  {@const done = pending}
  <Later>{#snippet children({ WayBack })}<WayBack {done} allowDesk={() => (allowsDesk = true)} />{/snippet}</Later>
{:else if 'issued' in usable}
  {@const found = usable}
  <Title text={told.at(found.hospital.name)} lead={told.why} />
  {#if hasWallet}<p class="note info">{told.own}</p>{:else if link}<OtherPortals {ledger} />{/if}
  <label class="option"><input type="checkbox" aria-describedby="desk-risk" bind:checked={allowsDesk} /> {words.device.deskAllowed}</label>
  <p id="desk-risk" class="soft small">{words.device.deskRisk}</p>
  <Protect action={told.action} use={(wallet, passphrase) => claim(found, wallet, passphrase)} />
{:else}
  {@const found = usable}
  {@const isDue = nowMs >= found.dueMs}
  <Title text={told.at(found.hospital.name)} lead={words.lost.effect} />
  {#if hasWallet && !isDue}
    <p class="sentence" role="status">{words.lost.wait(shown.moment(found.dueMs))}</p>
  {:else}
    <Protect action={isDue ? words.lost.lockOut : words.start.go} use={(wallet, passphrase) => recover(found, wallet, passphrase)} />
  {/if}
{/if}

<style>
  /* The whole code must be visible on a narrow phone. */
  .field > .code { font-size: min(1em, 4.2vw); }
  .option { margin-top: 1rem; }
</style>
