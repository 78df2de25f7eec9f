/**
 * Tunes the search for questions such as "why is my job stuck". VitePress sends the functions of `miniSearch` to the browser as
 * text, so they must not use anything outside their own bodies.
 */
export const search = {
  provider: 'local',
  options: {
    detailedView: true,
    /** Makes each table row that has an anchor, such as that of an error code, a result of its own. */
    _render: (source, env, markdown) =>
      markdown
        .render(source, env)
        .replace(/<td[^>]*><a id="([^"]+)"><\/a>(.*?)<\/td>/g, '<h6>$2<a href="#$1"></a></h6>'),
    miniSearch: {
      options: {
        /** Indexes a code such as JOB_STUCK as a whole, and also by its words. */
        tokenize: (text) =>
          text.split(/\W+/).flatMap((word) => (word.includes('_') ? [word, ...word.split('_')] : word)),
        /** Drops filler words, and cuts endings so that "retry", "retries" and "retrying" find each other. */
        processTerm: (term) => {
          const word = term.toLowerCase();
          if (/^(a|an|and|are|can|do|does|for|how|i|in|is|it|my|of|on|the|to|what|with)$/.test(word))
            return null;
          if (word === 'pgbouncer') return [word, 'pooler'];
          return word
            .replace(/(?<=.{3})(ies|ied|ying|y|ing|ed|es|e|(?<!s)s)$/, '')
            .replace(/(?<=..)([lnpg])\1$/, '$1');
        },
      },
      searchOptions: {
        /** Almost every section has the word "job", so that word counts only if it is the whole query. */
        tokenize: (query) => query.replace(/\bjobs?\b/gi, '').match(/\w+/g) ?? query.match(/\w+/g) ?? [],
        // A short word is one typo away from too many other words.
        fuzzy: (term) => (term.length > 5 ? 0.2 : false),
        prefix: (term, index, terms) => index === terms.length - 1,
        boost: { title: 3, titles: 1, text: 2 },
        /** Prefers the pages that explain a feature to those that mention every feature. */
        boostDocument: (id, term, { titles }) => {
          if (/CHANGELOG|upgrading|migration\.|writing-a-|performance|\/docs\/#/.test(id)) return 0.4;
          if (/\/(operations|concepts|command-line)\./.test(id) || !id.includes('/docs/')) return 0.6;
          // A section without parents is the start of its page.
          if (titles.length === 0) return 1.5;
          return /\/guide\/|\/(enqueueing|handlers|limits|schedules|steps|deployment|troubleshooting|errors)\./.test(
            id,
          )
            ? 1.5
            : 1;
        },
      },
    },
  },
};
