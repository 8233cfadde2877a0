<!-- A patient's codes, as a letter in her language. She scans it from the screen, or takes it home on paper. -->
<script lang="ts">
  import { unhex } from '../core/bytes'
  import { language as ownLanguage } from '../language'
  import { type Ledger } from '../ledger'
  import { memberOf } from '../names'
  import Qr from '../parts/Qr.svelte'
  import Trouble from '../parts/Trouble.svelte'
  import { loaders } from '../words/index'
  import { type Me } from './server'
  import { told } from './words'

  /** `expiresMs` is null for a recovery code. */
  const { me, ledger, codes, expiresMs, addressee }: { me: Me; ledger: Ledger; codes: string[]; expiresMs: number | null; addressee: string[] } = $props()
  const LANGUAGES = { en: 'English', de: 'Deutsch', fr: 'Français', it: 'Italiano', es: 'Español' }
  let language = $state(ownLanguage)
  const members = $derived(ledger.houses())
</script>

{#if !me.portal}<p class="note warning">{told.desk.noQr}</p>{/if}
<div class="row">
  <label class="field">
    {told.desk.language}
    <select bind:value={language}>{#each Object.entries(LANGUAGES) as [value, name] (value)}<option {value}>{name}</option>{/each}</select>
  </label>
  <button onclick={() => print()}>{told.desk.print}</button>
</div>
{#await Promise.all([loaders[language](), members]) then [{ default: { letter, start } }, known]}
  {@const hospital = memberOf(known, unhex(me.organisation))?.name ?? ''}
  <article class="card letter" lang={language}>
    <address><strong>{hospital}</strong>{'\n\n' + addressee.join('\n')}</address>
    <h2>{expiresMs ? letter.title : start.ways.lost}</h2>
    {#if me.portal}<p>{letter.scan}</p>{/if}
    {#each codes as code (code)}
      {#if me.portal}<Qr text={new URL(`#claim=${code}`, me.portal).href} label={start.code} />{/if}
    {/each}
    <p>{expiresMs ? letter.why(hospital) : letter.wait}</p>
    <p>{me.portal ? letter.type(me.portal) : letter.no_portal(hospital)} {letter.codes(codes.length)}</p>
    {#each codes as code (code)}<p class="sentence" translate="no">{code}</p>{/each}
    <p>{expiresMs ? letter.until(new Date(expiresMs).toLocaleDateString(language, { dateStyle: 'long' })) : ''} {letter.secret}</p>
    {#if expiresMs}<p>{letter.used(hospital)} {letter.optional}</p>{/if}
  </article>
{:catch error}
  <Trouble {error} />
{/await}

<style>
  .row { align-items: end; }
  .field { padding-bottom: 0; }
  address { display: none; margin-bottom: 10mm; font-style: normal; white-space: pre-line; }
  h2 { margin-top: 0; }
  .letter p { margin-top: 0.75rem; }
  .letter :global(.qr) { width: min(100%, 13rem); }
  .sentence { font-family: monospace; font-weight: 700; text-align: center; }
  @media print {
    :global(main:has(.letter) > :not(.letter)) { display: none; }
    .letter { border: 0; font-size: 12pt; }
    address { display: block; }
  }
</style>
