import { describe, expect, it } from '@jest/globals';
import { Logger } from '@nestjs/common';
import { type Redact, redactSecrets } from 'nestjs-ratchet';
import { withoutUrlCredentials } from '../../../lib/errors/credentials.js';
import { Redaction } from '../../../lib/admin/operator/redaction.js';
import { testLogger } from '../../support/test-logger.js';

describe('redactSecrets', () => {
  it.each([
    'password',
    'DB_PASSWORD',
    'password2',
    'Pass Word',
    'pwd',
    'smtpPass',
    'api-key',
    'APIKey',
    'X-Auth-Token',
    'accesstoken',
    'client_secret',
    'Authorization',
    'set-cookie',
    'privateKeyPem',
    'credentials',
    'card_number',
    'Ocp-Apim-Subscription-Key',
  ])('hides the value of the key %s at any depth, without changing the input', (key) => {
    const value = { list: [{ [key]: { any: 'hunter2' }, order: 7 }] };
    expect(redactSecrets(value)).toEqual({ list: [{ [key]: '[redacted]', order: 7 }] });
    expect(JSON.stringify(value)).toContain('hunter2');
  });

  it.each([
    'postgres://app:§@db:5432/shop',
    'redis://:§@cache',
    'GET https://example.com/a?page=2&access_token=§&sort=name failed',
    'https://example.com/?X-Amz-Signature=§',
    'https://example.com/?key=§',
    '401 for bearer § at noon',
    'Authorization: §\nAccept: */*',
    'host=db password=§ user=app',
    "alter role app password '§' valid until",
    "update users set api_key = '§' where id = 7",
    'body {"user":"ann","password": "§"} refused',
    'body {\\"token\\":\\"§\\",\\"n\\":1}',
    'cut off {"secret":"§',
    "{ password: '§' }",
    'sent postgres:\\/\\/app:§@db',
    '/login?next=https%3A%2F%2Fapp%3A§%40host',
    'Command failed: curl -s -u ann:§ localhost',
    'Incorrect API key provided: §',
    'password\t= §',
    'body {"password":\n  "§"}',
    "headers [ [ 'X-Api-Key', '§' ] ]",
    "env { name: 'DB_PASSWORD', value: '§' }",
    'Key (user_id, token)=(§) already exists.',
    'pg_dump --password § shop',
    '<wsse:Password>§</wsse:Password>',
  ])('hides only the secret in %j, and changes nothing when applied again', (text) => {
    const expected = text.replace('§', '[redacted]');
    expect(redactSecrets(text.replace('§', 'hunter2'))).toBe(expected);
    expect(redactSecrets(expected)).toBe(expected);
  });

  it.each<{ value: unknown }>(
    [
      'amqp://app:p@ss:hunter2@broker/',
      'postgres://app:a/hunter2@db/shop',
      'postgres://app:a@b/hunter2@db/shop',
      'postgres://app:a@b,hunter2@db/shop',
      'cut off "postgres://app:hunter2…',
      'jwt was eyJhbGciOiJub25lIn0.hunter2.c2ln.',
      '-----BEGIN RSA PRIVATE KEY-----\nhunter2\n-----END RSA PRIVATE KEY-----',
      'Cookie: a=1; sid=hunter2',
      'DB_PASSWORD=a&hunter2',
      'sent {"password":"a \\" hunter2"}',
      'sent {"credentials":{"a":"}","b":["hunter2"]}}',
      JSON.stringify({ body: JSON.stringify({ env: [{ name: 'DB_PASSWORD', value: 'hunter2' }] }) }),
      [['X-Api-Key', 'hunter2']],
      ['Host', 'shop', 'X-Api-Key', 'hunter2'],
      ['dump', '--password', 'hunter2'],
      { 'postgres://app:hunter2@db': 'down' },
      JSON.parse(`${'['.repeat(100)}"hunter2"${']'.repeat(100)}`),
    ].map((value: unknown) => ({ value })),
  )('leaves nothing of the secret in $value', ({ value }) => {
    expect(JSON.stringify(redactSecrets(value))).not.toContain('hunter2');
  });

  it('keeps what only resembles a secret', () => {
    const harmless = {
      author: 'Ann',
      compass: 'north',
      secretary: 'ann@example.com',
      businessKey: 'invoice:7',
      maxTokens: 100,
      password: null,
      url: 'https://example.com:8080/users/@ann?page=2',
      json: '{ "id": 12345678901234567890 }',
      error:
        'WrongPasswordError: Basic authentication failed, no bearer token\n    at check (/app/password.ts:12:3)',
    };
    expect(redactSecrets(harmless)).toEqual(harmless);
  });

  it.each([
    'a',
    ' ',
    '\\',
    '[',
    'a:',
    '://a:',
    '://a:/',
    '://a?a=',
    ';a=',
    '?password=)',
    '&token',
    '@',
    'a:@/',
    'StepFailedError: STEP_FAILED: step "a" failed after 1 attempt: ',
    'job "',
    'key "token:a", ',
    'JOB_FAILED: ',
    'eyJ',
    'eyJa.',
    'token="\\',
    'token={',
    'bearer ',
    '--',
    '<a',
    'curl -u ',
    '%3A%2F%2Fa%3A',
    'Key (token)=(',
    "password '",
    '-----BEGIN PRIVATE KEY',
    ...['?key=', '?key=)', '&code=A_', '%26key%3D', '%26a', 'bearer%20', 'bearer .', 'api key:', 'api key:.'],
    ...['%3DeyJ', '\\neyJa.', 'sk-', '%3Dsk-aaaaaaaaaaaa.', 'SG.', ',"a"', ',"a-token"', '["token",', ', '],
    ...['token: the ', 'token:1', 'token=)', 'token=null&', '"token:a', 'cookie: no ', 'name:"a",', '.'],
  ])('reads 300 kB of %j in linear time', (piece) => {
    const text = piece.repeat(300_000 / piece.length);
    const before = process.cpuUsage();
    redactSecrets({ [text]: 1 });
    withoutUrlCredentials(`https://${text} postgres://a:${text}`);
    new Redaction(redactSecrets, testLogger()).of({ error: text });
    // Quadratic would take a minute.
    expect(process.cpuUsage(before).user).toBeLessThan(3_000_000);
  });
});

