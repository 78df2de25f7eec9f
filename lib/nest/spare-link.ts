/**
 * Connects an instance to the spare instance that its option `spool.instance` names. spool-providers.ts creates the
 * link. The providers of the two instances are looked up only when needed, because neither is created before the other.
 */
import type { OnModuleInit } from '@nestjs/common';
import { Intake } from '../client/intake/intake.js';
import { moverDefinition, moverHandler, moverJob } from '../client/spool/mover.js';
import { Restorer } from '../client/spool/restorer.js';
import { InvalidOptionError } from '../errors/boot-errors.js';
import type { JobDefinition } from '../jobs/job-definition.js';
import type { InstanceEntry } from './instances/instance-directory.js';
import { RESOLVED_OPTIONS } from './ports.js';
import type { ResolvedOptions } from './resolve-options.js';

export class SpareLink implements OnModuleInit {
  readonly #definition: JobDefinition;

  constructor(
    private readonly main: InstanceEntry,
    private readonly spare: InstanceEntry,
  ) {
    this.#definition = moverDefinition(main.name, spare.name);
    spare.builtInHandlers.push(moverHandler(this.#definition, (entry) => main.get(Restorer).restore(entry)));
  }

  onModuleInit(): void {
    const { main, spare } = this;
    // Two instances that are each other's spool would pass an entry back and forth without end.
    if (spare.get<ResolvedOptions>(RESOLVED_OPTIONS).spool?.instance !== undefined) {
      const problem = `must name another instance that has no spool.instance of its own, but it is "${spare.name}".`;
      throw new InvalidOptionError([{ option: 'spool.instance', problem }]);
    }
    spare.get(Intake).closeAfter(main.get(Intake));
  }

  readonly put = async (entry: string, id: string): Promise<void> => {
    await this.spare.created;
    await this.spare.get(Intake).submit(moverJob(this.#definition, entry, id));
  };
}
