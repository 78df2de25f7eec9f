/**
 * Notices an instance that lacks the option `encryption`, although another instance of the app encrypts. Instances share
 * no options, so such an instance stores its values plain. This class warns at boot, and `diagnose` counts the jobs.
 */
import type { OnApplicationBootstrap } from '@nestjs/common';
import { HandlerRegistry } from '../../jobs/handler-registry.js';
import { loggerOf } from '../../support/logging/line-logger.js';
import { RESOLVED_OPTIONS } from '../ports.js';
import type { ResolvedOptions } from '../resolve-options.js';
import type { InstanceDirectory } from './instance-directory.js';

export class PlainInstanceCheck implements OnApplicationBootstrap {
  readonly #logger = loggerOf('RatchetEncryption');
  #hasWarned = false;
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
    const { encryptingInstance } = this;
    if (isOnlySpare) handlers.watch({ added: () => this.#warnOnce(encryptingInstance) });
    else this.#warnOnce(encryptingInstance);
  }

  #warnOnce(encryptingInstance: string): void {
    if (this.#hasWarned) return;
    this.#hasWarned = true;
    this.#logger.warn(
      `The instance "${encryptingInstance}" has the option encryption, but the instance "${this.name}" does not, so ` +
        'its jobs are stored unencrypted. Each instance needs the option. If plain jobs are intended, set the option ' +
        'with write: false.',
    );
  }
}
