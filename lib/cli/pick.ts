/**
 * Chooses the member of a group for `--pick`, and warns if a key is sent to a member by name. instances.ts calls this.
 * The choice must be the same as that of `RatchetInstances.pick` in the app.
 */
import { Operator } from '../admin/operator/operator.js';
import { showValue } from '../errors/wording.js';
import { pickByKey } from '../nest/instances/rendezvous.js';
import type { Instance } from './command.js';
import { ACTION_APP_OPTIONS } from './commands/actions.js';
import { Failure } from './failure.js';
import { failureOf } from './failure-of.js';
import type { Arguments } from './flags.js';

const KEY_FLAGS = ['orderKey', 'key', 'businessKey', 'idempotencyKey', 'tenant'] as const;

/** Refuses if a live node would pick another member, as happens when the `--config` file lacks a member. */
export async function pickMember(members: readonly Instance[], key: string): Promise<Instance> {
  const member = pickByKey(members, key);
  try {
    const app = await member.session.readingApp(ACTION_APP_OPTIONS);
    for (const { id, profile } of await app.get(Operator).liveNodes()) {
      const picked = pickByKey(profile?.groupMembers?.map((name) => ({ name })) ?? members, key).name;
      if (picked === member.name) continue;
      const problem = `Node ${showValue(id)} picks ${showValue(picked)} for this key.`;
      throw new Failure('refused', `${problem} Give the group in --config the same members as in your app.`);
    }
    return member;
  } catch (error) {
    throw Object.assign(failureOf(error), { instance: member.name });
  }
}

/** A member by name is not refused, because the app may pick by another key than the job's own. */
export function keyWarnings(flags: Arguments, { group }: Instance, all: readonly Instance[]): string[] {
  const [key] = KEY_FLAGS.flatMap((flag) => flags.texts(flag));
  if (!group || !key) return [];
  const members = all.filter((instance) => instance.group === group);
  return [
    'Warning: This member was chosen by name, but order, deduplication and signals hold only within one member. ' +
      `pick() returns ${showValue(pickByKey(members, key).name)} for ${showValue(key)}. ` +
      `To choose as your app does, pass --instance ${group} --pick KEY.`,
  ];
}
