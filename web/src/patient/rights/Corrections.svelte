<!-- The requests for corrections at each hospital, with their answers. A carer sees only her own. -->
<script lang="ts">
  import { hex } from '../../core/bytes'
  import { type Wallet, boxSecrets } from '../../core/keyring'
  import { boxOpener } from '../../core/opening'
  import { dueMsOf, fetchCorrections, isDeletion } from '../../core/rights'
  import Trouble from '../../parts/Trouble.svelte'
  import { shown, words } from '../../words'
  import { carerName } from '../sentences'
  import { type Sender } from './sending'
  import { rightsWords } from './words'

  const { senders, wallet }: { senders: readonly Sender[]; wallet: Wallet } = $props()
  const sentences = rightsWords.correction

  /** Null if the hospital takes no requests online. */
  async function fetchFrom({ self, persona }: Sender) {
    const { ledger } = self
    if (!(await ledger.recordSources(persona.organisation)).vault) return null
    const open = boxOpener(boxSecrets(wallet, self.persona.organisation)[0]!)
    return ledger.atVault(persona, (vault) => fetchCorrections(vault, persona.did, open))
  }
</script>

<h2>{rightsWords.panels.corrections}</h2>
<p>{sentences.how}</p>
{#each senders as sender (hex(sender.persona.did))}
  <h3>{sender.hospital.name}</h3>
  {#await fetchFrom(sender)}
    <p role="status">{words.working}</p>
  {:then corrections}
    {#each corrections?.toReversed() ?? [] as { request, timeMs, answer } (hex(request.id))}
      {@const carer = request.proxy && !sender.proxy && carerName(sender.self.view, request.proxy)}
      <div class="note info">
        <p><strong dir="auto">{request.record.title || request.record.name}</strong></p>
        <p>
          {carer ? rightsWords.proxy.asked(shown.day(timeMs), carer) : sentences.asked(shown.day(timeMs))}
          <q dir="auto">{request.text}</q>
        </p>
        {#if answer}
          <p>
            <strong>
              {isDeletion(request.id) && answer.verdict === 'corrected'
                ? rightsWords.deletion.done
                : sentences.verdicts[answer.verdict]}
            </strong>
            {sentences.answered(answer.officer, shown.day(answer.timeMs))}
            <q dir="auto">{answer.text}</q>
          </p>
        {:else}
          <p>{words.records.due(shown.day(dueMsOf(timeMs)))}</p>
        {/if}
      </div>
    {:else}
      <p class="soft">{corrections ? sentences.none : rightsWords.byHand(sender.hospital.name)}</p>
    {/each}
  {:catch error}
    <Trouble {error} />
  {/await}
{/each}

<style>
  h3,
  .note,
  .note p + p {
    margin-top: 0.6rem;
  }
  q {
    white-space: pre-wrap;
    overflow-wrap: anywhere;
  }
</style>
