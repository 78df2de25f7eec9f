/** Validates the arguments of `@Job` and of `RatchetHandlers.register`, so that both accept the same options. */
import { readChunk, type ChunkOptions } from '../../jobs/definition/chunks.js';
import { definitionRefusal, makeDefinition } from '../../jobs/definition/define-job.js';
import type { JobDefinition } from '../../jobs/definition/job-definition.js';
import { type JobOptions, readTransactional } from '../../jobs/definition/transactional.js';
import { asInline } from '../../jobs/rules/inline-definitions.js';
import { isPlainObject, readInput, type RulesFor } from '../../support/input/reader.js';
import type { JobMark } from './marks.js';

type ReadJob = Pick<JobMark, 'definition' | 'transactional' | 'chunk'>;

/** @param call - The decorator or the method that received the arguments, for error messages. */
export function readJob(call: string, job: JobDefinition | string, options: unknown): ReadJob {
  return typeof job === 'string'
    ? defineInline(job, options)
    : { definition: job, ...readJobOptions(call, job, options) };
}

function defineInline(name: string, given: unknown): ReadJob {
  if (!isPlainObject(given)) return { definition: asInline(makeDefinition(name, given)) };
  return readInput(given, 'policy', definitionRefusal(name), (input) => {
    const { transactional, chunk, ...policy } = { ...given };
    return {
      transactional: transactional === undefined ? undefined : readTransactional(input.at('transactional')),
      chunk: chunk === undefined ? undefined : readChunk(input.at('chunk')),
      definition: asInline(makeDefinition(name, policy)),
    };
  });
}

/**
 * Validates the options of `@Job(definition, options)`. The argument `definition` is not validated here. `markMethod`
 * does that later, when the error can name the decorated method.
 */
function readJobOptions(
  call: string,
  definition: Partial<JobDefinition> | undefined,
  given: unknown,
): Pick<JobMark, 'transactional' | 'chunk'> {
  const refusal = definitionRefusal(typeof definition?.name === 'string' ? definition.name : call);
  const rules = { transactional: readTransactional, chunk: readChunk } satisfies RulesFor<
    JobOptions & { chunk: ChunkOptions }
  >;
  return readInput(given, 'options', refusal, (input) =>
    input.orEmpty().fields(rules, {
      allowed: 'an object such as { transactional: true }',
      refuseUndefined: 'unknown keys',
      onUnknown: (unknownOption) =>
        unknownOption.refuse(
          `cannot be passed to ${call} together with a definition. The only options there are transactional and chunk. ` +
            'Set all other options in defineJob.',
        ),
    }),
  );
}
