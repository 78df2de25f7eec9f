/**
 * Writes the log lines at boot: a summary of this process, and warnings about likely mistakes in its configuration.
 * worker-providers.ts registers the provider, and Nest calls its bootstrap hook.
 */
import type { OnApplicationBootstrap } from '@nestjs/common';
import { DynamicHeartbeatCalculator } from '../worker/heartbeat/dynamic-heartbeat-calculator.js';
import { type EncryptionSettings, warnOfWeakKeys } from '../encryption/encryption-options.js';
import { counted, escapeControls, listFirst, showValue } from '../errors/wording.js';
import { type AnnotatedSchedule, NO_EXPRESSION } from '../jobs/definition/recurrence.js';
import type { ConnectionCounts } from '../store/store.js';
import type { EngineLogger } from '../support/logging/engine-logger.js';
import { servedOnlyLine, warnOfSimilarLanes } from '../settings/lanes.js';
import { PACKAGE_VERSION } from '../support/package-version.js';
import { overridesLine, reportUnusedOverrides } from './override-report.js';
import type { Services } from './services.js';

export const BOOT_SERVICES = [
  'options',
  'store',
  'background',
  'route',
  'handlers',
  'nodeId',
  'transactions',
  'boot',
  'events',
] as const;

interface BootFacts extends Services<typeof BOOT_SERVICES> {
  /** The class name of the coordinator. */
  readonly coordinator: string;
  /** Undefined if the store does not count its connections. */
  readonly connections: ConnectionCounts | undefined;
}

/** Logs a summary of this process at boot. Operators compare these summaries when two nodes behave differently. */
export class BootReport implements OnApplicationBootstrap {
  readonly #logger: EngineLogger;

  constructor(private readonly facts: BootFacts) {
    this.#logger = facts.events.logger.named('RatchetModule');
  }

