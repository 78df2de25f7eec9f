import js from '@eslint/js';
import ts from 'typescript-eslint';

/** The folders of `lib/`, lowest layer first. A folder imports only from lower layers (docs/architecture.md). */
const layers = [
  ['errors', 'support'],
  ['jobs', 'events'],
  ['store', 'settings'],
  ['cluster', 'schedules', 'encryption'],
  ['client', 'worker', 'stores/postgres', 'stores/memory', 'stores/mongodb'],
  ['admin'],
  ['nest'],
  ['cli', 'dashboard', 'testing', 'health', 'metrics', 'class-validator', 'cls'],
];
/** The imports within a layer. */
const alsoImports = { support: ['errors'], schedules: ['cluster'], cli: ['dashboard'] };
/** The only folders that may import a store. */
const importsStores = { nest: ['stores/postgres', 'stores/mongodb'], testing: ['stores/memory'] };
const stores = layers.flat().filter((folder) => folder.startsWith('stores/'));

function forbiddenFor(folder, layer) {
  const allowed = [folder, ...(alsoImports[folder] ?? []), ...(importsStores[folder] ?? [])];
  return [...new Set([...layers.slice(layer).flat(), ...stores])].filter((other) => !allowed.includes(other));
}

/** The rules go by the depth of a file, because a subfolder may have the name of a top folder. */
const layerRules = layers.flatMap((folders, layer) =>
  folders.flatMap((folder) =>
    [0, 1, 2, 3].map((depth) => {
      const isStore = folder.startsWith('stores/');
      const toLib = `^(\\.\\./){${depth + folder.split('/').length}}`;
      const message = `lib/${folder} may only import from the layers below it, and only lib/nest knows PostgreSQL (docs/architecture.md).`;
      const patterns = [
        `${toLib}(${forbiddenFor(folder, layer).join('|')})/`,
        ...(isStore ? [`^(\\.\\./){${depth + 1}}(${stores.join('|').replaceAll('stores/', '')})/`] : []),
        ...(folder === 'stores/postgres' ? [] : ['^pg$']),
      ].map((regex) => ({ regex, message }));
      return {
        files: [`lib/${folder}/${'*/'.repeat(depth)}*.ts`],
        rules: { 'no-restricted-imports': ['error', { patterns }] },
      };
    }),
  ),
);

/** What the fake timers of jest and vitest replace. An engine that used them would stand still in its users' tests. */
const fakedGlobals = [
  ...['Timeout', 'Interval', 'Immediate']
    .flatMap((kind) => [`set${kind}`, `clear${kind}`])
    .map((name) => ({ name, message: 'Fake timers stop it: import it from node:timers.' })),
  { name: 'performance', message: 'Fake timers stop it: use realTime of lib/support/timing.' },
  { name: 'queueMicrotask', message: 'Fake timers stop it: use a promise.' },
];

const instanceofError = {
  selector: "BinaryExpression[operator='instanceof'][right.name='Error']",
  message: 'jest realms and worker threads break instanceof Error: use describeError().',
};

const rawErrorInLog = {
  selector:
    'CallExpression[callee.property.name=/^(debug|log|warn|error)$/] TemplateLiteral ' +
    ':matches(MemberExpression[property.name="message"], CallExpression[callee.name=/^error(Headline|Text)$/])',
  message: 'An error text may hold secrets. Log it with redactedMessage or redactedHeadline.',
};
const bareLogger = {
  selector: "NewExpression[callee.name='Logger']",
  message: "The application's logger may throw: use loggerOf() of lib/support/logging.",
};

/** The simulation replaces the time and the randomness of `lib/support`. A value from another source would make its seeds unrepeatable. */
const unrepeatable = [
  ...[
    'MemberExpression[object.name=/^(Date|performance)$/][property.name="now"]',
    'NewExpression[callee.name="Date"][arguments.length=0]',
    'ImportDeclaration[source.value=/^node:timers/] > ImportSpecifier[imported.name=/^set(Timeout|Interval)$/]',
  ].map((selector) => ({ selector, message: 'Take times and timers from lib/support/timing/clock.ts.' })),
  ...[
    'MemberExpression[object.name="Math"][property.name="random"]',
    'ImportDeclaration[source.value="uuidv7"]',
  ].map((selector) => ({ selector, message: 'Take random numbers and ids from lib/support/randomness.ts.' })),
];
/** These files are the sources themselves, or never run on virtual time. */
const readsSystemTime = [
  'lib/support/{randomness,timing/clock}.ts',
  'lib/worker/heartbeat/worker-thread-beater.ts',
  'lib/stores/postgres/{database.ts,embedded/**}',
  'lib/testing/contract/**',
];

