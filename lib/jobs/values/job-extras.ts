/**
 * Stores a few values of Ratchet with a job, under a reserved key of the job's metadata. Every store and every older
 * release already copies the metadata, also to the dead letter and to the job of a failure handler, so these values
 * cannot get lost. Code that gives metadata to the app must remove the key with `ownMetadata`.
 */
import { jsonText } from './json-writer.js';

export const EXTRAS_KEY = 'ratchet:extras';

/** A series of jobs, each of which has handed over to the next with `ctx.continue`. */
export interface Chain {
  /** The id of the first job. */
  readonly id: string;
  /** When the first job was enqueued, in milliseconds since 1970. */
  readonly startedAtMs: number;
}

export interface JobExtras {
  /** The value that the module option `context.capture` returned when the job was enqueued. */
  readonly context?: unknown;
  /** The job's tenant. It is never encrypted, because the stores index and compare it. */
  readonly tenant?: string;
  /** The whole metadata, if it is encrypted. Only a store sees this field. */
  readonly encrypted?: unknown;
  /** Set beside `encrypted` if a job with a key is known to have no tenant, so that nobody has to read its context. */
  readonly hasNoTenant?: true;
  /** Set if SQL's `enqueue` got the tenant as a number, so that the context which a node builds for the job has a number too. */
  readonly isNumericTenant?: boolean;
  /** 1 if an undo or a failure handler enqueued this tenant's job, 2 for the jobs of such a job, and so on. `removeTenant` reads this. */
  readonly cleanupDepth?: number;
  /** The `expiresIn` of the enqueue call. Without it, the job's definition applies. */
  readonly expiresInMs?: number;
  /** Set for the child of a `ctx.call`. The parent needs its result, so `history: 'drop'` does not delete the job. */
  readonly isCalled?: true;
  /** The id of the interrupted job that this job waits for. The store adds this field, so it is never encrypted. */
  readonly waitsFor?: string;
  /** The tags that the job passes on to its children. */
  readonly inheritedTags?: readonly string[];
  /** Set if the payload was given without the definition and without a version. It may then be newer than the job's version says. */
  readonly hasNoVersion?: true | undefined;
  /** Set for a job that `ctx.continue` has created. */
  readonly chain?: Chain | undefined;
  /** Set if `signalOrStart` has started the job or its chain, so that the key's inbox is checked as soon as the job ends. */
  readonly hasInbox?: true | undefined;
  /** The signal whose call of `signalOrStart` has enqueued the job or its chain. */
  readonly startedBy?: { readonly signal: string; readonly identity: string } | undefined;
  /** Set once the job has emitted a value, so that only such a job looks for its stream. The store adds this field, so it is never encrypted. */
  readonly hasStream?: true | undefined;
  /** The JSON text of the job's `Pins` (pins.ts). It is a string, so that a store neither reads nor reorders it. */
  readonly pins?: string | undefined;
  /** Says where a fork came from. Read this field with `forkOf`. */
  readonly fork?: ForkExtras;
  /**
   * True for a parent that runs in a chunk. The caller's context then belongs to the whole chunk, so a child gets
   * `context` instead. This flag is never stored.
   */
  readonly isInChunk?: boolean;
}

export interface ForkExtras {
  /** The fork's own id. The job of a failure handler inherits the extras, but is not a fork. */
  readonly id: string;
  readonly originalId: string;
  readonly step: string;
  /** The metadata keys that marked the original as a run of a schedule. */
  readonly run?: object | undefined;
}

/** The stored metadata of a job from `enqueueNamed` that has no metadata of its own. */
export const ONLY_NO_VERSION = `{"${EXTRAS_KEY}":{"hasNoVersion":true}}`;

/** `metadata` holds the app's metadata if that is not an object with keys, to which the reserved key could be added. */
type StoredExtras = JobExtras & { readonly metadata?: unknown };

/**
 * Adds extras to the app's metadata. Both arguments and the result are JSON text.
 *
 * @param extras - An object with at least one key.
 */
export function withExtras(metadata: string | undefined, extras: string): string {
  if (metadata === undefined) return `{"${EXTRAS_KEY}":${extras}}`;
  return metadata.startsWith('{"')
    ? `{"${EXTRAS_KEY}":${extras},${metadata.slice(1)}`
    : `{"${EXTRAS_KEY}":{"metadata":${metadata},${extras.slice(1)}}`;
}

/** Adds `inheritedTags` to a job's metadata, unless it has that field. The metadata and the result are JSON text. */
export function withInheritedTags(metadata: string | undefined, inheritedTags: readonly string[]): string {
  const stored: unknown = metadata && JSON.parse(metadata);
  const extras = extrasOf(stored);
  if (!extras) return withExtras(metadata, jsonText({ inheritedTags }));
  return jsonText({ ...(stored as object), [EXTRAS_KEY]: { inheritedTags, ...extras } });
}

/** Replaces the pins in a job's metadata. The metadata and the result are JSON text. */
export function withPins(metadata: string | undefined, pins: string): string {
  return withMoreExtras(metadata, { pins });
}

/** Sets fields of the extras in a job's metadata, and keeps the other fields. The metadata and the result are JSON text. */
export function withMoreExtras(metadata: string | undefined, more: JobExtras): string {
  const stored: unknown = metadata && JSON.parse(metadata);
  const extras = extrasOf(stored);
  if (!extras) return withExtras(metadata, jsonText(more));
  return jsonText({ ...(stored as object), [EXTRAS_KEY]: { ...extras, ...more } });
}

/** Reads the extras from a job's stored metadata. Returns undefined if the job has none. */
export function extrasOf(metadata: unknown): JobExtras | undefined {
  if (typeof metadata !== 'object' || metadata === null) return undefined;
  const extras = (metadata as Record<string, unknown>)[EXTRAS_KEY];
  return typeof extras === 'object' && extras !== null ? extras : undefined;
}

/** Returns undefined unless the job is a fork. */
export function forkOf(job: { readonly id: string; readonly metadata: unknown }): ForkExtras | undefined {
  const fork = extrasOf(job.metadata)?.fork;
  return fork?.id === job.id ? fork : undefined;
}

/** Works like `forkOf`, but returns what users see. */
export function forkedFromOf(job: Parameters<typeof forkOf>[0]): { id: string; step: string } | undefined {
  const fork = forkOf(job);
  return fork && { id: fork.originalId, step: fork.step };
}

export type SavedOrigin = Pick<JobExtras, 'tenant' | 'context'>;

/** Reads the tenant from a job's stored metadata. */
export function tenantOf(metadata: unknown): string | undefined {
  return extrasOf(metadata)?.tenant;
}

/** Like `tenantOf`, but for metadata as JSON text. */
export function tenantInText(metadata: string | undefined): string | undefined {
  return metadata?.includes('"tenant"') ? tenantOf(JSON.parse(metadata)) : undefined;
}

/** Adds the field `tenant` to an object that describes a job. The object of a job without a tenant gets no such key. */
export function withTenant<const T extends object>(
  about: T,
  tenant: string | null | undefined,
): T & { tenant?: string } {
  return typeof tenant === 'string' ? { ...about, tenant } : about;
}

/** Returns the metadata that the app enqueued the job with. */
export function ownMetadata(metadata: unknown): unknown {
  const extras: StoredExtras | undefined = extrasOf(metadata);
  if (!extras) return metadata;
  const others = Object.entries(metadata as object).filter(([key]) => key !== EXTRAS_KEY);
  return others.length > 0 ? Object.fromEntries(others) : extras.metadata;
}
