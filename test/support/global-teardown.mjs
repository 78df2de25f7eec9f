export default async function teardown() {
  await Promise.all([globalThis.__RATCHET_STOP__?.(), globalThis.__RATCHET_STOP_MONGODB__?.()]);
}
