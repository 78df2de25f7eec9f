import { type ClientConfig } from 'pg';
import { loggerOf } from '../../../logging/line-logger.js';
import { Throttle } from '../../../logging/throttle.js';
import { EngineConnection } from './engine-connection.js';
import { LoopConnections } from './loop-connections.js';

const BEHIND_A_POOLER =
  'The database is reached through a pooler, whose sessions may serve others: Ratchet leaves nothing in them, so each of its ' +
  'statements is planned anew, and in transaction mode the work of other processes is found by polling. ' +
  'For full speed give Ratchet a direct URL (the option connection, or a second DataSource).';

/**
 * The connections of a worker node: those of its two loops, and one for everything that may wait (probe, reconcile, rescue,
 * maintenance), so that nothing of the second kind can delay the first.
 */
export class EngineConnections {
  readonly loops: LoopConnections;
  readonly service: EngineConnection;
  /** Opened only where heartbeats are not sent by a worker thread. */
  readonly heartbeat: EngineConnection;
  readonly applicationName: string;

  constructor(config: () => Promise<ClientConfig>, mostRecorders: number, nodeLabel: string) {
    this.applicationName = `ratchet/${nodeLabel}`;
    const logger = loggerOf('RatchetStore');
    const warning = new Throttle();
    const onPooler = (): void => {
      if (warning.allows()) logger.warn(BEHIND_A_POOLER);
    };
    const options = { config, applicationName: this.applicationName, onPooler };
    this.service = new EngineConnection(options);
    this.heartbeat = new EngineConnection(options);
    this.loops = new LoopConnections(
      () => new EngineConnection({ ...options, pipeline: true }),
      mostRecorders,
      logger,
    );
  }

  async close(): Promise<void> {
    await Promise.all([this.service.close(), this.heartbeat.close(), this.loops.close()]);
  }
}
