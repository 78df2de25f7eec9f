import { type Socket } from 'node:net';
import { createInterface } from 'node:readline';

/** Calls the callback for each line from a socket. Errors are ignored, because a failed socket also emits `close`. */
export function linesOf(socket: Socket, onLine: (line: string) => void): void {
  const fail = (): void => void socket.destroy();
  socket.on('error', fail);
  // readline emits the socket's errors again, so it needs an error listener too.
  createInterface({ input: socket }).on('line', onLine).on('error', fail);
}
