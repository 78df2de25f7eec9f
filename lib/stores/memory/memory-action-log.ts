/**
 * Implements `ActionLog` for the memory store. The log lists the actions that operators have taken, for example in the
 * dashboard.
 */
import type { OperatorActedEvent } from '../../events/ratchet-event-map.js';
import type { ActionLog, LoggedAction } from '../../store/operations/action-log.js';
import type { MemorySession } from './memory-session.js';

export class MemoryActionLog implements ActionLog {
  constructor(private readonly session: MemorySession) {}

  record(id: string, { via, kind, actor, sentence }: OperatorActedEvent, tenant?: string): Promise<void> {
    const { actions } = this.session.data;
    return this.session.run((at) => {
      actions.delete(id);
      actions.set(id, { action: { at, via, kind, actor, sentence }, tenant });
    });
  }

  removeTenant(tenant: string): Promise<number> {
    const { actions } = this.session.data;
    return this.session.run(
      () => [...actions].filter(([id, one]) => one.tenant === tenant && actions.delete(id)).length,
    );
  }

  latest(limit: number): Promise<readonly LoggedAction[]> {
    return this.session.run(() => {
      const latest = [...this.session.data.actions.values()].reverse().slice(0, limit);
      return latest.map(({ action }) => ({ ...action, at: new Date(action.at) }));
    });
  }
}
