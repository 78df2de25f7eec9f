/**
 * Stores the log of operator actions, such as canceling a job, in the table `operator_action`. postgres-store.ts
 * creates this class. Each insert also deletes some rows that are older than 90 days, so the table needs no cleanup
 * task.
 */
import type { OperatorActedEvent } from '../../../events/ratchet-event-map.js';
import type { ActionLog, LoggedAction } from '../../../store/operations/action-log.js';
import type { PostgresSession } from '../session.js';
import { type MakeStatement, storeClock } from '../sql/statements.js';

const insertAction: MakeStatement = (schema) => ({
  text: `with expired as (
           delete from ${schema}.operator_action
            where (at, id) in (select at, id from ${schema}.operator_action order by at, id limit 100)
              and at < ${storeClock('$1')} - interval '90 days'),
         replaced as (
           delete from ${schema}.operator_action where id = $2 and at > ${storeClock('$1')} - interval '1 day')
         insert into ${schema}.operator_action (at, id, via, kind, actor, sentence, tenant)
         values (${storeClock('$1')}, $2, $3, $4, $5, $6, $7)`,
});

const selectLatest: MakeStatement = (schema) => ({
  text: `select (extract(epoch from at) * 1000)::text as ms, actor, via, kind, sentence
           from ${schema}.operator_action order by at desc, id desc limit $1`,
});

export class PostgresActionLog implements ActionLog {
  constructor(private readonly session: PostgresSession) {}

  async record(
    id: string,
    { via, kind, actor, sentence }: OperatorActedEvent,
    tenant?: string,
  ): Promise<void> {
    const { session } = this;
    // Escape the characters that the database's encoding cannot store, as for error messages. Otherwise, an unusual
    // character in a name would keep the action from being logged.
    const texts = await session.encoding.clean([{ error: actor }, { error: sentence }], session.byApp());
    await session.app(insertAction, [
      session.offsetMs,
      id,
      via,
      kind,
      ...texts.map(({ error }) => error),
      tenant ?? null,
    ]);
  }

  async removeTenant(tenant: string): Promise<number> {
    const text = `with gone as (delete from ${this.session.schema}.operator_action where tenant = $1 returning id) select id::text from gone`;
    return (await this.session.app({ text }, [tenant])).length;
  }

  async latest(limit: number): Promise<readonly LoggedAction[]> {
    const rows = await this.session.app(selectLatest, [limit]);
    return rows.map(({ ms, ...act }) => ({ at: new Date(Number(ms)), ...act }) as LoggedAction);
  }
}
