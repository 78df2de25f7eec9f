/** The rules of `npm run lint`. Oxlint leaves out the files of `.gitignore`. */

/** The folders of `lib/`, lowest layer first. A folder imports only from lower layers (docs/architecture.md). */
const layers = [
  ['errors', 'support'],
  ['jobs', 'events'],
  ['store', 'settings'],
  ['cluster', 'schedules', 'encryption'],
  ['diagnosis'],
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

/** The folders of `lib/worker/`, lowest first. Its own files, such as `runtime.ts`, lie above them all. */
const workerFolders = [
  'basics',
  'steps',
  'streams',
  'heartbeat',
  'limits',
  'execution',
  'chunks',
  'buckets',
  'claiming',
  'recording',
  'maintenance',
  'node',
];

/** A second setting of `no-restricted-imports` would replace the layer rules, so these use the rule's twin. */
const workerRules = workerFolders.map((folder, at) => {
  const above = workerFolders.slice(at + 1).map((other) => `${other}/`);
  const regex = `^\\.\\./(${[...above, '[^/]+$'].join('|')})`;
  const message = `lib/worker/${folder} may only import the folders of the worker below it (docs/architecture.md).`;
  return {
    files: [`lib/worker/${folder}/*.ts`],
    rules: { 'eslint-js/no-restricted-imports': ['error', { patterns: [{ regex, message }] }] },
  };
});

/**
 * The folders and the shared files of `lib/stores/postgres/`, lowest first. Its other files, such as `postgres-store.ts`,
 * assemble the store and lie above them all.
 */
const postgresParts = [
  'key-order/',
  'sql/',
  'options',
  'embedded/',
  'clients/',
  'connections/',
  'database-choice',
  'database',
  'handler-role',
  'recent-writes',
  'session',
  'callers-transaction',
  'migrations/',
  'wakeups/',
  'query/',
  'history/',
  'steps/',
  'failover/',
  'cluster/',
  'insert/',
  'exchange/',
  'control/',
  'schedules/',
  'statistics/',
  'limits/',
  'reasons/',
  'transactions/',
];

const postgresRules = postgresParts.map((part, at) => {
  const isFolder = part.endsWith('/');
  const below = postgresParts.slice(0, at).map((other) => (other.endsWith('/') ? other : `${other}\\.js$`));
  // A path that goes further up leaves the store, and the layer rules check it.
  const regex = `^${isFolder ? '\\.\\./' : '\\./'}(?!${['\\.\\./', ...below].join('|')})`;
  const name = `lib/stores/postgres/${part}`;
  const message = `${name} may only import the parts of the store below it. Move shared SQL to sql/ (docs/architecture.md).`;
  return {
    files: [isFolder ? `${name}*.ts` : `${name}.ts`],
    rules: { 'eslint-js/no-restricted-imports': ['error', { patterns: [{ regex, message }] }] },
  };
});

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
    'MemberExpression[property.name="message"]',
  message: 'The message of an error may hold secrets. Log it with errorMessage or errorHeadline.',
};
const bareLogger = {
  selector: "NewExpression[callee.name='Logger']",
  message: "The application's logger may throw: use loggerOf() of lib/support/logging.",
};

