import { type Type } from '@nestjs/common';
import type * as Ratchet from 'nestjs-ratchet';
import { type DataSource } from 'typeorm';

/** The handlers of the jobs with steps that are under way in the fixtures. */
export function defineWorkflows(
  ratchet: typeof Ratchet,
  source: DataSource,
  release: 'old' | 'new',
): {
  readonly Handlers: Type;
  readonly Go: Ratchet.SignalDefinition<string>;
  readonly lanes: Record<string, Ratchet.LaneOptions>;
};
