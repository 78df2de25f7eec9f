import { describe, expect, it } from '@jest/globals';
import { DebugPoints, EngineEvents } from '../../../lib/events/engine-events.js';

const idle = { bucket: 'b', lane: 'default' };

describe('EngineEvents', () => {
  it('reports a listener that throws, and still calls the other listeners', () => {
    const told: unknown[] = [];
    const events = new EngineEvents((event, error) => told.push([event, error]));
    const heard: unknown[] = [];
    events.on('idle', () => {
      throw 'boom';
    });
    events.on('idle', (payload) => heard.push(payload));
    events.emit('idle', idle);
    expect(heard).toEqual([idle]);
    expect(told).toEqual([['idle', 'boom']]);
  });

  it('next() resolves with the first matching event, and removes its listener', async () => {
    const events = new EngineEvents();
    const next = events.next('idle', ({ lane }) => lane === 'mail');
    events.emit('idle', idle);
    events.emit('idle', { ...idle, lane: 'mail' });
    expect(await next).toEqual({ ...idle, lane: 'mail' });
    expect(events.hasListeners('idle')).toBe(false);
  });
});

describe('DebugPoints', () => {
  it('does nothing unless a test has registered a callback for the point', async () => {
    const debug = new DebugPoints();
    expect(debug.reach('record.sending', 'b')).toBeUndefined();
    const visited: string[] = [];
    const off = debug.at('record.sending', async (detail) => void visited.push(detail));
    await debug.reach('record.sending', 'b');
    off();
    expect(debug.reach('record.sending', 'b')).toBeUndefined();
    expect(visited).toEqual(['b']);
  });
});