  onApplicationBootstrap(): void {
    // The bootstrap hooks of other modules can still register handlers.
    this.facts.boot.afterHooks(() => this.#report());
  }

  #report(): void {
    this.#logger.log(this.line());
    const { options, handlers } = this.facts;
    const overridden = overridesLine(options.overrides);
    if (overridden) this.#logger.log(overridden);
    if (options.engine.worker === true) {
      const only = servedOnlyLine(options.engine, handlers.lanes());
      if (only) this.#logger.log(only);
      warnOfSimilarLanes(options.engine, handlers.currentLanes(), this.#logger);
      reportUnusedOverrides(options.overrides, handlers, this.#logger);
    }
    if (options.engine.worker !== false && options.engine.heartbeat.baseIsGiven)
      new DynamicHeartbeatCalculator(options.engine.heartbeat).logAdjustment(this.#logger);
    warnOfWeakKeys(options.encryption, this.#logger);
    if (options.adoptCron) this.#logger.log(adoptedLine(handlers.schedules(), options.engine.worker));
    for (const schedule of handlers.schedules()) warnOfAdoptedCron(schedule, this.#logger);
    // This check only gives advice, so the boot neither waits for the check nor fails with it.
    this.#warnOfOtherMembers().catch(() => undefined);
  }

  async #warnOfOtherMembers(): Promise<void> {
    const { route, store, background, nodeId } = this.facts;
    const own = route.groupMembers;
    if (!own) return;
    await background?.whenOpen(false);
    const { cluster } = await store.reasons.examination.nodes();
    for (const { id, silent, profile } of cluster.nodes) {
      const other = profile?.groupMembers ?? own;
      if (silent || id === nodeId || other.join() === own.join()) continue;
      return void this.#logger.warn('GROUP_MEMBERS_DIFFER', {
        group: route.group,
        own: own.join(', '),
        other: other.join(', '),
        node: id,
      });
    }
  }

  line(): string {
    const { options, handlers, nodeId, coordinator, connections, transactions } = this.facts;
    const { databaseName } = this.facts.store;
    const names = handlers.all().map(({ definition }) => definition.name);
    const { worker } = options.engine;
    const role =
      worker === false
        ? 'This process only enqueues jobs (worker: false).'
        : worker === 'drain'
          ? `Node ${nodeId} runs no jobs, but recovers the jobs of stopped nodes (worker: 'drain').`
          : `Node ${nodeId} has ${counted(names.length, 'handler')}${formatNames(names)}.`;
    const database = databaseName === undefined ? '' : ` of the database ${showValue(databaseName, 200)}`;
    const uses = ` It uses the schema ${options.schema}${database} and the coordinator ${coordinator}.`;
    const opens = connections
      ? ` It opens ${counted(connections.engine, 'dedicated connection')}` +
        (connections.underLoad > 0 ? `, and up to ${connections.underLoad} more under load` : '') +
        ` (${connections.maxSetting ?? "the server's limit"} is ${connections.max}).`
      : '';
    const { limit } = transactions;
    const transactionLimit = limit
      ? ` At most ${counted(limit.atOnce, 'transactional handler')} can run at once, because the ` +
        `${limit.option === 'dataSource' ? 'DataSource' : `pool of ${limit.option}`} ` +
        `has ${counted(limit.poolSize, 'connection')}.`
      : '';
    return `nestjs-ratchet ${PACKAGE_VERSION}: ${role}${uses}${opens}${transactionLimit}${encryptionNote(options.encryption)}`;
  }
}

/** Describes the option only. `KeyRing` logs when encryption really starts. */
function encryptionNote(settings: EncryptionSettings | undefined): string {
  if (!settings) return '';
  const wrapper = settings.current === undefined ? 'a KMS' : `the key ${showValue(settings.current)}`;
  return ` Encryption is configured with ${wrapper}${settings.write ? '' : ', but only for reading (write: false)'}.`;
}

function formatNames(names: readonly string[]): string {
  return names.length === 0 ? '' : ` (${listFirst(names.map(escapeControls), 10)})`;
}

const MAX_ADOPTED_SHOWN = 20;

/**
 * Returns the log line that lists the `@Cron` methods that `adoptCron` found, each with its time zone.
 *
 * @param worker - The module option `worker`. This process runs the methods only with `worker: true`.
 */
function adoptedLine(schedules: readonly AnnotatedSchedule[], worker: boolean | 'drain'): string {
  const adopted = schedules.filter((schedule) => schedule.adopted);
  if (adopted.length === 0) return 'adoptCron is enabled, but no method in this app has a @Cron decorator.';
  const shown = adopted.map(({ spec, adopted: adoption, override }) => {
    const { id, owner, expression, timeZone, enabled } = spec;
    const method = owner === undefined || owner === id ? '' : `${owner}, `;
    const zone = `${timeZone}${adoption?.zoneOfProcess && !override?.timeZone ? ' as the time zone of this process' : ''}`;
    return `${showValue(id, 200)} (${method}${showValue(expression)}, ${zone}${enabled ? '' : ', disabled'})`;
  });
  const run =
    worker === true
      ? 'Each occurrence runs once in the whole cluster.'
      : `This process runs no jobs (worker: ${worker === false ? 'false' : "'drain'"}). ` +
        'Worker nodes run each occurrence once in the whole cluster.';
  return `adoptCron took over ${counted(adopted.length, '@Cron method')}: ${listFirst(shown, MAX_ADOPTED_SHOWN)}. ${run}`;
}

/** Warns if an adopted `@Cron` runs at other times than its expression reads. */
function warnOfAdoptedCron({ spec, override, adopted }: AnnotatedSchedule, logger: EngineLogger): void {
  const { expression, owner = spec.id } = spec;
  if (override?.expression !== undefined || expression === NO_EXPRESSION) return;
  if (adopted && adopted.text !== expression && !adopted.text.startsWith('@'))
    logger.warn('CRON_READ_DIFFERENTLY', { written: adopted.text, owner, expression });
}
