/**
 * Holds the unwrapped data keys of this process, and decides whether new values are encrypted. `Cipher` asks it for keys.
 *
 * The first data key is created only when every node can decrypt. Until
 * then, values are stored plain. Once a data key exists, a process that cannot unwrap it must not fall back to plain
 * values. A key that has been unwrapped is kept, so a later outage of the KMS does not affect it.
 */
import type { OnApplicationBootstrap } from '@nestjs/common';
import { ratchetError } from '../errors/catalogue.js';
import { errorMessage } from '../errors/describe-error.js';
import type { EncryptionStatus } from '../events/encryption-status.js';
import { ENCRYPTION_FEATURE } from '../jobs/rules/features.js';
import type { DataKeyStore, StoredDataKey } from '../store/data-keys/data-key-store.js';
import type { NodeRegistry } from '../store/nodes/node-registry.js';
import type { EngineLogger } from '../support/logging/engine-logger.js';
import { Alarm, type Clock, inOwnContext, within } from '../support/timing/clock.js';
import { withRunbook } from '../store/findings/finding.js';
import { DataKey } from './data-key.js';
import type { EncryptionSettings } from './encryption-options.js';
import { KeyAttempts } from './key-attempts.js';
import { unwrapKey, wrapKey, type Wrapping } from './key-wrapping.js';

/** The app's start, and a read that needs another key, wait at most this long for the KMS. */
const MAX_WAIT_MS = 5_000;
/** The wait if the KMS has already failed or been too slow. A claim that waits holds jobs which other nodes could run. */
const SHORT_WAIT_MS = 250;
/** A shutdown waits at most this long for the last check of the data keys. */
const CLOSE_WAIT_MS = 500;
/** A process that writes reads the data keys again after this time, and so notices a rotation. */
const REFRESH_MS = 2_000;
/** An idle process without a worker polls more rarely, so that its pool can close and a finished script can exit. */
const CLIENT_REFRESH_MS = 15_000;
const MAX_RESTORE_ROUNDS = 5;
/** The key under which a failure to create the first data key is tracked. */
const FIRST_KEY = 'first';

export interface KeyRingParts {
  /** Undefined if the process lacks the option `encryption`. */
  readonly settings: EncryptionSettings | undefined;
  readonly store: DataKeyStore;
  readonly nodes: Pick<NodeRegistry, 'activateFeatures'>;
  readonly isWorker: boolean;
  readonly clock: Clock;
  readonly logger: EngineLogger;
}

export class KeyRing implements OnApplicationBootstrap {
  readonly #keys = new Map<string, DataKey>();
  readonly #attempts: KeyAttempts;
  readonly #alarm: Alarm;
  #alarmAtMs = Infinity;
  #refreshing: Promise<void> | undefined;
  #writer: { readonly key: DataKey; readonly stored: StoredDataKey } | undefined;
  /** The first data key, while it waits to be stored. */
  #first: Wrapping | undefined;
  #waitingFor: readonly string[] | undefined;
  /** When `#waitingFor` was last checked. */
  #waitingAtMs = 0;
  /** The longest wait for a further check that has failed since then. Later writes do not repeat such a wait. */
  #failedWaitMs = 0;
  #blockedBy: Error | undefined;
  #localKeyFault: string | undefined;
  #storeProblem: string | undefined;
  #isStoreEmpty = false;
  #hasWaitedInVain = false;
  #isClosed = false;

