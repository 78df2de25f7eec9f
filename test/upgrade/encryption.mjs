/** The option `encryption` of the upgrade tests. The fixtures were written with the weak key `first`, which may now only read. */
export const encryption = {
  keys: { first: '01'.repeat(32), second: 'dV2t0pZ8m3Qy1kXc7HbN5sLw9RfGe4JuAo6TiYvPxCE=' },
  current: 'second',
};
