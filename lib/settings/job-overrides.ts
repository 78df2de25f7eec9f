import type { JobDefinition } from '../jobs/job-definition.js';

export interface JobOverride {}
export interface LimitOverride {}

export class JobOverrides {
  /** Returns the definition with the configured settings. The same definition always gives the same object. */
  apply(definition: JobDefinition): JobDefinition {
    return definition;
  }
}
