/**
 * Compiles TypeScript for Jest with swc. The cache key of `@swc/jest` includes the whole Jest configuration, which differs for each suite.
 * This file leaves the configuration out of the key, so that `.ci/run` compiles each file once, and not once for each of its steps.
 */
import swcJest from '@swc/jest';

export default {
  createTransformer(swcOptions) {
    const transformer = swcJest.createTransformer(swcOptions);
    return {
      ...transformer,
      // The key still covers the text, swc's version and its options. It needs the absolute path too, because the source map holds that path.
      getCacheKey: (text, path, options) =>
        transformer.getCacheKey(text, path, { ...options, configString: path }),
    };
  },
};
