/**
 * Stores fingerprints of the payloads of one `ctx.all` among the parent's records, while its batch is being enqueued.
 * `BatchSteps` creates the instance. Each note belongs to one insert, and is written before that insert. So the notes
 * can describe more jobs than the batch has, but never fewer.
 */
import type { SentNotes } from '../../jobs/handler-registry.js';
import { SENT, type StepRecord } from '../../store/steps/step-store.js';
import type { Replay } from './replay.js';

export class RecordedSentNotes implements SentNotes {
  constructor(
    private readonly replay: Replay,
    private readonly step: string,
  ) {}

  read(): Map<number, string[]> {
    return new Map(this.#all().map(([from, name]) => [from, this.replay.records.valueOf(name) as string[]]));
  }

  async write(from: number, prints: readonly string[], isPlain: boolean): Promise<void> {
    const { replay } = this;
    const note: StepRecord = replay.records.begin(`${SENT}${from} ${this.step}`, 'note');
    await replay.write({ records: [{ ...note, value: JSON.stringify(prints), isSecret: !isPlain }] });
    // Only a later execution reads the note, and a batch must not need memory for all its payloads.
    replay.records.put(note);
  }

  async forgetFrom(index: number): Promise<void> {
    const forget = this.#all().flatMap(([from, name]) => (from < index ? [] : name));
    if (forget.length > 0) await this.replay.write({ records: [], forget });
  }

  /** Returns the index at which each note begins, and the note's name. */
  #all(): [from: number, name: string][] {
    return this.replay.records.namesWith(SENT).flatMap((name): [number, string][] => {
      const from = Number.parseInt(name.slice(SENT.length), 10);
      return name === `${SENT}${from} ${this.step}` ? [[from, name]] : [];
    });
  }
}
