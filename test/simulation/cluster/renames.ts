/** Gives the parts of a workflow new names in every second call of its handler, as in a rolling deploy. The rules see only the old names. */
import { type RenameOptions } from '../../../lib/index.js';
import { type Call, type History } from '../history.js';
import { type DefinitionPlan } from '../workload/workload.js';

const SUFFIX = ' v2';

/** Returns the name and the options with which the code of this call runs a part. */
export function namesOf(
  history: History,
  { newCode }: DefinitionPlan,
  call: Call,
  part: string,
): [name: string, options: RenameOptions] {
  const isNew =
    newCode === (history.jobs.get(call.jobId)!.calls.indexOf(call) % 2 === 0 ? 'odd calls' : 'even calls');
  return isNew ? [part + SUFFIX, { formerly: part }] : [part, {}];
}

/** Returns the name of the part that a record belongs to. */
export const oldNameOf = (name: string): string => name.replace(SUFFIX, '');
