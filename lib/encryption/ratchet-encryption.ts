/**
 * Implements `RatchetEncryption`, which apps inject and the command `rotate-key` calls. A rotation can be interrupted at
 * any point and then repeated, because every data key stays wrapped by either the old or the new key.
 */
import { ratchetError } from '../errors/catalogue.js';
import { describeError } from '../errors/describe-error.js';
import type { EncryptionStatus } from '../events/encryption-status.js';
import type { DataKeyStore, StoredDataKey } from '../store/data-keys/data-key-store.js';
import { OptionSection } from '../support/input/option-section.js';
import { DataKey } from './data-key.js';
import { type EncryptionSettings, hasWeakCurrentKey } from './encryption-options.js';
import type { KeyRing } from './key-ring.js';
import { unwrapKey, wrapKey } from './key-wrapping.js';

export interface RotateKeyOptions {
  /**
   * Continues even if some data keys cannot be unwrapped, and leaves those keys unchanged. Use this only after a key has
   * been lost, so that new jobs work again.
   *
   * Processes that have the new key then become ready within 15 seconds, without a restart.
   *
   * @defaultValue `false`
   */
  skipUnreadable?: boolean | undefined;
}

/** The result of {@link RatchetEncryption.rotateKey}. */
export interface KeyRotation {
  /** The id of the new data key. */
  readonly dataKey: string;
  /** The name of your key that now wraps the data keys, or undefined if your function `wrap` was used. */
  readonly wrappedBy: string | undefined;
  /** The number of older data keys that were wrapped again. */
  readonly rewrapped: number;
  /** The ids of the data keys that were left unchanged because of `skipUnreadable`. */
  readonly skipped: readonly string[];
}

/** @internal */
export interface RatchetEncryptionParts {
  readonly settings: EncryptionSettings | undefined;
  readonly store: DataKeyStore;
  readonly keys: KeyRing;
}

/** Rotates the keys of the module option `encryption`, and reports the state of encryption in this process. */
export class RatchetEncryption {
  readonly #parts: RatchetEncryptionParts;

  /** @internal */
  constructor(parts: RatchetEncryptionParts) {
    this.#parts = parts;
  }

  /**
   * Returns the state of this process, or undefined if it lacks the module option `encryption`.
   *
   * While a key is missing, jobs with `encrypted: false` work as usual. For all other jobs, these rules apply:
   *
   * - A job that this process claims is delayed by 5 to 60 s each time. Other nodes can run the job.
   * - Changes of schedules that have a payload or a context reject, and a change to a `@Recurring` schedule waits for the key.
   * - A buffered job stays in the buffer.
   * - A job that this process started before encryption began can finish. Its result, errors, steps and logs are stored plain.
   * - `result()` and `watch()` keep waiting for a result that the process cannot decrypt. Reading the items of a batch
   *   rejects.
   */
  status(): EncryptionStatus | undefined {
    return this.#parts.settings && this.#parts.keys.status();
  }

  /**
   * Wraps all data keys with your current key or KMS, and starts a new data key. Afterwards, you can remove your older
   * keys from the option `encryption`. No job is rewritten. Give the current key to every process before you rotate.
   *
   * A running process switches to the new data key about 2 s after its next write.
   *
   * @throws An error with the code `KEY_ROTATION_FAILED` if encryption has not started, or a data key cannot be wrapped
   * or unwrapped. Keep the old key then, fix the cause, and call this method again.
   */
  async rotateKey(options: RotateKeyOptions = {}): Promise<KeyRotation> {
    const mayLoseKeys = OptionSection.of('rotateKey', options, (given) =>
      given.flag('skipUnreadable', false),
    );
    const { settings, store, keys } = this.#parts;
    if (!settings)
      throw ratchetError(
        'KEY_ROTATION_FAILED',
        'The key cannot be rotated, because this process lacks the option encryption. ' +
          'The command line reads the option from the file that you pass with --config.',
      );
    // With `write: false`, the boot accepts such a key.
    if (hasWeakCurrentKey(settings))
      throw ratchetError(
        'KEY_ROTATION_FAILED',
        `The key cannot be rotated, because the current key "${settings.current}" is not random. Add a random key, and make it current.`,
      );
    let stored = await store.list();
    if (stored.length === 0)
      throw ratchetError(
        'KEY_ROTATION_FAILED',
        'There is no key to rotate, because encryption has not started. ' +
          'It starts when the app runs with the option encryption on every node, and without write: false.',
      );
    const older = new Map<string, DataKey | undefined>();
    let fresh: DataKey | undefined;
    // The loop repeats if a concurrent rotation has taken the new key's generation.
    for (;;) {
      const unseen = stored.filter(({ id }) => !older.has(id));
      for (const each of unseen) older.set(each.id, await this.#unwrap(settings, each, mayLoseKeys));
      const readable = unseen.flatMap(({ id }) => older.get(id) ?? []);
      for (const key of readable) await store.rewrap(await orFail(wrapKey(settings, key)));
      const key = (fresh ??= DataKey.generate(readable.at(-1)));
      const generation = (stored.at(-1)?.generation ?? 0) + 1;
      keys.remember(key);
      await store.add({ ...(await orFail(wrapKey(settings, key))), generation });
      stored = await store.list();
      if (stored.some(({ id }) => id === key.id)) break;
    }
    const skipped = [...older].flatMap(([id, key]) => (key ? [] : id));
    if (stored.some(({ id, wrappedBy }) => wrappedBy !== settings.current && !skipped.includes(id)))
      throw ratchetError(
        'KEY_ROTATION_FAILED',
        'Another rotation has wrapped some data keys with a different key at the same time. ' +
          'Keep all keys, give every process the same current key, and rotate again.',
      );
    // A refresh that is already running may have read the keys too early, so a second one follows. If either fails, the
    // process switches to the new key after its next write.
    await keys
      .refresh()
      .then(() => keys.refresh())
      .catch(() => undefined);
    return {
      dataKey: fresh.id,
      wrappedBy: settings.current,
      rewrapped: older.size - skipped.length,
      skipped,
    };
  }

  async #unwrap(
    settings: EncryptionSettings,
    stored: StoredDataKey,
    mayLoseKeys: boolean,
  ): Promise<DataKey | undefined> {
    const known = this.#parts.keys.get(stored.id);
    if (known) return known;
    const unwrapping = unwrapKey(settings, stored);
    const key = await (mayLoseKeys ? unwrapping.catch(() => undefined) : orFail(unwrapping));
    if (key) this.#parts.keys.remember(key);
    return key;
  }
}

function orFail<T>(work: Promise<T>): Promise<T> {
  return work.catch((cause: unknown) => {
    const message = `The key was not rotated, so keep the old key. ${describeError(cause).message}`;
    throw ratchetError('KEY_ROTATION_FAILED', message, { cause });
  });
}
