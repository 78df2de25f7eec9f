/** Runs one workload on the memory store and virtual time, and judges it. The same workload always gives the same history. */
import { memoryStore } from '../../lib/stores/memory/index.js';
import { VirtualTime } from '../support/virtual-time.js';
import { check, type Finding } from './checks/index.js';
import { runWorkload } from './cluster/run-workload.js';
import { type History } from './history.js';
import { type Workload } from './workload/workload.js';

/** When the faults have stopped, every job must end within this time. */
const PATIENCE_MS = 30 * 60_000;

export interface Verdict {
  readonly workload: Workload;
  readonly history: History;
  readonly findings: readonly Finding[];
}

export async function simulate(workload: Workload): Promise<Verdict> {
  const time = new VirtualTime({ seed: workload.seed }).install();
  try {
    const history = await runWorkload(workload, {
      store: memoryStore(),
      sampleMs: 1_000,
      patienceMs: PATIENCE_MS,
    });
    return judge(workload, history, true);
  } finally {
    time.uninstall();
  }
}

export function judge(workload: Workload, history: History, isVirtual: boolean): Verdict {
  return { workload, history, findings: check(workload, history, isVirtual) };
}
