import { fileURLToPath } from 'node:url'
import js from '@eslint/js'
import svelte from 'eslint-plugin-svelte'
import { defineConfig, includeIgnoreFile } from 'eslint/config'
import typescript from 'typescript-eslint'

const ignoredBy = (name) => includeIgnoreFile(fileURLToPath(new URL(name, import.meta.url)))

// No rule here needs type information, which would compile the whole program a second time.
export default defineConfig(
  ignoredBy('.gitignore'),
  ignoredBy('.prettierignore'),
  js.configs.recommended,
  typescript.configs.recommended,
  svelte.configs.recommended,
  { files: ['**/*.svelte', '**/*.svelte.ts'], languageOptions: { parserOptions: { parser: typescript.parser } } },
  {
    rules: {
      eqeqeq: ['error', 'smart'],
      'no-undef': 'off', // The type check knows the browser's and Node.js's globals.
      '@typescript-eslint/no-unused-vars': ['error', { argsIgnorePattern: '^_', ignoreRestSiblings: true }],
    },
  },
)
