/** Builds the table of events in docs/metrics.md from `RatchetEventMap`. */
import ts from 'typescript';
import { code, codeList, type Tables } from './markdown.js';
import { SourceTypes, summaryOf } from './sources.js';

/** The page lists these fields, and the fields of these types, once above the table. */
const COMMON_FIELDS = ['instance', 'tenant'];
const COMMON_TYPES = ['JobEvent', 'ExecutionEvent', 'OccurrenceEvent'];

export function eventTables(): Tables {
  const types = new SourceTypes(['lib/events/ratchet-event-map.ts']);
  const inherited = new Set(COMMON_TYPES.flatMap((name) => types.named(name).getProperties()));

  function describeField(field: ts.Symbol): string {
    const name = code(field.name + (field.flags & ts.SymbolFlags.Optional ? '?' : ''));
    const values = types.variantsOf(field).flatMap((type) => (type.isStringLiteral() ? [type.value] : []));
    return values.length > 0 ? `${name} (${codeList(values)})` : name;
  }

  const rows = types
    .named('RatchetEventMap')
    .getProperties()
    .map((event) => {
      const fields = types.checker
        .getTypeOfSymbol(event)
        .getProperties()
        .filter((field) => !inherited.has(field) && !COMMON_FIELDS.includes(field.name));
      return [
        code(event.name),
        summaryOf(event.name, event.valueDeclaration!),
        fields.map(describeField).join(', '),
      ];
    });
  return { events: [['Event', 'When', 'Other fields'], ...rows] };
}
