<!-- The ways back in. A patient with new keys gets past this screen only with one of them. -->
<script lang="ts">
  import { allowDeskRecovery } from '../../core/claim'
  import { Explained } from '../../core/errors'
  import { type Wallet } from '../../core/keyring'
  import { forget, kept } from '../../keep'
  import Form from '../../parts/Form.svelte'
  import Title from '../../parts/Title.svelte'
  import { mayHavePasskey } from '../../passkey'
  import { words } from '../../words'
  import Backup from '../Backup.svelte'
  import { consentWords } from '../consent-words'
  import KeyFile from '../KeyFile.svelte'
  import { type Patient } from '../patient.svelte'
  import Unlock from '../Unlock.svelte'
  import { replacePasskey, storeFirstCopy } from './way-back'

  interface Props {
    /** Missing while she is not registered yet. */
    patient?: Patient
    /** Allows the desk's help with the claim that `done` sends. */
    allowDesk?: () => void
    /** Whether she has opened this screen herself. */
    isOptional?: boolean
    done: () => unknown
  }

  const { patient, allowDesk, isOptional = false, done }: Props = $props()
  const told = consentWords.signin
  const offersDesk = $derived(Boolean(allowDesk) || patient?.view.deskRecovery?.isAllowed === false)
  let showsWords = $state(false)
  let hasFile = $state(false)
  let hasCopy = $state(false)
  let passkey = $state.raw(passkeyState())

  async function passkeyState(): Promise<'impossible' | 'missing' | 'made'> {
    if (!patient?.ledger.hasVault(patient.persona.organisation) || !(await mayHavePasskey())) return 'impossible'
    return (await kept('copyKey')) ? 'made' : 'missing'
  }

  const finish = () => forget('wayBackDue').then(() => done())

  async function storeCopy() {
    if (!(await storeFirstCopy(patient!))) throw new Explained(told.notStored)
    await forget('wayBackDue')
    hasCopy = true
  }

  async function addPasskey(wallet: Wallet) {
    await replacePasskey(wallet)
    await storeCopy().catch(() => (passkey = passkeyState())) // The card then offers to try again.
  }

  async function letDeskHelp() {
    if (!allowDesk) return patient!.sign(allowDeskRecovery(patient!.view.pid, true)).then(finish)
    allowDesk()
    await done() // The choice is still due if the claim fails.
  }
</script>

{#if showsWords}
  <Backup done={finish} />
{:else if hasCopy}
  <Title text={told.ready} lead={told.readyWhy} />
  <Form action={words.start.go} work={finish} />
{:else}
  <Title text={told.choose} lead={isOptional ? told.optional : told.required} />
  <ul class="cards">
    {#await passkey then state}
      {#if state === 'missing'}
        <li>
          <h2>{told.passkey}</h2>
          <p>{told.passkeyWhy}</p>
          <Unlock action={told.setUp} isFolded use={addPasskey} />
        </li>
      {:else if state === 'made'}
        <li>
          <h2>{told.passkey}</h2>
          <p>{told.needsCopy}</p>
          <Form action={told.store} work={storeCopy} />
        </li>
      {/if}
    {/await}
    <li>
      <h2>{told.paper}</h2>
      <p>{words.backup.lead}</p>
      <p class="actions">
        <button class="solid" onclick={() => (showsWords = true)}>{words.backup.title}</button>
      </p>
    </li>
    {#if offersDesk}
      <li>
        <h2>{told.desk}</h2>
        <p>{words.device.deskAllowed}</p>
        <p class="soft small">{words.device.deskRisk}</p>
        {#if allowDesk}
          <Form action={words.device.deskOn} tone="plain" work={letDeskHelp} />
        {:else}
          <Unlock action={words.device.deskOn} tone="plain" isFolded use={letDeskHelp} />
        {/if}
      </li>
    {/if}
    <li>
      <h2>{told.file}</h2>
      <p>{told.fileWhy}</p>
      <KeyFile saved={() => (hasFile = true)} />
      {#if hasFile}
        <Form action={words.start.go} work={finish}>
          <label><input type="checkbox" required /> {told.fileKept}</label>
        </Form>
      {/if}
    </li>
  </ul>
{/if}
