import 'reflect-metadata';
import { once } from 'node:events';
import { rm } from 'node:fs/promises';
import { type INestApplicationContext, Logger } from '@nestjs/common';
import { NestFactory } from '@nestjs/core';
import { RatchetMonitor, RatchetRuntime } from 'nestjs-ratchet';
import { serveDashboard } from 'nestjs-ratchet/dashboard';
import { AppModule } from './app.module.js';
import { openDatabase } from './database.js';
import { OrderDay } from './orders/order-day.js';
import { Summary } from './report/summary.js';
import { readOptions, SampleOptions, USAGE } from './sample-options.js';

/** Runs the sample once, up to the summary table. Returns the exit code. */
async function main(options: SampleOptions): Promise<number> {
  const stop = new AbortController();
  for (const signal of ['SIGINT', 'SIGTERM'] as const) process.once(signal, () => stop.abort());

  // Reduce Nest's logging, because the sample prints the progress of the jobs itself.
  Logger.overrideLogger(['fatal', 'error']);
  const database = await openDatabase(options);
  console.log(`Ratchet sample on ${database.label}, invoices in ${options.outputDir}`);
  console.log(`Kill it whenever you like (kill -9 ${process.pid}), and start it again.\n`);
  try {
    if (options.reset) await rm(options.outputDir, { recursive: true, force: true });
    const app = await NestFactory.createApplicationContext(AppModule.for(database.url, options), {
      abortOnError: false,
    });
    try {
      // This app has no HTTP server. An app with an HTTP server would import RatchetDashboardModule instead.
      const dashboard = await serveDashboard(app);
      return await openShop(app, dashboard.url, stop.signal).finally(() => dashboard.close());
    } finally {
      await app.close();
    }
  } finally {
    await database.close();
  }
}

async function openShop(app: INestApplicationContext, dashboard: string, stop: AbortSignal): Promise<number> {
  const { stay } = app.get(SampleOptions);
  const stopped = once(stop, 'abort');
  console.log(`Dashboard: ${dashboard}`);
  console.log(
    stay
      ? 'The dashboard stays open until Ctrl+C.\n'
      : 'The dashboard closes when the sample ends. To keep it open: npm start -- --stay\n',
  );
  await app.get(OrderDay).run(stop);
  const { broker, state, detail } = app.get(RatchetMonitor).snapshot().coordinator;
  if (broker) console.log(`\nCoordinator ${state}: ${detail ?? broker}`);
  const isCutShort = stop.aborted;
  if (isCutShort) console.log('\nStopping. Invoices that are being built will be finished first.');
  // Drain before the summary is read, so that the summary includes the jobs that are still running.
  if (isCutShort || !stay) await app.get(RatchetRuntime).drain();
  console.log(isCutShort ? '\nSo far:\n' : '\nWhat happened:\n');
  const complete = await app.get(Summary).print();
  if (isCutShort) {
    console.log('\nRun npm start again to continue.');
  } else if (stay) {
    console.log(`\nThe shop keeps working until Ctrl+C. Watch it at ${dashboard}`);
    await stopped;
  }
  return complete ? 0 : isCutShort ? 130 : 1;
}

try {
  const options = readOptions(process.argv.slice(2));
  if (options) process.exitCode = await main(options);
  else console.log(USAGE);
} catch (error) {
  console.error(error instanceof Error ? error.message : error);
  process.exitCode = 1;
}
