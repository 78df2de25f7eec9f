/** `LimitStore` on PostgreSQL: the table of contents of `limits/`. */
import { type ClaimRef } from '../../store/exchange.js';
import {
  type AdmissionAnswer,
  type AdmissionRequest,
  type DeclaredLimit,
  type LimitChange,
  type LimitInfo,
  type LimitKeyInfo,
  LimitStore,
} from '../../store/limit-store.js';
import { admit } from './limits/admit.js';
import {
  changeLimit,
  declareLimits,
  holdLimit,
  releasePermits,
  waitingNames,
} from './limits/change-limits.js';
import { limitKeys, limitNames, listLimits } from './limits/read-limits.js';
import { type PostgresSession } from './session.js';
import { readBacklog } from './statistics/backlog.js';

export class PostgresLimitStore extends LimitStore {
  constructor(private readonly session: PostgresSession) {
    super();
  }

  override admit(request: AdmissionRequest): Promise<AdmissionAnswer> {
    return admit(this.session, request);
  }

  override releasePermits(claims: readonly ClaimRef[]): Promise<boolean> {
    return releasePermits(this.session, claims);
  }

  override declare(limits: readonly DeclaredLimit[]): Promise<void> {
    return declareLimits(this.session, limits);
  }

  override waitingNames(names: readonly string[]): Promise<readonly string[]> {
    return waitingNames(this.session, names);
  }

  override async startableNames(lane: string): Promise<readonly string[]> {
    const { startable } = await readBacklog(this.session.byService, this.session);
    return [...new Set(startable.filter((jobs) => jobs.lane === lane).map(({ name }) => name))];
  }

  override hold(name: string, key: string, forMs: number): Promise<void> {
    return holdLimit(this.session, name, key, forMs);
  }

  override names(): Promise<readonly string[]> {
    return limitNames(this.session);
  }

  override list(name?: string): Promise<readonly LimitInfo[]> {
    return listLimits(this.session, name);
  }

  override keys(
    name: string,
    which: { readonly most: number; readonly key?: string },
  ): Promise<readonly LimitKeyInfo[]> {
    return limitKeys(this.session, name, which);
  }

  override change(name: string, change: LimitChange): Promise<boolean> {
    return changeLimit(this.session, name, change);
  }
}
