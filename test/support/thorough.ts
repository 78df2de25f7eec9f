/** The nightly workflow sets `RATCHET_TEST_THOROUGH=1`. Every spec then runs with the heartbeat thread. */
export const IS_THOROUGH = process.env['RATCHET_TEST_THOROUGH'] === '1';
