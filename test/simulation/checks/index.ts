/** Judges the history of a run by all rules. */
import { type History } from '../history.js';
import { type Workload } from '../workload/workload.js';
import { ACCOUNT_RULES } from './accounts.js';
import { ACTION_RULES } from './actions.js';
import { AT_MOST_ONCE_RULES } from './at-most-once.js';
import { BATCH_RULES } from './batches.js';
import { BREAKER_REPORT_RULES } from './breaker-reports.js';
import { BREAKER_RULES } from './breakers.js';
import { CALL_RULES } from './calls.js';
import { CHAT_RULES } from './chats.js';
import { COST_RULES } from './costs.js';
import { DATA_RULES } from './data.js';
import { DORMANCY_RULES } from './dormancy.js';
import { DRAFT_RULES } from './drafts.js';
import { Facts, type Problem, type Rules } from './facts.js';
import { FAILURE_RULES } from './failures.js';
import { FENCING_RULES } from './fencing.js';
import { HABIT_RULES } from './habits.js';
import { HUNG_HANDLER_RULES } from './hung-handlers.js';
import { JOB_RULES } from './jobs.js';
import { KEY_RULES } from './keys.js';
import { LIMIT_RULES } from './limits.js';
import { LIVENESS_RULES } from './liveness.js';
import { NODE_RULES } from './nodes.js';
import { ORDER_RULES } from './orders.js';
import { REPAIR_RULES } from './repairs.js';
import { REPORT_RULES } from './reports.js';
import { SCHEDULE_RULES } from './schedules.js';
import { STEP_RULES } from './steps.js';
import { STREAM_RULES } from './streams.js';
import { SUCCESSOR_RULES } from './successors.js';
import { TENANT_RULES } from './tenants.js';
import { TIME_RULES } from './times.js';
import { UNDO_RULES } from './undo.js';
import { WAIT_RULES } from './waits.js';

const RULES: Rules = {
  ...DATA_RULES,
  ...TENANT_RULES,
  ...JOB_RULES,
  ...FENCING_RULES,
  ...FAILURE_RULES,
  ...TIME_RULES,
  ...REPORT_RULES,
  ...KEY_RULES,
  ...ORDER_RULES,
  ...SUCCESSOR_RULES,
  ...CHAT_RULES,
  ...ACTION_RULES,
  ...NODE_RULES,
  ...HUNG_HANDLER_RULES,
  ...LIMIT_RULES,
  ...COST_RULES,
  ...BREAKER_REPORT_RULES,
  ...BREAKER_RULES,
  ...STEP_RULES,
  ...AT_MOST_ONCE_RULES,
  ...WAIT_RULES,
  ...BATCH_RULES,
  ...CALL_RULES,
  ...UNDO_RULES,
  ...DRAFT_RULES,
  ...STREAM_RULES,
  ...ACCOUNT_RULES,
  ...REPAIR_RULES,
  ...HABIT_RULES,
  ...SCHEDULE_RULES,
  ...DORMANCY_RULES,
  ...LIVENESS_RULES,
};

export interface Finding extends Problem {
  readonly rule: string;
}

/** Returns the first violation of each rule. */
export function check(workload: Workload, history: History, isVirtual: boolean): Finding[] {
  const facts = new Facts(workload, history, isVirtual);
  return Object.entries(RULES).flatMap(([rule, find]) => {
    const [first] = find(facts);
    return first ? { rule, ...first } : [];
  });
}