/** V8 creates such a function in the old generation. Everything that the function reaches then survives the young collections. */
const functionAssignedToProperty = {
  selector:
    "AssignmentExpression[operator='='][left.type='MemberExpression'][right.type=/FunctionExpression$/]",
  message:
    'A function that is assigned directly to a property keeps finished executions in memory. Put the function into a constant first.',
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

const errors = (...names) => Object.fromEntries(names.map((name) => [name, 'error']));

/** With the category `correctness`, these are ESLint's recommended rules. */
const rulesForAllCode = errors(
  'no-array-constructor',
  'no-case-declarations',
  'no-empty',
  'no-fallthrough',
  'no-prototype-builtins',
  'no-regex-spaces',
  'no-unexpected-multiline',
  'no-useless-assignment',
  'no-useless-constructor',
  'no-var',
  'prefer-const',
  'prefer-rest-params',
  'prefer-spread',
  'preserve-caught-error',
);

/** With the category `correctness`, these are the rules of typescript-eslint's `strictTypeChecked`. */
const rulesForTypeScript = {
  ...errors(
    'typescript/await-thenable',
    'typescript/no-array-delete',
    'typescript/no-base-to-string',
    'typescript/no-deprecated',
    'typescript/no-duplicate-type-constituents',
    'typescript/no-dynamic-delete',
    'typescript/no-empty-object-type',
    'typescript/no-explicit-any',
    'typescript/no-floating-promises',
    'typescript/no-for-in-array',
    'typescript/no-generated-empty-object-type',
    'typescript/no-implied-eval',
    'typescript/no-invalid-void-type',
    'typescript/no-meaningless-void-operator',
    'typescript/no-misused-promises',
    'typescript/no-misused-spread',
    'typescript/no-mixed-enums',
    'typescript/no-namespace',
    'typescript/no-non-null-asserted-nullish-coalescing',
    'typescript/no-non-null-assertion',
    'typescript/no-redundant-type-constituents',
    'typescript/no-require-imports',
    'typescript/no-unnecessary-boolean-literal-compare',
    'typescript/no-unnecessary-condition',
    'typescript/no-unnecessary-template-expression',
    'typescript/no-unnecessary-type-arguments',
    'typescript/no-unnecessary-type-assertion',
    'typescript/no-unnecessary-type-constraint',
    'typescript/no-unnecessary-type-conversion',
    'typescript/no-unsafe-argument',
    'typescript/no-unsafe-assignment',
    'typescript/no-unsafe-call',
    'typescript/no-unsafe-enum-comparison',
    'typescript/no-unsafe-function-type',
    'typescript/no-unsafe-member-access',
    'typescript/no-unsafe-return',
    'typescript/no-unsafe-unary-minus',
    'typescript/no-useless-default-assignment',
    'typescript/only-throw-error',
    'typescript/prefer-literal-enum-member',
    'typescript/prefer-promise-reject-errors',
    'typescript/prefer-reduce-type-parameter',
    'typescript/prefer-return-this-type',
    'typescript/related-getter-setter-pairs',
    'typescript/require-await',
    'typescript/unbound-method',
    'typescript/use-unknown-in-catch-callback-variable',
  ),
  'typescript/ban-ts-comment': ['error', { minimumDescriptionLength: 10 }],
  'typescript/require-array-sort-compare': 'off',
  'typescript/restrict-plus-operands': [
    'error',
    {
      allowAny: false,
      allowBoolean: false,
      allowNullish: false,
      allowNumberAndString: false,
      allowRegExp: false,
    },
  ],
  'typescript/restrict-template-expressions': ['error', { allowNumber: true, allowBoolean: true }],
  'typescript/return-await': ['error', 'error-handling-correctness-only'],
};

export default {
  plugins: ['typescript'],
  // Oxlint has no `no-restricted-syntax` of its own.
  jsPlugins: [{ name: 'eslint-js', specifier: 'oxlint-plugin-eslint' }],
  categories: { correctness: 'error' },
  ignorePatterns: ['test/fixtures', 'lib/stores/postgres/migrations/generated'],
  rules: rulesForAllCode,
  overrides: [
    { files: ['**/*.{ts,tsx}'], rules: rulesForTypeScript },
    {
      files: ['**/*.{js,mjs,cjs}'],
      env: { builtin: true, node: true },
      rules: {
        ...errors('no-redeclare', 'no-undef'),
        // These files have no types.
        ...Object.fromEntries(Object.keys(rulesForTypeScript).map((name) => [name, 'off'])),
      },
    },
    { files: ['sample/assistant/page/*.js'], env: { browser: true } },
    {
      // The samples and tests are left out, because this rule does not know that Nest needs the class of an injected parameter.
      files: ['{lib,page}/**/*.{ts,tsx}'],
      rules: { 'typescript/consistent-type-imports': ['error', { fixStyle: 'inline-type-imports' }] },
    },
    ...layerRules,
    ...workerRules,
    ...postgresRules,
    {
      // Entries of their own, with optional peers: they know of the library what users know, and its errors.
      files: ['lib/class-validator/**/*.ts', 'lib/health/**/*.ts'],
      rules: {
        'no-restricted-imports': [
          'error',
          {
            patterns: [
              {
                group: ['../**', '!../index.js', '!../errors', '!../errors/catalogue.js'],
                message:
                  'This folder uses only the public entry and the table of errors (docs/architecture.md).',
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
        'typescript/no-import-type-side-effects': 'error',
        'no-restricted-globals': ['error', ...fakedGlobals],
        'eslint-js/no-restricted-syntax': ['error', instanceofError],
      },
    },
    {
      files: ['lib/**/*.ts'],
      // The entries that use the public one only cannot reach lib/support/logging.
      excludeFiles: ['lib/{support/logging,class-validator,health}/**'],
      rules: {
        'eslint-js/no-restricted-syntax': [
          'error',
          instanceofError,
          bareLogger,
          rawErrorInLog,
          ...unrepeatable,
        ],
      },
    },
    {
      files: ['lib/worker/**/*.ts'],
      rules: {
        'eslint-js/no-restricted-syntax': [
          'error',
          instanceofError,
          bareLogger,
          rawErrorInLog,
          ...unrepeatable,
          functionAssignedToProperty,
        ],
      },
    },
    {
      files: readsSystemTime,
      rules: { 'eslint-js/no-restricted-syntax': ['error', instanceofError, bareLogger, rawErrorInLog] },
    },
    {
      files: ['test/**/*.ts', 'sample/**/*.spec.ts'],
      rules: {
        'typescript/no-non-null-assertion': 'off',
        'typescript/require-await': 'off',
        'typescript/no-unsafe-assignment': 'off',
        'typescript/no-unsafe-member-access': 'off',
        'typescript/only-throw-error': 'off',
      },
    },
    {
      // Mistakes and right usages that only the compiler reads.
      files: ['test/unit/slow/types/must-*.ts'],
      rules: { 'typescript/ban-ts-comment': 'off', 'no-unused-vars': 'off' },
    },
  ],
};
