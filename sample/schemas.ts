/** The only schemas that the sample writes to, so that you can run it on any database without affecting other data. */
export const SHOP_SCHEMA = 'sample_shop';
export const ENGINE_SCHEMA = 'sample_ratchet';
