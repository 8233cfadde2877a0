<!-- E-mail when somebody has asked: off, waiting for the code, or on. Nothing, where the hospital sends none. -->
<script lang="ts">
  import Form from '../parts/Form.svelte'
  import Trouble from '../parts/Trouble.svelte'
  import { language, words } from '../words'
  import { type Action, type NoticeState, wish } from './notices'
  import { type Patient } from './patient.svelte'

  const { patient }: { patient: Patient } = $props()
  const told = words.notices
  let now = $state.raw<NoticeState | null>(null)
  let typed = $state('')
  let heading = $state<HTMLElement>()
  let asking = $state.raw(show())

  async function show() {
    now = await wish(patient, 'show', '', language)
  }

  async function change(action: Action) {
    now = await wish(patient, action, action === 'end' ? '' : typed.trim(), language)
    if (now?.problem) return
    typed = ''
    heading?.focus() // the button that had the focus is gone
  }
</script>

{#await asking then}
  {#if now}
    <h2 tabindex="-1" bind:this={heading}>{told.title}</h2>
    <p role="status">
      {#if now.unconfirmed}{told.sent(now.unconfirmed)}
      {:else if now.address}{told.on(now.address)}
      {:else}{told.offer(patient.house.name)}{/if}
    </p>
    {#if now.unconfirmed}
      <Form action={told.confirm} work={() => change('confirm')}>
        <label class="field">
          {told.code}
          <input bind:value={typed} inputmode="numeric" autocomplete="one-time-code" maxlength="20" required />
        </label>
      </Form>
    {:else if !now.address}
      <Form action={told.begin} work={() => change('begin')}>
        <label class="field">
          {told.address}
          <input bind:value={typed} type="email" autocomplete="email" maxlength="254" required />
        </label>
      </Form>
    {/if}
    {#if now.problem}<p class="wrong" role="alert">{told.problems[now.problem]}</p>{/if}
    {#if now.unconfirmed || now.address}<Form action={told.end} work={() => change('end')} />{/if}
  {/if}
{:catch error}
  <h2>{told.title}</h2>
  <Trouble {error} again={() => (asking = show())} />
{/await}
