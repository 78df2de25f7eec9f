/**
 * Notices an instance that lacks the option `encryption`, although another instance of the app encrypts. Instances share
 * no options, so such an instance stores its values plain. This class warns at boot, and `diagnose` counts the jobs.
 */
import type { OnApplicationBootstrap } from '@nestjs/common';
import { HandlerRegistry } from '../../jobs/handler-registry.js';
import { EngineEvents } from '../../events/engine-events.js';
import { RESOLVED_OPTIONS } from '../ports.js';
import type { ResolvedOptions } from '../resolve-options.js';
import type { InstanceDirectory } from './instance-directory.js';

export class PlainInstanceCheck implements OnApplicationBootstrap {
  /** An instance that encrypts. Undefined unless this instance lacks the option. */
  encryptingInstance: string | undefined;

  constructor(
    private readonly name: string,
    private readonly directory: InstanceDirectory,
  ) {}

  onApplicationBootstrap(): void {
    const { name, directory } = this;
    if (directory.entries.length === 1) return;
    const optionsOf = (instance: string) => directory.entry(instance).get<ResolvedOptions>(RESOLVED_OPTIONS);
    if (optionsOf(name).encryption || optionsOf(name).mayLackKeys) return;
    const encrypting = directory.entries.filter((entry) => optionsOf(entry.name).encryption?.write);
    this.encryptingInstance = encrypting[0]?.name;
    if (this.encryptingInstance === undefined) return;
    const handlers = directory.entry(name).get(HandlerRegistry);
    // The entries of a spool arrive encrypted, so a spare without jobs of its own needs no key.
    const isOnlySpare =
      encrypting.some((entry) => optionsOf(entry.name).spool?.instance === name) &&
      handlers.all().every(({ isBuiltIn }) => isBuiltIn);
    const logger = directory.entry(name).get(EngineEvents).logger.named('RatchetEncryption');
    const details = { encrypting: this.encryptingInstance, name };
    const warn = (): void => void logger.warn('INSTANCE_UNENCRYPTED', details);
    if (isOnlySpare) handlers.watch({ added: warn });
    else warn();
  }
}
