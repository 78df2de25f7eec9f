/** Lists the providers of the spool. `engineProviders` includes this list. */
import type { Provider } from '@nestjs/common';
import { Restorer } from '../client/enqueue/spool/restorer.js';
import { SpoolReasons } from '../client/enqueue/spool/spool-reasons.js';
import { Spool } from '../client/enqueue/spool/spool.js';
import { EntryCipher } from '../encryption/entry-cipher.js';
import { ratchetError } from '../errors/catalogue.js';
import { describeError } from '../errors/describe-error.js';
import { InstanceRoute } from '../jobs/rules/instance-route.js';
import { awaitWork } from './await-work.js';
import { InstanceDirectory, type InstanceEntry } from './instances/instance-directory.js';
import { factoryProvider, RESOLVED_OPTIONS, type Token } from './ports.js';
import type { ResolvedOptions } from './resolve-options.js';
import { providerWithServices } from './services.js';
import { SpareLink } from './spare-link.js';

export function spoolProviders(): Provider[] {
  return [
    factoryProvider(
      SpareLink as Token<SpareLink | null>,
      [RESOLVED_OPTIONS, InstanceRoute, InstanceDirectory],
      ({ spool, schema }: ResolvedOptions, { name }, directory) =>
        spool?.instance === undefined
          ? null
          : new SpareLink(directory.entry(name), spareOf(directory, spool.instance), schema),
    ),
    providerWithServices(
      Spool as Token<Spool | null>,
      ['options', 'store', 'keys', 'events', 'spare', 'route'],
      ({ options: { spool, encryption }, store, keys, events, spare, route }) => {
        if (!spool) return null;
        const put = (entry: string, ids: readonly string[], name: string): unknown =>
          spare
            ? spare.entries.put(entry, ids, name)
            : awaitWork('The function spool.put', spool.put?.(entry, ids[0] ?? ''), {
                // An Observable that is still open at the timeout is unsubscribed.
                get signal() {
                  return AbortSignal.timeout(spool.timeoutMs + 1);
                },
              });
        const settings = { ...spool, put };
        const cipher = new EntryCipher(encryption, keys);
        return new Spool({
          instance: route.name,
          settings,
          store: store.jobs,
          cipher,
          events,
          logger: events.logger.named('RatchetSpool'),
        });
      },
    ),
    providerWithServices(
      SpoolReasons as Token<SpoolReasons | null>,
      ['options', 'store', 'spool', 'spare'],
      ({ options: { spool: settings }, store, spool, spare }) =>
        settings && spool
          ? new SpoolReasons({ settings, spool, store: store.jobs, spare: spare?.entries })
          : null,
    ),
    providerWithServices(
      Restorer,
      ['options', 'store', 'keys', 'messages', 'events', 'route', 'handlers'],
      ({ options, keys, route, ...rest }) =>
        new Restorer({
          ...rest,
          instance: route.name,
          cipher: new EntryCipher(options.encryption, keys),
          logger: rest.events.logger.named('RatchetSpool'),
        }),
    ),
  ];
}

function spareOf(directory: InstanceDirectory, name: string): InstanceEntry {
  try {
    return directory.entry(name);
  } catch (error) {
    const problem = `must name an instance of this app. ${describeError(error).message.replace(/^[A-Z_]+: /, '')}`;
    throw ratchetError('INVALID_OPTION', [{ option: 'spool.instance', problem }]);
  }
}
