/** Tells index.ts whether the optional plugin can be loaded from here. Bundlers follow a `require`, and inside `try` the package may be missing. */
exports.hasPlugin = () => {
  try {
    require('@nestjs-cls/transactional');
    return true;
  } catch {
    return false;
  }
};
