/** Lists the providers of the spool. `engineProviders` includes this list. */
import type { Provider } from '@nestjs/common';
import { Restorer } from '../client/spool/restorer.js';
import { Spool } from '../client/spool/spool.js';
import { EntryCipher } from '../encryption/entry-cipher.js';
import { StoreCapabilityError } from '../errors/store-capability-error.js';
import { InstanceRoute } from '../jobs/instance-route.js';
import { loggerOf } from '../support/logging/line-logger.js';
import { InstanceDirectory } from './instances/instance-directory.js';
import { factoryProvider, RESOLVED_OPTIONS, type Token } from './ports.js';
import type { ResolvedOptions } from './resolve-options.js';
import { providerWithServices } from './services.js';
import { SpareLink } from './spare-link.js';

export function spoolProviders(): Provider[] {
  return [
    factoryProvider(
      SpareLink as Token<SpareLink | null>,
      [RESOLVED_OPTIONS, InstanceRoute, InstanceDirectory],
      ({ spool }: ResolvedOptions, { name }, directory) =>
        spool?.instance === undefined
          ? null
          : new SpareLink(directory.entry(name), directory.entry(spool.instance)),
    ),
    providerWithServices(
      Spool as Token<Spool | null>,
      ['options', 'store', 'keys', 'events', 'spare'],
      ({ options: { spool, encryption }, store, keys, events, spare }) => {
        const put = spare?.put ?? spool?.put;
        if (!spool || !put) return null;
        const settings = { ...spool, put };
        if (!store.jobs.restore)
          throw new StoreCapabilityError(store.name, 'the module option spool', 'receipts for the spool');
        const cipher = new EntryCipher(encryption, keys);
        return new Spool({ settings, store: store.jobs, cipher, events, logger: loggerOf('RatchetSpool') });
      },
    ),
    providerWithServices(
      Restorer,
      ['options', 'store', 'keys', 'messages', 'events', 'results', 'features'],
      ({ options, keys, ...rest }) =>
        new Restorer({ ...rest, cipher: new EntryCipher(options.encryption, keys) }),
    ),
  ];
}
