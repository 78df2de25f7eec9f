/**
 * `npm run bench:brokers -- redis://… nats://… amqp://… stomp://…` measures the time from the commit of a job to its start on an
 * idle node, with each of the given brokers. Every second job uses NOTIFY instead, so that both figures come from the same conditions.
 * The result is one series after a fixed warm-up, and no measurement is repeated or left out.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import { parseArgs } from 'node:util';
import { Noop, startApp } from './app.mjs';
import { freshDatabase, startServer } from './server.mjs';

const { values: args, positionals: urls } = parseArgs({
  allowPositionals: true,
  options: { jobs: { type: 'string', default: '301' } },
});
/** A broker on the JVM is slow until its code is compiled. */
const WARM_UP_JOBS = 300;
/** This pause lets the node record the last job and become idle. */
const REST_MS = 25;
const BROKERS = {
  'redis:': ['redis', 'RedisCoordinator'],
  'nats:': ['nats', 'NatsCoordinator'],
  'amqp:': ['amqp', 'AmqpCoordinator'],
  'stomp:': ['stomp', 'StompCoordinator'],
};

async function coordinatorOf(url) {
  const [entry, name] = BROKERS[new URL(url).protocol];
  const { [name]: Coordinator } = await import(`../dist/cluster/brokers/${entry}.js`);
  return { useFactory: () => new Coordinator(url) };
}

/** Starts a worker and an app that only enqueues. Polls are so rare that only a wakeup starts a job. */
async function startCluster(serverUrl, name, coordinator) {
  const { url } = await freshDatabase(serverUrl, name);
  const options = { coordinator, poll: { burst: '1m', min: '1m', max: '1m' } };
  let onStart;
  const worker = await startApp(url, options, () => onStart(performance.now()));
  const sender = await startApp(url, { ...options, worker: false });
  return {
    async measureMs() {
      const started = new Promise((resolve) => (onStart = resolve));
      await sender.scheduler.enqueue(Noop, {});
      const committedMs = performance.now();
      return (await started) - committedMs;
    },
    close: () => Promise.all([worker.close(), sender.close()]),
  };
}

async function measure(serverUrl, url) {
  const clusters = [
    await startCluster(serverUrl, 'bench_broker', await coordinatorOf(url)),
    await startCluster(serverUrl, 'bench_notify'),
  ];
  const times = clusters.map(() => []);
  for (let round = -WARM_UP_JOBS; round < Number(args.jobs); round += 1) {
    for (const [index, cluster] of clusters.entries()) {
      const ms = await cluster.measureMs();
      if (round >= 0) times[index].push(ms);
      await sleep(REST_MS);
    }
  }
  await Promise.all(clusters.map((cluster) => cluster.close()));
  const [broker, notify] = times.map((all) => all.sort((one, other) => one - other));
  const at = (sorted, share) => `${sorted[Math.floor(sorted.length * share)].toFixed(1)} ms`;
  console.log(
    `${new URL(url).protocol} median ${at(broker, 0.5)}, 90th percentile ${at(broker, 0.9)} ` +
      `(NOTIFY: ${at(notify, 0.5)}, ${at(notify, 0.9)})`,
  );
}

if (urls.length === 0 || urls.some((url) => !URL.canParse(url) || !BROKERS[new URL(url).protocol])) {
  console.error('Pass the URL of each broker. A URL must start with redis://, nats://, amqp:// or stomp://.');
  process.exit(2);
}
const server = await startServer();
try {
  for (const url of urls) await measure(server.url, url);
} finally {
  await server.stop();
}
