/** The nightly workflow sets `RATCHET_TEST_THOROUGH=1`. The specs then do without two shortcuts, which CONTRIBUTING.md lists. */
export const IS_THOROUGH = process.env['RATCHET_TEST_THOROUGH'] === '1';
