/**
 * Connects an instance to the spare instance that its option `spool.instance` names. spool-providers.ts creates the
 * link. The providers of the two instances are looked up only when needed, because neither is created before the other.
 */
import type { OnModuleInit } from '@nestjs/common';
import { Intake } from '../client/enqueue/intake/intake.js';
import { moverDefinition, moverHandler } from '../client/enqueue/spool/mover.js';
import { Restorer } from '../client/enqueue/spool/restorer.js';
import { SpareEntries } from '../client/enqueue/spool/spare-entries.js';
import { ratchetError } from '../errors/catalogue.js';
import type { StoreConnection } from '../store/store.js';
import { EngineEvents } from '../events/engine-events.js';
import type { InstanceEntry } from './instances/instance-directory.js';
import { ENCRYPTED_STORE, RESOLVED_OPTIONS } from './ports.js';
import type { ResolvedOptions } from './resolve-options.js';

export class SpareLink implements OnModuleInit {
  readonly entries: SpareEntries;

  constructor(
    private readonly main: InstanceEntry,
    private readonly spare: InstanceEntry,
    schema: string,
  ) {
    const restore = (entry: unknown, entryId: string): Promise<void> =>
      main.get(Restorer).restore(entry, (own) => this.entries.originOfWriter(entryId, own));
    const definition = moverDefinition(main.name, schema, spare.name);
    // The handlers are discovered after all providers exist.
    const parts = spare.created.then(() => {
      const { jobs } = spare.get<StoreConnection>(ENCRYPTED_STORE);
      spare.builtInHandlers.push(moverHandler(definition, restore));
      return { intake: spare.get(Intake), jobs, definition };
    });
    this.entries = new SpareEntries(spare.name, parts);
  }

  onModuleInit(): void {
    const { main, spare } = this;
    if (spare === main) {
      const problem = `must name another instance, but "${spare.name}" is this instance itself.`;
      throw ratchetError('INVALID_OPTION', [{ option: 'spool.instance', problem }]);
    }
    // Two instances that are each other's spool would pass an entry back and forth without end.
    if (spare.get<ResolvedOptions>(RESOLVED_OPTIONS).spool?.instance !== undefined) {
      const problem = `must name another instance that has no spool.instance of its own, but the instance "${main.name}" names "${spare.name}".`;
      throw ratchetError('INVALID_OPTION', [{ option: 'spool.instance', problem }]);
    }
    const logger = main.get(EngineEvents).logger.named('RatchetSpool');
    if (spare.get<StoreConnection>(ENCRYPTED_STORE).name === 'memory')
      logger.warn('SPOOL_IN_MEMORY', { instance: spare.name });
    const { worker, serveLanes } = spare.get<ResolvedOptions>(RESOLVED_OPTIONS).engine;
    if (worker === true && serveLanes?.includes('spool') === false)
      logger.warn('SPOOL_LANE_UNSERVED', { instance: spare.name });
    spare.get(Intake).closeAfter(main.get(Intake));
  }
}
