<!-- Shows the 24 words after an unlock, and then asks for three of them, to check what the patient has written. -->
<script lang="ts">
  import { random } from '../core/bytes'
  import { Explained } from '../core/errors'
  import { phraseOf } from '../core/phrase'
  import { keepAll } from '../keep'
  import Form from '../parts/Form.svelte'
  import Title from '../parts/Title.svelte'
  import { words } from '../words'
  import Unlock from './Unlock.svelte'

  /** `done` follows the check, in place of the link to the first screen. */
  const { done }: { done?: () => unknown } = $props()
  const told = words.backup
  let phrase = $state.raw<string[]>([])
  let asked = $state<{ at: number; typed: string }[]>([])
  let isChecked = $state(false)

  /** One word from each third of the list. */
  const ask = () => (asked = Array.from(random(3), (byte, third) => ({ at: 8 * third + (byte % 8), typed: '' })))

  async function check() {
    const wrong = asked.find(({ at, typed }) => typed.trim().toLowerCase() !== phrase[at])
    if (wrong) throw new Explained(told.wrong(wrong.at + 1))
    await keepAll({ backupDue: undefined, wayBackDue: undefined })
    isChecked = true
  }
</script>

{#if isChecked}
  <Title text={told.done} lead={words.start.why} />
  {#if done}<Form action={words.start.go} work={done} />{:else}<p class="actions"><a class="button solid" href="#looked">{words.start.go}</a></p>{/if}
{:else if asked.length}
  <Title text={told.check} lead={told.checkWhy} />
  <Form action={words.start.go} work={check}>
    {#each asked as one (one.at)}
      <label class="field">{told.word(one.at + 1)} <input required lang="en" autocomplete="off" autocapitalize="none" spellcheck="false" bind:value={one.typed} /></label>
    {/each}
  </Form>
  <p class="actions"><button onclick={() => (asked = [])}>{told.show}</button></p>
{:else if phrase.length}
  <Title text={words.start.write} lead={words.start.why} />
  <ol class="words" lang="en" translate="no">{#each phrase as word, at (at)}<li>{word}</li>{/each}</ol>
  <p class="actions"><button class="solid" onclick={ask}>{words.start.written}</button> <button onclick={() => print()}>{told.print}</button></p>
{:else}
  <Title text={told.title} lead={told.lead} />
  <Unlock action={told.show} use={(wallet) => (phrase = phraseOf(wallet.secret).split(' '))} />
{/if}
