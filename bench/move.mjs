/**
 * `npm run build && node bench/move.mjs [--live N]`: moves all live jobs of an aged PostgreSQL database while an old snapshot keeps
 * every dead row, as a backup does. Prints the server's CPU time for each fifth of the jobs, which must not grow.
 */
import pg from 'pg';
import { fillAgedDatabase, readNumberFlags } from './aged-database.mjs';
import { startAppWithJobs } from './app.mjs';
import { cpuMicros, localPostmaster } from './peers/server-cpu.mjs';
import { freshDatabase, startServer } from './server.mjs';

const { live } = readNumberFlags({ live: 500_000 }).flags;
const server = await startServer();
const { url } = await freshDatabase(server.url, 'bench_move');
const { jobs: store, scheduler, close } = await startAppWithJobs(url, { worker: false });
const control = store.control.bind(store);
const backup = new pg.Client({ connectionString: url });
try {
  await fillAgedDatabase(url, { live, finished: 1_000, keys: 1_000, dead: 1_000 });
  await backup.connect();
  await backup.query('begin isolation level repeatable read');
  const [{ pid, port }] = (await backup.query('select pg_backend_pid() as pid, inet_client_port() as port'))
    .rows;
  const postmaster = localPostmaster(pid, port);
  const cpuMs = () => Math.round(cpuMicros(postmaster) / 1_000);
  const all = { status: ['pending', 'waiting', 'paused'] };
  for (const [title, act] of [
    ['move to a lane', () => scheduler.move(all, { lane: 'slow' })],
    ['move to a priority', () => scheduler.move(all, { priority: 'low' })],
    ['reschedule, for comparison', () => scheduler.reschedule(all, '1h')],
  ]) {
    const marks = [cpuMs()];
    let done = 0;
    store.control = async (...given) => {
      const step = await control(...given);
      if ((done += step.changed.length) >= (marks.length * live) / 5) marks.push(cpuMs());
      return step;
    };
    const began = performance.now();
    const { changed } = await act();
    const fifths = marks.slice(1).map((mark, index) => mark - marks[index]);
    const seconds = ((performance.now() - began) / 1_000).toFixed(1);
    console.log(
      `${title}: ${changed} jobs in ${seconds} s. Server CPU for each fifth: ${fifths.join(', ')} ms`,
    );
  }
} finally {
  await backup.end();
  await close();
  await server.stop();
}