describe('withoutUrlCredentials', () => {
  it.each([
    'amqp://app:§@one,amqp://app:§@two',
    'https://app:§@registry.test/@scope/name',
    'postgres://db/shop?sslmode=require&password=§&user=app',
    'jdbc:sqlserver://db:1433;user=app;password=§;encrypt=true',
    'https://hooks.slack.com/services/§',
    'https://h/cb#access_token=§&token_type=bearer',
    "fetch('https://h/a?password=§'), then (https://h/a?token=§),next=thing",
    'https://b.test/k?X-Amz-Signature=§&sig=§: 403',
    'smtp://me@x.test:§@smtp.x.test:587',
    'postgres://app:§@db?user=me@server',
    'docker://ann:§@registry.test/node:20@sha256:abcd',
    'https://§:x-oauth-basic@github.test',
  ])('removes only the credentials from %j', (text) => {
    expect(withoutUrlCredentials(text.replaceAll('§', 'hunter2'))).toBe(text.replaceAll('§', '[redacted]'));
  });

  it.each([
    ['postgres://db/shop?password=§&user=app', "a'b#c&d;e"],
    ['https://h/?api_key=§#part=2', "a)b'hunter2"],
    ['postgres://app:§@db/shop', '12345/hunter2'],
    ['amqps://app:§@broker', '123#hunter2'],
    ['mongodb+srv://app:§@cluster.test/shop', 'a@b/hunter2'],
    ['https://app:§@h/users/ann@x.test', 'a/hunter2'],
    ['redis://:§ … (cut)', 'hunter2'],
    ['https://§@h/x', 'eyJhbGciOiJub25lIn0.eyJhIjoxfQ.c2ln'],
    ['https://§@h/x', 'Hunter2token.with.dots0123456789'],
    ['https://§@h/x', 'ghp_hunter2hunter2hunter2'],
    ['https://§@sentry.test/7', '0123456789abcdef'.repeat(2)],
  ])('in %j, removes the whole secret %j, and changes nothing when applied again', (text, secret) => {
    const expected = text.replace('§', '[redacted]');
    expect(withoutUrlCredentials(text.replace('§', secret))).toBe(expected);
    expect(withoutUrlCredentials(expected)).toBe(expected);
    expect(redactSecrets(text.replace('§', secret))).not.toContain(secret.slice(-5));
  });

  it.each([
    'https://shop.test/error?code=OUT_OF_STOCK',
    'https://files.test/get?key=invoices/2026/17.pdf: 404',
    'https://api.test/list?pageToken=abc&secretName=db&max_tokens=7&bypass=1',
    'docker://node:20-alpine@sha256:abcd',
    'abfss://customer-data-production@acct.dfs.test/f',
    'postgres://reporting_readonly_user@db/x',
    'postgres://db:5432/shop?user=me@server',
    'redis://cache:6379,ann@x.test',
    'http://localhost:3000,ann@x.test',
    'http://api:8080;mail=ann@x.test',
    'http://api:undefined/users/ann@x.test',
    's3://bucket:reports/ann@x.test.csv',
    'git+ssh://git@github.test:org/repo.git@main',
    'http://localhost:3000?email=ann@example.com',
    'postgres://app@db:5432/shop',
    'at run (file:///app/node_modules/@nestjs/core/a.js:12:3)',
    'token=7 is not in https://example.com:8080/users/ann@example.com',
  ])('keeps %j', (text) => {
    expect(withoutUrlCredentials(text)).toBe(text);
  });
});

