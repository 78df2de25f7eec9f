/** Apps that share a store and learn of each other's jobs only through the coordinator. The specs about wakeups use them. */
import { type INestApplicationContext as App, Injectable } from '@nestjs/common';
import { ClusterCoordinator, defineJob, Job, type JobContext, JobScheduler } from 'nestjs-ratchet';
import { EngineEvents } from '../../../lib/events/engine-events.js';
import { ClusterMessages } from '../../../lib/cluster/cluster-messages.js';
import { pollOption } from '../../support/poll.js';
import { HandlerApps } from '../../support/handler-app.js';

export const Mail = defineJob<{ readonly n: number }>('mail.send', { lane: 'mail' });
export const Endless = defineJob('endless', { lane: 'mail' });
export const ENQUEUES = 60;

@Injectable()
export class MailJobs {
  onMail: (n: number) => void = () => {};
  onEndless: () => void = () => {};

  @Job(Mail)
  send({ n }: { n: number }): void {
    this.onMail(n);
  }

  @Job(Endless)
  async wait(_payload: unknown, context: JobContext): Promise<void> {
    this.onEndless();
    await new Promise((resolve) => context.signal.addEventListener('abort', resolve));
    context.signal.throwIfAborted();
  }
}

export const eventsOf = (app: App): EngineEvents => app.get(EngineEvents, { strict: false });

export function mailNodes() {
  const apps = new HandlerApps();

  /** Nothing is found by polling while a test runs. */
  async function boot(options: object, providers: (typeof MailJobs)[] = []): Promise<App> {
    return (await apps.boot({}, { poll: pollOption('1h'), ...options }, { providers })).app;
  }

  /** A node with the handlers, that listens. */
  async function listeningNode(options = {}): Promise<App> {
    const app = await boot(options, [MailJobs]);
    const up = eventsOf(app).next('coordinator', ({ state }) => state === 'up');
    if (app.get(ClusterCoordinator).health().state !== 'connected') await up;
    return app;
  }

  /** Starts the nodes, and runs jobs until each node has announced its free slots to the others. */
  async function cluster(options = {}) {
    const nodes = [await listeningNode(options), await listeningNode(options), await listeningNode(options)];
    const scheduler = (await boot({ worker: false })).get(JobScheduler);
    const pairs = new Set<string>();
    nodes.forEach((node, index) =>
      node
        .get(ClusterMessages, { strict: false })
        .onAvailability(({ source }) => pairs.add(`${index}${source}`)),
    );
    /** Enqueues a job, and resolves to the node that runs it. */
    const run = async (): Promise<App> => {
      const started = new Promise<App>((resolve) => {
        for (const node of nodes) node.get(MailJobs).onMail = () => resolve(node);
      });
      await scheduler.enqueue(Mail, { n: 1 });
      return started;
    };
    while (pairs.size < 6) await run();
    return { nodes, scheduler, run };
  }

  return { boot, listeningNode, cluster };
}
