/**
 * Writes the log lines at boot: a summary of this process, and warnings about likely mistakes in its configuration.
 * worker-providers.ts registers the provider, and Nest calls its bootstrap hook.
 */
import type { OnApplicationBootstrap } from '@nestjs/common';
import { DynamicHeartbeatCalculator } from '../worker/heartbeat/dynamic-heartbeat-calculator.js';
import { type EncryptionSettings, weakKeyWarnings } from '../encryption/encryption-options.js';
import { counted, escapeControls, showValue } from '../errors/wording.js';
import { type AnnotatedSchedule, NO_EXPRESSION } from '../jobs/recurrence.js';
import type { ConnectionCounts } from '../store/store.js';
import { loggerOf } from '../support/logging/line-logger.js';
import { laneNameWarnings, servedOnlyLine } from '../settings/lanes.js';
import { PACKAGE_VERSION } from './boot-checks.js';
import { overridesLine, unusedOverrideWarnings, watchProducers } from './override-report.js';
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
  readonly #logger = loggerOf('RatchetModule');

  constructor(private readonly facts: BootFacts) {}

  onApplicationBootstrap(): void {
    const { options, boot, events, handlers } = this.facts;
    watchProducers(options, handlers, events, this.#logger);
    // The bootstrap hooks of other modules can still register handlers.
    boot.afterHooks(() => this.#report());
  }

  #report(): void {
    this.#logger.log(this.line());
    const { options, handlers } = this.facts;
    const overridden = overridesLine(options.overrides);
    if (overridden) this.#logger.log(overridden);
    if (options.engine.worker === true) {
      const only = servedOnlyLine(options.engine, handlers.lanes());
      if (only) this.#logger.log(only);
      for (const line of laneNameWarnings(options.engine, handlers.currentLanes())) this.#logger.warn(line);
      for (const line of unusedOverrideWarnings(options.overrides, handlers)) this.#logger.warn(line);
    }
    if (options.engine.worker !== false && options.engine.heartbeat.baseIsGiven) {
      const adjusted = new DynamicHeartbeatCalculator(options.engine.heartbeat).adjustment();
      if (adjusted) this.#logger[adjusted.level](adjusted.line);
    }
    for (const line of weakKeyWarnings(options.encryption)) this.#logger.warn(line);
    if (options.adoptCron) this.#logger.log(adoptedLine(handlers.schedules(), options.engine.worker));
    for (const line of adoptedCronWarnings(handlers.schedules())) this.#logger.warn(line);
    // This check only gives advice, so the boot neither waits for the check nor fails with it.
    this.#warnOfOtherMembers().catch(() => undefined);
  }

  async #warnOfOtherMembers(): Promise<void> {
    const { route, store, background, nodeId } = this.facts;
    const own = route.groupMembers;
    if (!own) return;
    await background?.whenOpen(false);
    const facts = await store.reasons?.examination?.nodes();
    for (const { id, silent, profile } of facts?.cluster.nodes ?? []) {
      const other = profile?.groupMembers ?? own;
      if (silent || id === nodeId || other.join() === own.join()) continue;
      return this.#logger.warn(
        `The group ${showValue(route.group)} has the members ${own.join(', ')} in this process, but ${other.join(', ')} on node ${showValue(id)}. ` +
          'So pick() sends some keys to different instances, and their jobs lose their order and deduplication. ' +
          'Give the same members to every process that calls pick().',
      );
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
  if (names.length === 0) return '';
  const shown = names.slice(0, 10).map(escapeControls).join(', ');
  return ` (${shown}${names.length > 10 ? `, and ${names.length - 10} more` : ''})`;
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
  const shown = adopted.slice(0, MAX_ADOPTED_SHOWN).map(({ spec, adopted: adoption, override }) => {
    const { id, owner, expression, timeZone, enabled } = spec;
    const method = owner === undefined || owner === id ? '' : `${owner}, `;
    const zone = `${timeZone}${adoption?.zoneOfProcess && !override?.timeZone ? ' as the time zone of this process' : ''}`;
    return `${showValue(id, 200)} (${method}${showValue(expression)}, ${zone}${enabled ? '' : ', disabled'})`;
  });
  const more = adopted.length > MAX_ADOPTED_SHOWN ? `, and ${adopted.length - MAX_ADOPTED_SHOWN} more` : '';
  const run =
    worker === true
      ? 'Each occurrence runs once in the whole cluster.'
      : `This process runs no jobs (worker: ${worker === false ? 'false' : "'drain'"}). ` +
        'Worker nodes run each occurrence once in the whole cluster.';
  return `adoptCron took over ${counted(adopted.length, '@Cron method')}: ${shown.join(', ')}${more}. ${run}`;
}

/** Returns a warning for each adopted `@Cron` whose expression probably does not mean what its author intended. */
function adoptedCronWarnings(schedules: readonly AnnotatedSchedule[]): string[] {
  return schedules
    .filter(({ spec, override }) => override?.expression === undefined && spec.expression !== NO_EXPRESSION)
    .filter(
      ({ spec, adopted }) => adopted && adopted.text !== spec.expression && !adopted.text.startsWith('@'),
    )
    .map(
      ({ spec, adopted }) =>
        `adoptCron: The cron expression ${showValue(adopted?.text)} of ${spec.owner ?? spec.id} runs as ` +
        `${showValue(spec.expression)}, as it does with @nestjs/schedule. A step that is larger than the range of ` +
        'its field matches only the first value, and a month or weekday name in the wrong field is read as its ' +
        'number. Write the second expression, or the one that you intended. For an interval of any length, use ' +
        '@Recurring({ every: "90m" }).',
    );
}
