/**
 * Lists the providers that put encryption between the engine and the store. `engineProviders` includes this list. The
 * `RatchetStore` lies below the encryption, so a wrapper of the app sees the values as they are stored.
 */
import type { Provider } from '@nestjs/common';
import { Cipher, type EncryptedStoreParts } from '../encryption/cipher.js';
import { encryptedStore } from '../encryption/encrypted-store.js';
import { KeyRing } from '../encryption/key-ring.js';
import { EncryptionOptionCheck } from '../encryption/option-check.js';
import { RatchetEncryption } from '../encryption/ratchet-encryption.js';
import { HandlerRegistry } from '../jobs/handler-registry.js';
import { InstanceRoute } from '../jobs/rules/instance-route.js';
import type { StoreConnection } from '../store/store.js';
import { EngineEvents } from '../events/engine-events.js';
import { realTime } from '../support/timing/clock.js';
import { InstanceDirectory } from './instances/instance-directory.js';
import { PlainInstanceCheck } from './instances/plain-instance.js';
import { ENCRYPTED_STORE, factoryProvider, OPEN_STORE, RESOLVED_OPTIONS } from './ports.js';
import type { ResolvedOptions } from './resolve-options.js';

export function encryptionProviders(): Provider[] {
  return [
    factoryProvider(KeyRing, [OPEN_STORE, RESOLVED_OPTIONS, EngineEvents], keyRing),
    factoryProvider(EncryptionOptionCheck, [KeyRing, RESOLVED_OPTIONS], optionCheckOf),
    factoryProvider(
      PlainInstanceCheck,
      [InstanceRoute, InstanceDirectory],
      ({ name }, directory) => new PlainInstanceCheck(name, directory),
    ),
    factoryProvider(
      ENCRYPTED_STORE,
      [OPEN_STORE, KeyRing, EncryptionOptionCheck, HandlerRegistry, RESOLVED_OPTIONS],
      (store: StoreConnection, ...rest: Parameters<typeof partsOf>) => {
        const parts = partsOf(...rest);
        return parts ? encryptedStore(store, parts) : store;
      },
    ),
    factoryProvider(
      RatchetEncryption,
      [OPEN_STORE, KeyRing, RESOLVED_OPTIONS],
      ({ dataKeys }: StoreConnection, keys, { encryption }: ResolvedOptions) =>
        new RatchetEncryption({ settings: encryption, store: dataKeys, keys }),
    ),
  ];
}

function keyRing(
  { dataKeys, nodes }: StoreConnection,
  options: ResolvedOptions,
  { logger }: EngineEvents,
): KeyRing {
  return new KeyRing({
    settings: options.encryption,
    store: dataKeys,
    nodes,
    isWorker: options.engine.worker !== false,
    // The keys come from a real database and a real KMS, so they use real time instead of the replaceable clock.
    clock: realTime,
    logger: logger.named('RatchetEncryption'),
  });
}

function optionCheckOf(keys: KeyRing, options: ResolvedOptions): EncryptionOptionCheck | null {
  const isNeeded = !options.encryption && !options.mayLackKeys && options.engine.worker === false;
  return isNeeded ? new EncryptionOptionCheck(keys, options.migrations === 'off') : null;
}

/** Returns undefined for a worker without the option. It needs no wrappers, because no data key can exist beside it. */
function partsOf(
  keys: KeyRing,
  optionCheck: EncryptionOptionCheck | null,
  handlers: HandlerRegistry,
  options: ResolvedOptions,
): EncryptedStoreParts | undefined {
  const guardsWrites = keys.isConfigured || options.mayLackKeys === true;
  if (!guardsWrites && !optionCheck) return undefined;
  return { cipher: new Cipher(keys), handlers, guardsWrites, optionCheck };
}
