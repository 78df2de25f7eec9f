/**
 * Validates the name of a time zone, and suggests a correct name for an invalid one. Recurring schedules and the module
 * option `recurring.timeZone` use this.
 */
import { ratchetError } from '../../errors/catalogue.js';
import { nearest } from '../../errors/wording.js';

/**
 * The three-letter zone names that IANA defines. `Intl` accepts more, but reads them in surprising ways: BST as
 * Bangladesh, and IST as India.
 */
const THREE_LETTER_ZONES = new Set('CET EET EST GMT HST MET MST PRC ROC ROK UCT UTC WET'.split(' '));
/**
 * IANA defines these names as winter time all year, but people also use them for the zones that have daylight saving time.
 * CET, EET, MET and WET do follow daylight saving time, and Hawaii (HST) has none.
 */
const WINTER_ZONES = new Map([
  ['EST', { changing: 'America/New_York', fixed: 'America/Panama' }],
  ['MST', { changing: 'America/Denver', fixed: 'America/Phoenix' }],
]);
const EXAMPLE = 'Use a name such as "Europe/Lisbon".';
const known = new Set<string>();

/**
 * Validates a time zone, and returns its name in the official letter case. An alias is not resolved, because all nodes
 * must store the same name, and versions of Node.js disagree on whether Asia/Kolkata or Asia/Calcutta is canonical.
 *
 * @param isStored - True for the zone of a stored schedule, which keeps its times even if new input must not have that zone.
 * @throws `RECURRING_BAD_TIME_ZONE` if the value is an unknown zone, an offset or an abbreviation.
 */
export function zoneName(value: unknown, owner: string, isStored = false): string {
  const refusal = (problem: string) => ratchetError('RECURRING_BAD_TIME_ZONE', owner, value, problem);
  if (typeof value !== 'string') throw refusal(`is not an IANA time zone. ${EXAMPLE}`);
  const winter = isStored ? undefined : WINTER_ZONES.get(value.toUpperCase());
  if (winter)
    throw refusal(
      'has no daylight saving time, so the schedule would run an hour late in summer. ' +
        `Use "${winter.changing}", or "${winter.fixed}" for the same offset all year.`,
    );
  if (known.has(value)) return value;
  if (value.trim() === '')
    throw refusal('is empty. Use an IANA time zone such as "Europe/Lisbon", or leave the option out.');
  if (value === 'Etc/Unknown')
    throw refusal(
      'is not a real time zone. Node.js reports this name when the environment variable TZ is empty. ' +
        'Set TZ, or use a name such as "UTC".',
    );
  if (/^(UTC|GMT)?[+-]\d/i.test(value) && !/^GMT[+-]0$/i.test(value)) throw refusal(offsetProblem(value));
  const isAbbreviation = /^[a-z]{3}$/i.test(value) && !THREE_LETTER_ZONES.has(value.toUpperCase());
  if (isAbbreviation || /^SystemV\//i.test(value))
    throw refusal(
      'is an abbreviation, which can mean several time zones. Use an IANA time zone such as "America/Los_Angeles".',
    );
  const name = resolved(value);
  if (name === undefined) throw refusal(`is not an IANA time zone. ${hint(value)}`);
  known.add(name);
  return name;
}

function resolved(value: string): string | undefined {
  try {
    const { timeZone } = new Intl.DateTimeFormat('en-US', { timeZone: value }).resolvedOptions();
    return timeZone.toLowerCase() === value.toLowerCase() ? timeZone : value;
  } catch {
    return undefined;
  }
}

function offsetProblem(value: string): string {
  const hours = /^(?:UTC|GMT)?([+-])0?(\d{1,2})(?::?00)?$/i.exec(value);
  // The `Etc/GMT` names have inverted signs: Etc/GMT-2 is two hours ahead of UTC.
  const fixed = hours && `Etc/GMT${hours[1] === '+' ? '-' : '+'}${hours[2] ?? ''}`;
  const exists = fixed ? resolved(fixed) !== undefined : false;
  return (
    'is an offset, which does not follow daylight saving time. Use an IANA time zone such as "Europe/Lisbon"' +
    (exists ? `, or use ${JSON.stringify(fixed)} if you want this fixed offset.` : '.')
  );
}

function hint(value: string): string {
  // No zone name has more than 50 characters, and a longer string would be copied once for each name.
  if (value.length > 50) return EXAMPLE;
  const word = value.trim().replaceAll(' ', '_').toLowerCase();
  const names = Intl.supportedValuesOf('timeZone');
  const near = names.find((name) => name.toLowerCase().endsWith(`/${word}`)) ?? nearest(word, names);
  return near ? `Did you mean ${JSON.stringify(near)}?` : EXAMPLE;
}
