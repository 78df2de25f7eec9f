import { once } from 'node:events';
import { afterAll, beforeAll, beforeEach, describe, expect, it, jest } from '@jest/globals';
import { type INestApplication, Logger } from '@nestjs/common';
import { NestFactory } from '@nestjs/core';
import { JobScheduler, RatchetLimits } from 'nestjs-ratchet';
import { createTestDatabase, type TestDatabase } from '../../test/support/database.js';
import { captureLogs } from '../../test/support/engine-node.js';
import { until } from '../../test/support/until.js';
import { watchWarnings } from '../../test/support/warnings.js';
import { CallModel, MAX_REPLY_TOKENS, type Part, Tokens } from './assistant.jobs.js';
import { AssistantModule } from './assistant.module.js';
import { type Script, startStandInModel } from './stand-in-model.js';

type Event<Value> =
  | { type: 'value'; value: Value; attempt: number }
  | { type: 'drop'; attempts: number[] }
  | { type: 'end'; status: string };

let database: TestDatabase;
let model: Awaited<ReturnType<typeof startStandInModel>>;
let app: INestApplication;
let logs: ReturnType<typeof captureLogs>;
let script: Script;
let tenant: string;
const warnings = watchWarnings();

beforeAll(async () => {
  captureLogs();
  database = await createTestDatabase();
  model = await startStandInModel((messages, signal) => script(messages, signal));
  app = await NestFactory.create(AssistantModule.forRoot(database.url, model.options), {
    forceCloseConnections: true,
  });
  await app.listen(0, '127.0.0.1');
});
afterAll(async () => {
  await app.close();
  model.close();
  await database.drop();
});
beforeEach(() => {
  logs = captureLogs();
  tenant = crypto.randomUUID();
});

async function send(path: string, body?: object): Promise<Response> {
  const post = {
    method: 'POST',
    headers: { 'content-type': 'application/json' },
    body: JSON.stringify(body),
  };
  return fetch(`${await app.getUrl()}/answers${path}?tenant=${tenant}`, body && post);
}
const start = async (path: string, question?: string) =>
  ((await (await send(path, { question })).json()) as { id: string }).id;
const ask = (question = 'Hello') => start('', question);
const approve = (id: string, step: string, approved = true) => send(`/${id}/approvals/${step}`, { approved });
const mails = () => logs.flatMap(({ line }) => /^Sent a mail to "(.*)"/.exec(line)?.[1] ?? []);
const mailTo = (to: string) => ({ name: 'send_mail', arguments: JSON.stringify({ to, text: 'Hi' }) });

/** Reads a route as the page does, until its end or until `isEnough` holds for a value. */
async function read<Value>(path: string, isEnough = (_value: Value) => false) {
  let kept: { value: Value; attempt: number }[] = [];
  let rest = '';
  for await (const text of (await send(path)).body!.pipeThrough(new TextDecoderStream())) {
    const lines = (rest + text).split('\n');
    rest = lines.pop()!;
    for (const line of lines.filter((each) => each.startsWith('data: '))) {
      const event = JSON.parse(line.slice('data: '.length)) as Event<Value>;
      if (event.type === 'value') kept.push(event);
      if (event.type === 'drop') kept = kept.filter(({ attempt }) => !event.attempts.includes(attempt));
      if (event.type === 'end' || (event.type === 'value' && isEnough(event.value)))
        return { values: kept.map(({ value }) => value), last: event };
    }
  }
  throw new Error(`The stream ${path} has no end.`);
}

const untilAsked = (id: string, step: string) =>
  read<Part>(`/${id}`, (part) => part.type === 'approval' && part.step === step);

/** Returns the lines that the page shows when the answer has ended. */
async function transcript(id: string): Promise<string[]> {
  const { values, last } = await read<Part>(`/${id}`);
  const lines = values.map(async (part) => {
    if (part.type === 'reply') return (await read<string>(`/${id}/replies/${part.step}`)).values.join('');
    return part.type === 'note' ? part.text : `${part.step}?`;
  });
  return [...(await Promise.all(lines)), Object.values(last).join(' ')];
}

/** The model calls these tools, and then counts its replies. */
function callsTools(...calls: { name: string; arguments: string }[]): Script {
  let replies = 0;
  return async function* (messages) {
    if (messages.at(-1)!.role === 'user' && calls.length > 0) yield* ['One', ' moment.', ...calls];
    else yield* ['Reply', ` ${++replies}.`];
  };
}

