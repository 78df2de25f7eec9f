/** Makes a store treat every job and every result as large, so that the small workflows of a run use the node's cache. */
import { type StepRecord, type StepStore } from '../../../lib/store/steps/step-store.js';
import { type Store } from '../../../lib/store/store.js';
import { type History } from '../history.js';
import { withMembers } from './remote-store.js';

export function withLargeRecords(store: Store, history: History): Store {
  return {
    async connect(context) {
      const connection = await store.connect(context);
      const { steps } = connection;
      const large: Pick<StepStore, 'load' | 'loadPage'> = {
        load: async (claims) => new Map([...(await steps.load(claims)).keys()].map((id) => [id, 'large'])),
        async loadPage(claim, after, known) {
          const page = await steps.loadPage(claim, after, known);
          if (page && known) history.cacheUses.add(page.omitsKnown ? 'cached records' : 'outdated cache');
          return page && { ...page, records: page.records.map(withoutResult) };
        },
      };
      return withMembers(connection, { steps: withMembers(steps, large) });
    },
  };
}

function withoutResult(record: StepRecord): StepRecord {
  const { kind, state, value } = record;
  const isResult = state === 'succeeded' && (kind === 'step' || kind === 'wait') && value !== undefined;
  return isResult ? { ...record, value: undefined, unloadedBytes: value.length } : record;
}
