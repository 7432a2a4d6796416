// ESLint checks every script of the console, the Node client, the examples and their tests, except the files in exempt.json.
import js from '@eslint/js';
import globals from 'globals';
import react from 'eslint-plugin-react';
import exempt from './exempt.json' with { type: 'json' };

export default [
  { ignores: [...exempt, 'internal/server/api/console/dist/', 'console/src/vendor/'] },
  {
    files: ['**/*.{js,jsx,mjs,cjs}'],
    languageOptions: { globals: globals.browser, parserOptions: { ecmaFeatures: { jsx: true } } },
    plugins: { react },
    rules: {
      ...js.configs.recommended.rules,
      eqeqeq: ['error', 'smart'],
      'no-eval': 'error',
      'no-implied-eval': 'error',
      'no-var': 'error',
      'prefer-const': 'error',
      'react/jsx-no-undef': 'error',
      'react/jsx-uses-vars': 'error',

      // Keys and values are hostile input, and must never become HTML.
      'react/no-danger': 'error',
      'no-restricted-properties': [
        'error',
        ...['innerHTML', 'outerHTML', 'insertAdjacentHTML'].map(property => ({ property })),
      ],
    },
  },
  { files: ['**/*.test.*', 'clients/**', 'examples/**', 'test/**', '.ci/**'], languageOptions: { globals: globals.node } },
  { files: ['clients/node/**/*.js', '**/*.cjs'], languageOptions: { sourceType: 'commonjs' }, rules: { strict: ['error', 'global'] } },
];
