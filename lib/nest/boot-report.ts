/** What the log says at boot: what this process is, and what looks like a slip in its configuration. */
import type { OnApplicationBootstrap } from '@nestjs/common';
import { DynamicHeartbeatCalculator } from '../worker/heartbeat/dynamic-heartbeat-calculator.js';
import { counted, escapeControls, showValue } from '../errors/wording.js';
import type { AnnotatedSchedule } from '../jobs/recurrence.js';
import { loggerOf } from '../support/logging/line-logger.js';
import { doubtedLanes, servedOnlyLine } from '../settings/lanes.js';
import { PACKAGE_VERSION } from './boot-checks.js';
import type { Services } from './services.js';

interface BootFacts extends Services<['options', 'handlers', 'nodeId', 'transactions']> {
  /** Name of its class. */
  readonly coordinator: string;
  /** Connections of the engine's own, and what the server allows in all; undefined where another store is used. */
  readonly connections:
    { readonly engine: number; readonly underLoad: number; readonly max: number } | undefined;
}

/** One line at boot that says what this process is: what an operator compares when two nodes behave differently. */
export class BootReport implements OnApplicationBootstrap {
  readonly #logger = loggerOf('RatchetModule');

  constructor(private readonly facts: BootFacts) {}

  onApplicationBootstrap(): void {
    this.#logger.log(this.line());
    const { options, handlers } = this.facts;
    if (options.engine.worker === true) {
      const only = servedOnlyLine(options.engine, handlers.lanes());
      if (only) this.#logger.log(only);
      for (const line of doubtedLanes(options.engine, handlers.lanes())) this.#logger.warn(line);
    }
    if (options.engine.worker !== false && options.engine.heartbeat.baseIsGiven) {
      const adjusted = new DynamicHeartbeatCalculator(options.engine.heartbeat).adjustment();
      if (adjusted) this.#logger[adjusted.level](adjusted.line);
    }
    if (options.adoptCron) this.#logger.log(adoptedLine(handlers.schedules(), options.engine.worker));
    for (const line of adoptedSlips(handlers.schedules())) this.#logger.warn(line);
  }

  line(): string {
    const { options, handlers, nodeId, coordinator, connections, transactions } = this.facts;
    const names = handlers.all().map(({ definition }) => definition.name);
    const { worker } = options.engine;
    const who = worker === false ? 'enqueues only (worker: false)' : `node ${nodeId}`;
    const runs =
      worker === true
        ? `, ${counted(names.length, 'handler')}${listed(names)}`
        : worker === 'drain'
          ? ", takes back the work of nodes that stopped and runs nothing (worker: 'drain')"
          : '';
    const opens = connections
      ? `, ${counted(connections.engine, 'connection')} of its own (max_connections ${connections.max})${connections.underLoad > 0 ? `, up to ${connections.underLoad} more under load` : ''}`
      : '';
    const { limit } = transactions;
    const within = limit
      ? `, at most ${counted(limit.atOnce, 'transactional handler')} at once (the ${limit.option === 'dataSource' ? 'DataSource' : 'pool of handlerTransactions'} has ${limit.poolSize} connections)`
      : '';
    return `nestjs-ratchet ${PACKAGE_VERSION}: ${who}${runs}, schema ${options.schema}, ${coordinator}${opens}${within}`;
  }
}

function listed(names: readonly string[]): string {
  if (names.length === 0) return '';
  const shown = names.slice(0, 10).map(escapeControls).join(', ');
  return ` (${shown}${names.length > 10 ? `, and ${names.length - 10} more` : ''})`;
}

const MOST_ADOPTED_SHOWN = 20;

/**
 * The line at boot that says which `@Cron` methods `adoptCron` found, and in which zone each is read.
 *
 * @param worker - the module option: only with `true` this process runs them.
 */
function adoptedLine(schedules: readonly AnnotatedSchedule[], worker: boolean | 'drain'): string {
  const adopted = schedules.filter((schedule) => schedule.adopted);
  if (adopted.length === 0) return 'adoptCron: no method of this app has a @Cron';
  const shown = adopted.slice(0, MOST_ADOPTED_SHOWN).map(({ spec, adopted: how }) => {
    const { id, owner, expression, timeZone, enabled } = spec;
    const method = owner === undefined || owner === id ? '' : `${owner}, `;
    const zone = `${timeZone}${how?.zoneOfProcess ? ", this process's own zone" : ''}`;
    return `${showValue(id, 200)} (${method}${showValue(expression)}, ${zone}${enabled ? '' : ', disabled'})`;
  });
  const more = adopted.length > MOST_ADOPTED_SHOWN ? `, and ${adopted.length - MOST_ADOPTED_SHOWN} more` : '';
  const run =
    worker === true
      ? `${counted(adopted.length, '@Cron method runs', '@Cron methods run')} once for all nodes`
      : `this process runs none (worker: ${worker === false ? 'false' : "'drain'"}); workers run ${counted(adopted.length, '@Cron method')} once for all nodes`;
  return `adoptCron: ${run}: ${shown.join(', ')}${more}`;
}

/** A warning for each `@Cron` whose text hardly means what its author thought. */
function adoptedSlips(schedules: readonly AnnotatedSchedule[]): string[] {
  return schedules
    .filter(
      ({ spec, adopted }) => adopted && adopted.text !== spec.expression && !adopted.text.startsWith('@'),
    )
    .map(
      ({ spec, adopted }) =>
        `adoptCron: ${spec.owner ?? spec.id}: ${showValue(adopted?.text)} runs as ${showValue(spec.expression)}, as it does under ` +
        '@nestjs/schedule: a step wider than its field is the first value alone, and a name in another field is its number; ' +
        'write that, or what was meant (an interval of any length is @Recurring({ every: "90m" }))',
    );
}
