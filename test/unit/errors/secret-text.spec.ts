import { describe, expect, it } from '@jest/globals';
import * as fc from 'fast-check';
import { describeError, errorHeadline, errorText } from '../../../lib/errors/describe-error.js';
import { redactErrorText } from '../../../lib/errors/secret-text.js';

const messageOf = (message: string): string => describeError(new Error(message)).message;

const PLACES = [
  'GET https://maps.test/api?address=Oslo&key=§ failed with 403',
  'GET /v1/models?key=§: 400',
  'GET /v1/models?a=1&amp;key=§&amp;b=2',
  'GET /v1/models?a=1\\u0026key=§\\u0026b=2',
  'https://weather.test/data?q=Oslo&appid=§',
  'https://fn.test/api/run?code=§',
  '/login?next=%2Fcb%3Faccess_token%3D§%26page%3D2',
  'sent Authorization: Bearer § and got 401',
  'sent authorization: basic § and got 401',
  'Authorization: Token §, Accept: */*',
  'Proxy-Authorization: §\nHost: shop',
  'auth=Bearer%20§',
  'The service refused Bearer §.',
  'x-goog-api-key: § was refused',
  'refused (token=§), giving up',
  'apiKey: §.',
  'client_secret=§&grant_type=client_credentials',
  '{"id":12345678901234567890,"refresh_token":"§"}',
  '{\n  "error": "no",\n  "password": "§"\n}',
  "{ headers: { Authorization: '§' }, status: 401 }",
  "Map(1) { 'x-api-key' => '§' }",
  '["Host","shop","X-Api-Key","§"]',
  "spawn [ 'dump', '--password', '§' ]",
  String.raw`{"body":"{\"env\":[{\"name\":\"DB_PASSWORD\",\"value\":\"§\"}]}"}`,
  'Server=db;User Id=app;Password=§; Encrypt=true',
  'mongodb+srv://app:§@cluster.test/shop',
  's3://ACCESS:§@bucket',
  'Set-Cookie: §',
];

describe('the message of an error that enters Ratchet', () => {
  it.each(PLACES)('loses only the secret in %j', (text) => {
    const expected = text.replace('§', '[redacted]').replace('auth=Bearer%20', 'auth=');
    expect(messageOf(text.replace('§', 'Hunter2_x9'))).toBe(expected);
    expect(messageOf(expected)).toBe(expected);
  });

  it('loses every random secret, wherever it stands', async () => {
    const secrets = fc.stringMatching(/^[A-Za-z\d][\w-]{14,40}\d[a-z][A-Z]$/);
    await fc.assert(
      fc.property(fc.constantFrom(...PLACES), secrets, (text, secret) => {
        const stored = errorText(new Error(text.replace('§', secret)));
        expect(stored).not.toContain(secret.slice(-8));
        expect(redactErrorText(stored)).toBe(stored);
      }),
      { numRuns: 1_000 },
    );
  });

  it.each([
    ...['AIzaSy', 'sk_live_', 'sk-proj-', 'ghp_', 'github_pat_', 'glpat-', 'xoxb-', 'whsec_', 'AKIA', 'npm_'],
    ...['hf_', 'ya29.', 'SG.aaaaaaaaaaaaaaaaaaaaaa.', 'shpat_', 'GOCSPX-', 'eyJhbGciOiJub25lIn0.e30.'],
  ])('loses a key that starts with %s', (prefix) => {
    const key = prefix + 'A1b2C3'.repeat(6);
    expect(messageOf(`Refused ${key}. Try again`)).toBe('Refused [redacted]. Try again');
    expect(messageOf(`q%3D${key} "a\\n${key}"`)).toBe('q%3D[redacted] "a\\n[redacted]"');
  });

  it.each([
    'password: swordfish was refused',
    'token: swordfish was refused',
    'token=swordfish is unknown',
    'Bearer swordfish was refused',
    'Authorization: Token token="swordfish"',
    'Authorization: Bearer "swordfish"',
    `password: '"swordfish'`,
    '?key=swordfish',
    '?code=swordfish',
    'nats://swordfish0123456789abc@broker',
    's3://app:a/Swordfish1swordfish@bucket',
    "[ 'X-Api-Key', 'swordfish' ]",
  ])('loses a secret that is a plain word in %j', (text) => {
    expect(messageOf(text)).not.toContain('swordfish');
  });

  it.each([
    'Invalid token: expired',
    'Invalid cookie: expired',
    'Missing header Authorization: none was sent',
    'Authorization: Bearer undefined',
    'Bearer token is missing, so bearer authentication failed',
    'WWW-Authenticate: Bearer realm="api", error="invalid_token"',
    "Unexpected token: '<'",
    'Unexpected token: punc (})',
    `Unexpected token '<', "<!DOCTYPE "... is not valid JSON`,
    'ExpiredToken: The security token included in the request is expired',
    'Could not load credentials: profile default has no region',
    'Invalid signature: Timestamp outside the tolerance zone',
    'Invalid API key: please check your settings',
    'password authentication failed for user "app"',
    'payload.password: Too small: expected string to have >=8 characters',
    'missing fields ["password", "email"]',
    'The flag --password is required',
    '{"password":null,"hasToken":true,"max_tokens":4096,"token":""}',
    'connect ECONNREFUSED auth:3000, for http://auth:3000/users',
    "EACCES: open '/run/secrets/db_password': permission denied",
    'not allowed to secretsmanager:GetSecretValue on arn:aws:secretsmanager:eu-west-1:123456789012:secret:prod/db',
    'Job "password:forgotten" has the key "token:7"',
    'redirected to https://shop.test/error?code=OUT_OF_STOCK',
    'https://shop.test/cb?code=access_denied&status=1 or ?code=404',
    'https://files.test/get?key=invoices/2026/17.pdf: 404',
    'https://api.test/list?pageToken=abc&secretName=db&max_tokens=7&bypass=1',
    'docker://node:20-alpine@sha256:abcd',
    'postgres://reporting_readonly_user@db/x',
    'No region ASIA_PACIFIC_SOUTH_1 in npm_config_registry_url',
    'duplicate key value violates unique constraint "users_pkey": Key (id)=(7) already exists.',
    'Order 0193b2f1-08aa-7c03-8e41-27d100000000 at commit 4d0f451d4d0f451d4d0f451d4d0f451d4d0f451d',
  ])('stays as it is in %j', (text) => {
    expect(messageOf(text)).toBe(text);
    const stored = errorText(new Error(text));
    expect(redactErrorText(stored)).toBe(stored);
  });
});