export default ts.config(
  {
    ignores: [
      'build',
      'dist',
      'lib/dashboard/built-page.js',
      'sample/dist',
      'api-docs',
      'tools/site/{dist,pages,.vitepress/cache,.vitepress/.temp}',
      'tools/site/.vitepress/*.timestamp-*',
      'sample/output',
      'node_modules',
      'coverage',
      'test/fixtures',
      '.ratchet',
    ],
  },
  js.configs.recommended,
  {
    files: ['**/*.{ts,tsx}'],
    // Oxlint runs the rules that need types (.oxlintrc.json), because ESLint takes many minutes for them.
    extends: [ts.configs.strict],
    languageOptions: { parserOptions: { experimentalDecorators: true, emitDecoratorMetadata: true } },
    rules: {
      '@typescript-eslint/no-extraneous-class': 'off',
      '@typescript-eslint/consistent-type-imports': ['error', { fixStyle: 'inline-type-imports' }],
      '@typescript-eslint/unified-signatures': 'off',
    },
  },
  ...layerRules,
  {
    // A second setting of `no-restricted-imports` would replace the layer rules, so this uses the rule's twin.
    files: ['lib/worker/steps/**/*.ts'],
    rules: {
      '@typescript-eslint/no-restricted-imports': [
        'error',
        {
          patterns: [
            {
              regex: '/execution/',
              message: 'Executions import steps. Declare what steps need from an execution in steps/step.ts.',
            },
          ],
        },
      ],
    },
  },
  {
    // Entries of their own, with optional peers: they know of the library what users know.
    files: ['lib/class-validator/**/*.ts', 'lib/health/**/*.ts'],
    rules: {
      'no-restricted-imports': [
        'error',
        {
          patterns: [
            {
              group: ['../**', '!../index.js'],
              message: 'this folder uses the public entry only (docs/architecture.md).',
            },
          ],
        },
      ],
    },
  },
  {
    files: ['lib/**/*.ts'],
    rules: {
      'max-lines': ['error', { max: 700 }],
      'no-console': 'error',
      // An import whose names are all marked `type` still loads its file, and with it perhaps a driver.
      '@typescript-eslint/no-import-type-side-effects': 'error',
      'no-restricted-globals': ['error', ...fakedGlobals],
      'no-restricted-syntax': ['error', instanceofError],
    },
  },
  {
    files: ['lib/**/*.ts'],
    // The entries that use the public one only cannot reach lib/support/logging.
    ignores: ['lib/{support/logging,class-validator,health}/**'],
    rules: { 'no-restricted-syntax': ['error', instanceofError, bareLogger, rawErrorInLog, ...unrepeatable] },
  },
  {
    files: readsSystemTime,
    rules: { 'no-restricted-syntax': ['error', instanceofError, bareLogger, rawErrorInLog] },
  },
  {
    files: ['test/**/*.ts', 'sample/**/*.spec.ts'],
    rules: {
      '@typescript-eslint/no-non-null-assertion': 'off',
    },
  },
  {
    // Mistakes and right usages that only the compiler reads.
    files: ['test/unit/slow/types/must-*.ts'],
    rules: { '@typescript-eslint/ban-ts-comment': 'off', '@typescript-eslint/no-unused-vars': 'off' },
  },
  {
    files: ['**/*.{mjs,cjs}', 'lib/**/*.js'],
    languageOptions: {
      globals: {
        require: 'readonly',
        exports: 'readonly',
        module: 'readonly',
        process: 'readonly',
        console: 'readonly',
        URL: 'readonly',
        setTimeout: 'readonly',
        clearTimeout: 'readonly',
        setInterval: 'readonly',
        clearInterval: 'readonly',
        Buffer: 'readonly',
        performance: 'readonly',
        AbortController: 'readonly',
      },
    },
  },
);