describe('the assistant sample', () => {
  it('runs only the approved tool if the approval is sent twice', async () => {
    script = callsTools(mailTo('ada'), mailTo('bob'));
    const id = await ask();
    await untilAsked(id, 'tool-1-1');
    await Promise.all([approve(id, 'tool-1-1'), approve(id, 'tool-1-1')]);
    await untilAsked(id, 'tool-1-2');
    await approve(id, 'tool-1-1');
    await approve(id, 'tool-1-2', false);

    expect(await transcript(id)).toEqual([
      'One moment.',
      'send_mail {"to":"ada","text":"Hi"}',
      'tool-1-1?',
      'The mail to ada was sent.',
      'send_mail {"to":"bob","text":"Hi"}',
      'tool-1-2?',
      'The user has not approved this call.',
      'Reply 1.',
      'end succeeded',
    ]);
    expect(mails()).toEqual(['ada']);
    expect(warnings()).toEqual([]);
  });

  it('does not repeat an approved tool that has failed, and says that its outcome is unknown', async () => {
    script = callsTools(mailTo('ada'));
    const id = await ask();
    await untilAsked(id, 'tool-1-1');
    // The tool's only effect is its log line.
    const sendMail = jest.spyOn(Logger, 'log').mockImplementationOnce(() => {
      throw new Error('The mail server has closed the connection.');
    });
    await approve(id, 'tool-1-1');
    const lines = await transcript(id).finally(() => sendMail.mockRestore());

    expect(lines.at(-3)).toMatch(/^It is unknown whether this call has worked/);
    expect(mails()).toEqual([]);
  });

  it('tells the model about an unknown tool and about bad input, and asks for no approval', async () => {
    script = callsTools({ name: 'toString', arguments: '{}' }, { name: 'send_mail', arguments: '{"to":' });

    expect(await transcript(await ask())).toEqual([
      'One moment.',
      'There is no tool named toString.',
      expect.stringContaining('The input of send_mail is not valid'),
      'Reply 1.',
      'end succeeded',
    ]);
  });

  it('fails an answer whose model never stops calling tools, and hides the error from the browser', async () => {
    script = async function* () {
      yield { name: 'current_time', arguments: '' };
    };
    const lines = await transcript(await ask());

    expect(lines.filter((line) => line.startsWith('It is '))).toHaveLength(10);
    expect(lines.at(-1)).toBe('end failed');
  });

  it('gives the model the earlier messages of the chat', async () => {
    script = async function* (messages) {
      yield `(${messages.map(({ content }) => content).join(' ')})`;
    };
    const first = await ask('A');
    await transcript(first);

    expect(await transcript(await start(`/${first}/next`, 'B'))).toEqual(['(A (A) B)', 'end succeeded']);
  });

  it('shows only the second reply if the connection to the model breaks in the first', async () => {
    const seen = Promise.withResolvers<undefined>();
    let calls = 0;
    script = async function* () {
      yield `Call ${++calls}`;
      await seen.promise;
      if (calls === 1) throw new Error('The connection breaks.');
    };
    const id = await ask();
    const { values } = await read<string>(`/${id}/replies/model-1`, () => (seen.resolve(undefined), false));

    expect(values).toEqual(['Call 2']);
  });

  it('closes the connection to the model at a cancel, keeps the partial text, and can regenerate it', async () => {
    const closed = Promise.withResolvers<unknown>();
    script = async function* (_messages, signal) {
      yield 'Once upon';
      closed.resolve(await once(signal, 'abort'));
    };
    const id = await ask();
    await read(`/${id}/replies/model-1`, () => true);
    await send(`/${id}/cancel`, {});
    await closed.promise;
    expect(await transcript(id)).toEqual(['Once upon', 'end canceled']);

    script = callsTools();
    expect(await transcript(await start(`/${id}/regenerate`))).toEqual(['Reply 1.', 'end succeeded']);
  });

  it('regenerates the last reply, also of a regenerated answer, without sending the mail again', async () => {
    script = callsTools(mailTo('ada'));
    const id = await ask();
    await untilAsked(id, 'tool-1-1');
    await approve(id, 'tool-1-1');
    const original = await transcript(id);

    const second = await start(`/${id}/regenerate`);
    expect(await transcript(second)).toEqual(original.with(-2, 'Reply 2.'));
    expect(await transcript(await start(`/${second}/regenerate`))).toEqual(original.with(-2, 'Reply 3.'));
    expect(await transcript(id)).toEqual(original);
    expect(mails()).toEqual(['ada']);
  });

  it('answers with 404 for the answer of another tenant, and for a job that is not an answer', async () => {
    script = callsTools(mailTo('ada'));
    const id = await ask();
    await untilAsked(id, 'tool-1-1');
    const { jobs } = await app.get(JobScheduler).forTenant(tenant).find({ name: CallModel });
    expect((await send(`/${jobs[0]!.id}`)).status).toBe(404);

    tenant = 'stranger';
    for (const path of ['', '/replies/model-1']) expect((await send(`/${id}${path}`)).status).toBe(404);
    for (const path of ['next', 'cancel', 'regenerate', 'approvals/tool-1-1'])
      expect((await send(`/${id}/${path}`, { question: 'Hello', approved: true })).status).toBe(404);
    expect((await send('/not-an-id')).status).toBe(404);
  });

  describe('with a budget that has room for one estimate', () => {
    beforeEach(() =>
      app
        .get(RatchetLimits)
        .set(Tokens, { rateLimit: { max: MAX_REPLY_TOKENS * 1.5, duration: '1h' } }, { tenant }),
    );

    it('answers several short questions, because each call reports what it has used', async () => {
      script = callsTools();
      for (const count of [1, 2, 3])
        expect(await transcript(await ask())).toEqual([`Reply ${count}.`, 'end succeeded']);
    });

    it('lets the tenant wait after a long reply, while another tenant gets an answer', async () => {
      script = async function* (messages) {
        yield* Array<string>(messages[0]!.content === 'Long' ? MAX_REPLY_TOKENS : 1).fill('.');
      };
      await transcript(await ask('Long'));
      const scheduler = app.get(JobScheduler).forTenant(tenant);
      const id = await ask();
      const call = await until(async () => (await scheduler.steps(id))[0]?.child);

      tenant = 'another';
      expect(await transcript(await ask())).toEqual(['.', 'end succeeded']);
      expect(await scheduler.get(call.id)).toMatchObject({ status: 'waiting', executions: 0 });
    });

    it('fails a question that is larger than the whole budget', async () => {
      script = callsTools();

      expect(await transcript(await ask('long '.repeat(MAX_REPLY_TOKENS)))).toEqual(['', 'end failed']);
    });
  });
});
