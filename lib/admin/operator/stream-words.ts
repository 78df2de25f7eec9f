/** Words the size of a job's stream, for the command line and the dashboard's page. This file must run in a browser. */
import type { StreamTail } from './stream-tail.js';

export function streamSummary({ values, bytes, isMinimum, droppedAttempts, isCut }: StreamTail): string {
  const counted = (count: number, noun: string) =>
    `${count.toLocaleString('en-US')} ${noun}${count === 1 ? '' : 's'}`;
  return (
    `${isMinimum ? 'At least ' : ''}${counted(values, 'value')}, ${counted(bytes, 'byte')}` +
    (droppedAttempts > 0 ? `, ${counted(droppedAttempts, 'dropped attempt')}.` : '.') +
    (isCut ? ' Only the end is shown.' : '')
  );
}
