<script lang="ts" generics="K extends string">
  let { question, answers, chosen = $bindable() }: { question: string; answers: Record<K, string>; chosen: K | undefined } = $props()
  const name = $props.id()
</script>

<fieldset>
  <legend>{question}</legend>
  {#each Object.keys(answers) as K[] as key (key)}
    <label><input type="radio" {name} required checked={chosen === key} onchange={() => (chosen = key)} /> {answers[key]}</label>
  {/each}
</fieldset>
