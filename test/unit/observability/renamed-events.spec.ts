import { describe, expect, it } from '@jest/globals';
import { EngineEvents } from '../../../lib/events/engine-events.js';

describe('a renamed engine event', () => {
  it('reaches the listeners of its deprecated name and of its current name', () => {
    const events = new EngineEvents();
    const received: string[] = [];
    events.on('deposed', ({ bucket }) => received.push(`deprecated ${bucket}`));
    events.on('bucket_superseded', ({ bucket }) => received.push(`current ${bucket}`));
    events.emit('bucket_superseded', { bucket: '7', lane: 'mail' });
    expect(received).toEqual(['deprecated 7', 'current 7']);
  });
});