  constructor(private readonly parts: KeyRingParts) {
    this.#alarm = new Alarm(parts.clock, { background: true });
    this.#attempts = new KeyAttempts(parts.clock, {
      failed: (error, isNew) => this.#noteFault(error, isNew),
      recovered: () => parts.logger.log('A missing data key is available again.'),
    });
  }

  get isConfigured(): boolean {
    return this.parts.settings !== undefined;
  }

  /** The key for new values with its wrapping, if this process has such a key. */
  get writer(): { readonly key: DataKey; readonly stored: StoredDataKey } | undefined {
    return this.#writer;
  }

  /** Why the newest data key cannot be unwrapped, if the cause is the configuration and not a failing KMS. */
  get localKeyFault(): string | undefined {
    return this.#localKeyFault;
  }

  /** True if the store had no data key when it was last read. Nothing is encrypted then. */
  get isStoreEmpty(): boolean {
    return this.#isStoreEmpty;
  }

  /**
   * Returns the key for new values, or `'plain'` if they are not encrypted. Returns undefined if the caller must await
   * `resolveWriteKey`.
   */
  writeKey(): DataKey | 'plain' | undefined {
    if (this.parts.settings?.write === false) return 'plain';
    if (this.isConfigured) this.#planRefresh(REFRESH_MS);
    if (this.#writer || !this.#waitingFor) return this.#writer?.key;
    return this.#mayHaveStarted ? undefined : 'plain';
  }

  /** Works like `writeKey`, but reads the data keys first. Returns an error if there is no usable key. */
  async resolveWriteKey(isInTransaction = false): Promise<DataKey | 'plain' | Error> {
    if (this.#waitingFor) await this.#checkForStart(isInTransaction);
    if (this.#waitingFor) return 'plain';
    if (!this.#writer) await this.refresh();
    return this.writeKey() ?? this.#blockedBy ?? (this.#mustEncrypt ? notUnwrappedYet() : 'plain');
  }

  /** Works like `resolveWriteKey`, but waits only briefly, never rejects, and returns only the error. */
  async writeKeyFault(): Promise<Error | undefined> {
    await this.#awaitWriteKey();
    return this.writeKey() ? undefined : (this.#blockedBy ?? notUnwrappedYet());
  }

  /** Returns the key if it has been unwrapped. */
  get(id: string): DataKey | undefined {
    return this.#keys.get(id);
  }

  /** Tries to unwrap these keys. Never rejects: `faultOf` says why a key is still missing afterwards. */
  async load(ids: Iterable<string>): Promise<void> {
    const loads = [...ids].map((id) => {
      const waitMs = this.#attempts.faultOf(id) ? SHORT_WAIT_MS : MAX_WAIT_MS;
      return within(
        this.parts.clock,
        waitMs,
        this.#attempts.request(id, () => this.#findAndUnwrap(id)),
      );
    });
    await Promise.all(loads);
  }

  faultOf(id: string): Error {
    return this.#attempts.faultOf(id) ?? notUnwrappedYet();
  }

  status(): EncryptionStatus {
    const { problems } = this.#attempts;
    // A failing store matters here only while it keeps the process from getting its first key.
    if (this.#storeProblem && this.#writes() === 'starting') problems.push(this.#storeProblem);
    return { writes: this.#writes(), waitingFor: this.#waitingFor ?? [], problems };
  }

  /** Finds the key for new values at boot. A failure does not stop the boot, and is retried in the background. */
  async onApplicationBootstrap(): Promise<void> {
    const { settings } = this.parts;
    if (settings?.write && !settings.isPassive) await this.#awaitWriteKey();
  }

  /** A script can close before the refresh that follows its last write, so the check for a lost key is made here too. */
  async close(): Promise<void> {
    const isUnchecked = this.#writer !== undefined && !this.#isClosed && this.#alarmAtMs < Infinity;
    this.#isClosed = true;
    this.#alarm.clear();
    if (!isUnchecked) return;
    const check = inOwnContext(async () => this.#restoreOwnKey(await this.#list()));
    await within(this.parts.clock, CLOSE_WAIT_MS, check);
  }

  /** Reads the data keys, and switches to the newest one. Rejects only if the store fails. */
  refresh(): Promise<void> {
    // The caller's async context may hold a transaction or a tenant, which the store and the KMS must not see.
    return (this.#refreshing ??= inOwnContext(() =>
      this.#refresh().finally(() => {
        this.#refreshing = undefined;
        this.#planRetry();
      }),
    ));
  }

  /** Adds a key that this process has generated or unwrapped, so that the KMS is not asked for it again. */
  remember(key: DataKey): void {
    this.#keys.set(key.id, key);
    this.#attempts.forget(key.id);
  }

  /** The command line stores plain values for as long as the app has not started encryption. */
  get #mustEncrypt(): boolean {
    return this.isConfigured && !(this.parts.settings?.isPassive && this.#isStoreEmpty);
  }

  /** An idle process without a worker polls rarely, so encryption may have started since its last poll. */
  get #mayHaveStarted(): boolean {
    if (!this.#waitingFor || this.parts.isWorker) return false;
    return this.parts.clock.monotonicMs() - this.#waitingAtMs > REFRESH_MS;
  }

  /** A deploy must not fail a request, and the request's transaction may hold the only connection of the pool. */
  async #checkForStart(isInTransaction: boolean): Promise<void> {
    const waitMs = isInTransaction ? SHORT_WAIT_MS : MAX_WAIT_MS;
    const check = this.#refreshQuietly();
    if (waitMs <= this.#failedWaitMs) return;
    await within(this.parts.clock, waitMs, check);
    if (!this.#mayHaveStarted || waitMs <= this.#failedWaitMs) return;
    this.#failedWaitMs = waitMs;
    this.parts.logger.warn('ENCRYPTION_UNCHECKED');
  }

  #writes(): EncryptionStatus['writes'] {
    if (this.parts.settings?.write !== true) return 'plain';
    if (this.#writer) return 'encrypted';
    if (this.#waitingFor) return 'waiting';
    if (this.parts.settings.isPassive && !this.#blockedBy) return 'plain';
    return this.#blockedBy ? 'blocked' : 'starting';
  }

  async #awaitWriteKey(): Promise<void> {
    const waitMs = this.#hasWaitedInVain ? SHORT_WAIT_MS : MAX_WAIT_MS;
    await within(this.parts.clock, waitMs, this.#refreshQuietly());
    this.#hasWaitedInVain = !this.#writer && !this.#waitingFor;
  }

  async #refresh(): Promise<void> {
    const { settings } = this.parts;
    let stored = await this.#list();
    if (!settings) {
      this.#blockedBy = stored.length > 0 ? notConfigured() : undefined;
      return;
    }
    if (settings.write) {
      if (await this.#restoreOwnKey(stored)) stored = await this.#list();
      else if (stored.length === 0 && (await this.#addFirstKey(settings))) stored = await this.#list();
      const newest = stored.at(-1);
      if (newest) await this.#writeWith(newest);
    }
    this.#retryFaults();
  }

  /**
   * A failover can lose the row of a new key. Without that row, the values of this process could never be read. Returns
   * true if the row was missing.
   */
  async #restoreOwnKey(stored: readonly StoredDataKey[]): Promise<boolean> {
    const own = this.#writer?.stored;
    if (!own || stored.some(({ id }) => id === own.id)) return false;
    // Another process may take the same generation at the same time. The next round then tries the one after it.
    let listed = stored;
    for (let round = 0; round < MAX_RESTORE_ROUNDS && !listed.some(({ id }) => id === own.id); round += 1) {
      await this.parts.store.add({ ...own, generation: (listed.at(-1)?.generation ?? 0) + 1 });
      listed = await this.#list();
    }
    return true;
  }

  async #list(): Promise<readonly StoredDataKey[]> {
    const stored = await this.parts.store.list();
    this.#isStoreEmpty = stored.length === 0;
    return stored;
  }

  /** Returns true if the store now has a key. Another process may have been faster, and its key then wins. */
  async #addFirstKey(settings: EncryptionSettings): Promise<boolean> {
    const { store, nodes, logger } = this.parts;
    if (settings.isPassive) return false;
    // The key is wrapped before the activation, so that a deploy with a broken KMS can still be rolled back.
    if (!this.#first) {
      await this.#attempts.request(FIRST_KEY, async () => {
        const key = DataKey.generate();
        this.#first = await wrapKey(settings, key);
        this.remember(key);
      });
    }
    if (!this.#first) {
      this.#blockedBy = this.faultOf(FIRST_KEY);
      return false;
    }
    const states = await nodes.activateFeatures([ENCRYPTION_FEATURE]);
    const feature = states.find(({ name }) => name === ENCRYPTION_FEATURE);
    if (feature && !feature.isActive) {
      if (!this.#waitingFor) logger.warn('ENCRYPTION_WAITING');
      this.#waitingFor = feature.lackedBy;
      this.#failedWaitMs = 0;
      this.#waitingAtMs = this.parts.clock.monotonicMs();
      return false;
    }
    await store.add({ ...this.#first, generation: 1 });
    return true;
  }

  /** If the key cannot be unwrapped, the process continues with its previous key, which the other nodes can still read. */
  async #writeWith(stored: StoredDataKey): Promise<void> {
    const { id } = stored;
    this.#waitingFor = undefined;
    if (!this.#keys.has(id)) await this.#attempts.request(id, () => this.#unwrap(stored));
    const key = this.#keys.get(id);
    if (key && this.#writer?.key.id !== id)
      this.parts.logger.log(`New values are encrypted with the data key ${id}.`);
    if (key) this.#writer = { key, stored };
    this.#blockedBy = this.#writer ? undefined : this.faultOf(id);
    const usesKms = stored.wrappedBy === undefined && this.parts.settings?.unwrap !== undefined;
    this.#localKeyFault = key || usesKms ? undefined : this.faultOf(id).message;
    this.#attempts.forget(FIRST_KEY);
  }

  async #findAndUnwrap(id: string): Promise<void> {
    const stored = (await this.#list()).find((key) => key.id === id);
    if (!this.isConfigured) throw notConfigured();
    if (stored) return await this.#unwrap(stored);
    throw ratchetError(
      'ENCRYPTION_KEY_UNAVAILABLE',
      `The data key ${id} is not in the database. Restore the data keys from a backup.`,
    );
  }

  async #unwrap(stored: StoredDataKey): Promise<void> {
    if (this.parts.settings && !this.#keys.has(stored.id))
      this.#keys.set(stored.id, await unwrapKey(this.parts.settings, stored));
  }

  #noteFault(error: Error, isNew: boolean): void {
    const effect = this.parts.settings?.isPassive
      ? 'Values that need it cannot be shown or stored.'
      : 'Jobs that need it are delayed, which does not use a retry.';
    if (isNew && this.isConfigured && !this.#isClosed)
      this.parts.logger.error(
        withRunbook('key_unavailable', `A data key is not available. ${effect} ${errorMessage(error)}`),
      );
    this.#planRetry();
  }

  #retryFaults(): void {
    for (const id of this.#attempts.takeDue())
      if (id !== FIRST_KEY) void this.#attempts.run(id, () => this.#findAndUnwrap(id));
  }

  #planRetry(): void {
    const isUnsettled =
      !['encrypted', 'plain'].includes(this.#writes()) || this.#attempts.problems.length > 0;
    if (this.isConfigured && isUnsettled)
      this.#planRefresh(this.parts.isWorker ? REFRESH_MS : CLIENT_REFRESH_MS);
  }

  #planRefresh(inMs: number): void {
    const atMs = this.parts.clock.monotonicMs() + inMs;
    if (this.#isClosed || atMs >= this.#alarmAtMs) return;
    this.#alarmAtMs = atMs;
    inOwnContext(() =>
      this.#alarm.set(inMs, () => {
        this.#alarmAtMs = Infinity;
        void this.#refreshQuietly();
      }),
    );
  }

  /** The worker and the app's own calls already report a failing store. */
  #refreshQuietly(): Promise<void> {
    return this.refresh().then(
      () => void (this.#storeProblem = undefined),
      (error: unknown) => {
        this.#storeProblem = `The data keys cannot be read or stored: ${errorMessage(error)}`;
        this.#planRefresh(CLIENT_REFRESH_MS);
      },
    );
  }
}

function notUnwrappedYet(): Error {
  return ratchetError(
    'ENCRYPTION_KEY_UNAVAILABLE',
    'A data key has not been unwrapped yet, because the KMS or the database is slow.',
  );
}

function notConfigured(): Error {
  return ratchetError(
    'ENCRYPTION_KEY_UNAVAILABLE',
    "The jobs in this database are encrypted, but this process lacks the option encryption. Set the option as in the app's " +
      'other processes. The command line reads it from the file that you pass with --config.',
  );
}