describe('a thrown value with a secret', () => {
  const url = 'postgres://app:hunter2hunter2@db';

  it.each<[string, unknown]>([
    ['a string', 'Bearer hunter2'],
    ['an object', { status: 401, token: 'hunter2' }],
    ['an array', ['X-Api-Key', 'hunter2']],
    ['a symbol', Symbol('token=hunter2')],
    ['a cause', new Error('no', { cause: new Error('no', { cause: 'token=hunter2' }) })],
    ['an inner error', new AggregateError([new Error('token=hunter2'), { password: 'hunter2' }])],
    ['a name', Object.assign(new Error('no'), { name: 'Bearer hunter2' })],
    ['a code', Object.assign(new Error('no'), { code: 'sk_live_hunter2hunter2' })],
    ['a stack whose message was replaced', { message: 'no', stack: 'Error: token=hunter2\n    at a.js' }],
  ])('loses the secret in %s', (_, thrown) => {
    expect(JSON.stringify([describeError(thrown), errorText(thrown)])).not.toContain('hunter2');
  });

  it.each([200, 500, 20_000, 28_192])(
    'loses the secret that a cut after %i characters would split',
    (cut) => {
      for (let length = cut - 45; length < cut; length += 1) {
        const text = `${'x'.repeat(length)} ${url} ${'x'.repeat(9_000)}`;
        const shown = [errorText(new Error(text)), errorHeadline(text), errorText({ text })];
        expect(shown.join()).not.toContain('app:h');
      }
    },
  );

  it('is not changed itself, and is described anew after a change', () => {
    const error = new Error('token=hunter2');
    expect(describeError(error).message).toBe('token=[redacted]');
    expect(error.stack).toContain('hunter2');
    error.message = 'later';
    expect(describeError(error).message).toBe('later');
  });

  it('keeps its name and its code, which handlers compare', () => {
    const error = Object.assign(new Error('Zyx9'), { name: 'InvalidToken', code: 'token:stale' });
    error.stack = 'InvalidToken: Zyx9\n    at a.js';
    expect(errorText(error)).toBe('[token:stale] InvalidToken: Zyx9\n    at a.js');
  });

  it.each([
    '{"secret":"hunter2',
    'token={"a":"hunter2',
    '-----BEGIN PRIVATE KEY-----\nhunter2',
    'x'.repeat(30_000),
  ])('keeps its frames after a message without an end (%#)', (message) => {
    const stored = errorText(new Error(message));
    expect(stored).not.toContain('hunter2');
    expect(stored.match(/^Error: /gm)).toHaveLength(1);
    expect(redactErrorText(stored)).toMatch(/\n {4}at .*secret-text\.spec/);
  });
});
