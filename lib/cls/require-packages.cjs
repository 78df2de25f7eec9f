/** Loads the optional plugin for transaction-host.ts. Bundlers follow a `require`, and inside `try` the package may be missing. */
exports.requirePlugin = () => {
  try {
    return require('@nestjs-cls/transactional');
  } catch (error) {
    if (error.code !== 'MODULE_NOT_FOUND') throw error;
  }
};

/** Loads the copy of nestjs-cls that a CommonJS app uses, for app-copies.ts. */
exports.requireCls = () => require('nestjs-cls');
