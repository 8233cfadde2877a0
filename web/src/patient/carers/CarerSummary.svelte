<!-- The clinical summary from the hospitals at which a carer may read, and what else she may do with these records. -->
<script lang="ts">
  import { onMount } from 'svelte'
  import { Chart } from '../../clinical/chart.svelte'
  import { federatedGateway } from '../../clinical/federation'
  import { type Source } from '../../clinical/source'
  import Summary from '../../clinical/Summary.svelte'
  import { equal } from '../../core/bytes'
  import { isHospital } from '../../core/founding'
  import { type Wallet } from '../../core/keyring'
  import { shown, words } from '../../words'
  import { consentWords } from '../consent-words'
  import CorrectionForm from '../rights/CorrectionForm.svelte'
  import { parseExact } from '../rights/exact-json'
  import { type Collector, collectWith } from '../rights/gateway-records'
  import Rights from '../rights/Rights.svelte'
  import { type Sender } from '../rights/sending'
  import { type Downloads, gathering } from '../rights/whole-record'
  import { rightsWords } from '../rights/words'
  import { type Appointment, personaFor } from './appointments'
  import { carerExchange, carerGatewaySource } from './gateway-reading'
  import { carerSource, collectAsCarer } from './reading'

  interface Reading {
    source: Source
    appointment: Appointment
    download(collector: Collector): Promise<void>
  }

  const { name, wallet, appointments }: { name: string; wallet: Wallet; appointments: Appointment[] } = $props()
  const chart = new Chart()
  let sources = $state.raw<Reading[]>([])
  /** The hospitals whose portal offers neither a vault nor a gateway. */
  let closed = $state.raw<string[]>()
  let turn: Promise<unknown> = Promise.resolve()

  /** A carer cannot find out where else the person is a patient, so any other hospital may have records. */
  const isPartial = $derived(
    appointments[0]!.self.view.members.some(
      (member) =>
        isHospital(member) && !appointments.some((one) => equal(one.hospital.organisation, member.organisation)),
    ),
  )
  const missing = $derived([
    ...(closed?.length ? [consentWords.carers.closed(shown.list(closed))] : []),
    ...(isPartial ? [rightsWords.proxy.elsewhere] : []),
  ])

  const downloads: Downloads = {
    knownGaps: () => [
      ...missing,
      ...(appointments.some((one) => one.isLimited) ? [consentWords.carers.powers.limited] : []),
    ],
    async fetchWholeRecord(onFetched) {
      const found = await Promise.all(
        [...Map.groupBy(sources, (one) => one.source.name)].map(([at, some]) => fetchFrom(at, some, onFetched)),
      )
      const gaps = new Set([...found.flatMap((one) => one.gaps), ...downloads.knownGaps()])
      return { holdings: found.flatMap((one) => one.holdings), gaps: [...gaps] }
    },
  }

  async function fetchFrom(hospital: string, readings: Reading[], onFetched: (count: number) => void) {
    const { holdings, gaps, lacks, collect } = gathering(hospital, onFetched)
    for (const { download } of readings) await collect(download)
    if (!gaps.length && !holdings.some((one) => one.records.length)) lacks('nothing')
    return { holdings, gaps }
  }

  function asCarer(appointment: Appointment): Sender {
    const { self, hospital } = appointment
    return { self, hospital, persona: personaFor(appointment), proxy: self.view.pid }
  }

  function inTurn<T>(work: () => Promise<T>): Promise<T> {
    const result = turn.then(work, work)
    turn = result
    return result
  }

  /** If the hospital's portal does not answer, its vault is tried, so that the summary reports the failure. */
  async function add(appointment: Appointment): Promise<string[]> {
    const { self, hospital } = appointment
    const offered = await self.ledger
      .recordSources(hospital.organisation)
      .catch(() => ({ vault: true, gateway: false }))
    function read(source: Source, download: Reading['download']) {
      sources = [...sources, { source, appointment, download }]
      void chart.add(source)
    }
    if (offered.vault) read(carerSource(appointment, inTurn), (into) => collectAsCarer(appointment, inTurn, into))
    if (offered.gateway) {
      const get = federatedGateway(carerExchange(appointment, inTurn), parseExact)
      read(carerGatewaySource(appointment, inTurn), (into) => collectWith(get, into))
    }
    return offered.gateway || offered.vault ? [] : [hospital.name]
  }

  onMount(() => {
    void Promise.all(appointments.map(add)).then((names) => {
      closed = names.flat()
      chart.lacksSources = isPartial || closed.length > 0
    })
    return () => chart.close()
  })
</script>

{#if !closed}
  <p role="status">{words.working}</p>
{:else}
  {#if missing.length}<p class="note {closed.length ? 'warning' : 'info'}">{missing.join(' ')}</p>{/if}
  {#if chart.hospitals.length}
    {@const writers = appointments.filter((one) => one.powers.includes('consent')).map(asCarer)}
    <Rights {chart} {wallet} {downloads} senders={appointments.map(asCarer)} {writers} actingFor={name} />
    <Summary {chart}>
      {#snippet actions(entry)}
        {@const from = sources.find((one) => one.source === entry.source)}
        {#if from}<CorrectionForm sender={asCarer(from.appointment)} {entry} actingFor={name} />{/if}
      {/snippet}
    </Summary>
  {/if}
{/if}
