<!-- Backups, the desk's permission to replace a lost key, and locking other devices out. -->
<script lang="ts">
  import { allowDeskRecovery } from '../core/claim'
  import { type Wallet } from '../core/keyring'
  import { forget, forgetAll, keepAll, kept } from '../keep'
  import Form from '../parts/Form.svelte'
  import Title from '../parts/Title.svelte'
  import { words } from '../words'
  import { consentWords } from './consent-words'
  import KeyFile from './KeyFile.svelte'
  import Notices from './Notices.svelte'
  import { type Patient } from './patient.svelte'
  import { replaceKeys, requireInUse, successorOf } from './replacing'
  import { reseal } from './resealing'
  import { replacePasskey } from './sign-in/way-back'
  import Unlock from './Unlock.svelte'

  const { patient, next }: { patient?: Patient; next: () => void } = $props()
  const told = words.device

  async function lockOutOthers(wallet: Wallet, passphrase: string) {
    const { ledger, view } = patient!
    if (!(await kept('replacing'))) {
      await requireInUse(ledger, view.members, wallet)
      wallet = successorOf(wallet)
      const progress = { replacing: view.members, replaced: undefined, backupDue: true, wayBackDue: true } as const
      // The lost device may have this passkey too, and could sign in with it again.
      if (await kept('copyKey')) passphrase = await replacePasskey(wallet, progress)
      else await keepAll({ wallet: await reseal(wallet, passphrase), ...progress })
    }
    await replaceKeys(ledger, wallet, passphrase)
    next()
  }

  const setDesk = (isAllowed: boolean) => patient!.sign(allowDeskRecovery(patient!.view.pid, isAllowed))
</script>

<Title text={words.nav.device} lead={told.lead} />
{#await Promise.all([kept('wallet'), kept('backupDue'), kept('copyKey')]) then [wallet, isBackupDue, copyKey]}
  {#if wallet}
    {#if patient}
      <section class="card">
        <h2>{consentWords.signin.section}</h2>
        <p>{copyKey ? consentWords.signin.isOn : consentWords.signin.isOff}</p>
        <p class="actions"><a class="button" href="#back">{consentWords.signin.choose}</a></p>
      </section>
    {/if}
    <section class="card">
      <h2>{told.backup}</h2>
      <p>{isBackupDue ? words.backup.due : words.backup.lead}</p>
      <p class="actions"><a class="button" class:solid={isBackupDue} href="#backup">{words.backup.title}</a></p>
      <KeyFile />
    </section>
    {#if patient?.view.deskRecovery}
      {@const { isAllowed } = patient.view.deskRecovery}
      <section class="card">
        <h2>{told.desk(patient.house.name)}</h2>
        <p role="status">{isAllowed ? told.deskAllowed : told.deskForbidden}</p>
        <p class="soft small">{told.deskRisk}</p>
        <Unlock action={isAllowed ? told.deskOff : told.deskOn} tone="plain" isFolded use={() => setDesk(!isAllowed)} />
      </section>
    {/if}
    {#if patient}
      <section class="card">
        <h2>{told.lost}</h2>
        <p>{words.lost.effect}</p>
        {#if copyKey}<p class="note warning">{consentWords.signin.synced}</p>{/if}
        <Unlock action={told.lockOut} tone="plain" isFolded use={lockOutOthers} />
      </section>
    {/if}
    <section class="card">
      <h2>{told.add}</h2>
      <p class="actions">
        <a class="button" href="#claim">{words.start.ways.code}</a>
        <button onclick={() => forget('house').then(next)}>{told.other}</button>
      </p>
    </section>
  {/if}
  {#if patient}<Notices {patient} />{/if}
  <h2>{told.remove}</h2>
  {#if isBackupDue}<p class="note warning">{told.unsaved}</p>{/if}
  <Form action={told.remove} tone="danger" work={() => forgetAll().then(() => location.assign('./'))}>
    <label><input type="checkbox" required /> {told.sure}</label>
  </Form>
{/await}