describe('the redact hook of an app', () => {
  const job = {
    name: 'send',
    payload: { to: 'ann' },
    executions: [{ error: 'token=hunter2' }],
    at: new Date(0),
  };

  it('receives the field and the job name', () => {
    const shown = new Redaction((_, { field, name }) => `${field} of ${name!}`, testLogger()).of(job);
    expect(shown).toEqual({ ...job, payload: 'payload of send', executions: [{ error: 'error of send' }] });
  });

  it.each(['error', 'message', 'sentence'])(
    'receives the whole %s, including the step names in it',
    (key) => {
      const text =
        'StepFailedError: STEP_FAILED: step "token:hunter2" failed after 1 attempt: password:reset';
      const seen: unknown[] = [];
      const hook: Redact = (value) => (seen.push(value), String(value).replace('hunter2', '***'));
      const shown = new Redaction(hook, testLogger()).of({ [key]: text }, 'password:reset');
      expect(seen).toEqual([text]);
      expect(shown[key]).toBe(text.replace('hunter2', '***'));
    },
  );

  it('falls back to the default redaction for strings when the hook returns an object', () => {
    const shown = new Redaction((value) => ({ ...(value as object), to: '*' }), testLogger()).of(job);
    expect(shown).toMatchObject({ payload: { to: '*' }, executions: [{ error: 'token=[redacted]' }] });
  });

  it.each<[string, Redact]>([
    ['throws', () => JSON.parse('hunter2') as unknown],
    ['rejects', () => Promise.reject(new Error('hunter2'))],
  ])('hides every value and logs one warning when the hook %s', (_, hook) => {
    const lines: string[] = [];
    Logger.overrideLogger({ log() {}, error() {}, warn: (line: string) => lines.push(line) });
    expect(new Redaction(hook, testLogger()).of(job)).toMatchObject({
      payload: '[redacted]',
      executions: [{ error: '[redacted]' }],
    });
    expect(lines).toEqual([expect.not.stringContaining('hunter2')]);
  });
});
