/** Starts the app on a free port, calls its routes as the tenants acme and globex, and prints each request with its reply. */
import type { INestApplication } from '@nestjs/common';
import { NestFactory } from '@nestjs/core';
import { type JobFilter, JobScheduler, RatchetEvents, RecurringScheduler } from 'nestjs-ratchet';
import pg from 'pg';
import { Mailer } from './mailer.js';
import { CountEdit, ExportNotes, IndexNote } from './saas.jobs.js';
import { SaasModule } from './saas.module.js';
import { RESET_TABLES } from './tenant-data.js';

type Say = (line: string) => void;

export async function tellStory(url: string, say: Say): Promise<void> {
  const pool = new pg.Pool({ connectionString: url });
  await pool.query(RESET_TABLES).finally(() => pool.end());
  const app = await NestFactory.create(SaasModule.forRoot(url), { abortOnError: false });
  try {
    await app.listen(0, '127.0.0.1');
    await play(app, say);
  } finally {
    await app.close();
  }
}

async function play(app: INestApplication, say: Say): Promise<void> {
  const [scheduler, mailer] = [app.get(JobScheduler), app.get(Mailer)];
  const origin = await app.getUrl();
  const [acme, globex] = [clientOf('acme', origin, say), clientOf('globex', origin, say)];
  const waitForJobs = async (filter: JobFilter): Promise<void> => {
    for await (const { id } of scheduler.findAll(filter)) await scheduler.handle(id).result();
  };

  say('Two tenants sign up while the mail provider is down');
  mailer.isDown = true;
  const opened = new Promise((resolve) => app.get(RatchetEvents).on('breaker.opened', resolve));
  await acme('POST', '/account', { plan: 'pro', email: 'ada@example.com' });
  await globex('POST', '/account', { plan: 'free', email: 'grace@example.com' });
  await opened;

  say('\nThe breaker has opened. The provider recovers, and only acme confirms its address');
  mailer.isDown = false;
  await acme('POST', '/account/confirmation');
  await waitForJobs({ tenant: 'acme' });

  say('\nBoth tenants edit their own note 7');
  for (const text of ['Buy', 'Buy an', 'Buy an anvil']) await acme('PUT', '/notes/7', { text });
  await globex('PUT', '/notes/7', { text: 'Buy a volcano' });
  await waitForJobs({ name: [IndexNote, CountEdit] });
  say(`  4 edits needed ${await scheduler.count({ name: IndexNote })} index jobs`);
  for (const tenant of [acme, globex]) {
    await tenant('GET', '/notes?q=buy');
    await tenant('GET', '/account');
  }

  say('\nacme exports its notes, and an operator runs the weekly backup of globex now');
  const { id } = JSON.parse(await acme('POST', '/exports')) as { id: string };
  await app.get(RecurringScheduler).trigger('backup:globex');
  await waitForJobs({ name: ExportNotes });
  for (const tenant of [acme, globex]) {
    await tenant('GET', '/exports');
    await tenant('GET', `/exports/${id}`);
  }

  say('\nglobex leaves');
  await globex('DELETE', '/account');
  await globex('GET', '/exports');
}

function clientOf(tenant: string, origin: string, say: Say) {
  const headers = { 'x-tenant': tenant, 'content-type': 'application/json' };
  return async (method: string, path: string, body?: object): Promise<string> => {
    const response = await fetch(origin + path, { method, headers, body: JSON.stringify(body) });
    const text = await response.text();
    say(`  ${tenant}: ${method} ${path} -> ${response.status} ${text}`.trimEnd());
    if (response.status >= 500) throw new Error(`${method} ${path} has failed. The log says why.`);
    return text;
  };
}
