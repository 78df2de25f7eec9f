/**
 * Decides what a returned stream still has to do, as in `return source.pipe(file)`. lazy-values.ts calls this file.
 * Many methods return their own stream, such as those of a socket or of winston's logger. Such a stream stays open, so
 * Ratchet must not wait for it.
 */
import type { Duplex } from 'node:stream';
import { finished } from 'node:stream/promises';

/** A stream of Node, or of the package readable-stream. It may lack its readable or its writable side. */
export type NodeStream = Duplex;

/** True if nothing reads the stream, so the code that produces its data never runs. */
export function isUnread(stream: NodeStream): boolean {
  return !isExempt(stream) && !('writableEnded' in stream) && (stream as NodeStream).readableFlowing === null;
}

/**
 * Returns a promise that settles when the stream has done its work, or undefined if the stream has no work to do.
 *
 * @param abortedBy - Ends the wait. A stream whose source has failed never finishes.
 */
export function endOfStream(
  stream: NodeStream,
  abortedBy: { readonly signal: AbortSignal } | undefined,
): Promise<void> | undefined {
  if (isExempt(stream)) return undefined;
  const isWritable = 'writableEnded' in stream;
  // `pipe` listens for `unpipe` on its destination, and leaves no other trace there.
  const isFed = isWritable && (stream.writableEnded || stream.listenerCount('unpipe') > 0);
  // The readable side of a socket ends only when its peer decides so.
  const isRead = typeof stream.readableFlowing === 'boolean' && !('remoteAddress' in stream);
  if (isWritable ? !isFed : !isRead) return undefined;
  const signal = abortedBy?.signal;
  return new Promise((resolve, reject) => {
    // A pipe with `end: false`, or into `process.stdout`, leaves its destination open. The check is deferred, because
    // `pipeline` ends the destination just after this event.
    const onUnpipe = (): void =>
      void Promise.resolve().then(() => {
        if (!stream.writableEnded && !stream.destroyed && !stream.errored) resolve();
      });
    stream.once('unpipe', onUnpipe);
    finished(stream, { readable: isRead, writable: isWritable, ...(signal && { signal }) }).then(
      resolve,
      reject,
    );
  });
}

/** An HTTP message and a Mongoose cursor are streams too, but results have their own rules for them. */
function isExempt(stream: NodeStream): boolean {
  return (
    stream.destroyed || ['rawHeaders', 'setHeader', 'requestUrl', 'eachAsync'].some((key) => key in stream)
  );
}
