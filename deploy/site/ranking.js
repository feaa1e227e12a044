// Ranks the results of a search: pages named after the words come first, and internals last.
// The weights are those of Sphinx, which takes this object instead of its own.
var Scorer = {
  title: 15, partialTitle: 7, term: 5, partialTerm: 2,
  score([page, title, , , score]) {
    const query = new URLSearchParams(location.search).get("q").toLowerCase().trim();
    const name = `${page.split("/").pop()} ${title}`.toLowerCase();
    score += 10 * query.split(/\s+/).filter((word) => word.length > 2 && name.includes(word)).length;
    if (/^\S+[._-]\S+$/.test(query) && page.startsWith("docs/reference/")) score += 20; // a setting or a metric
    return /^(docs\/(decisions|formats)|test)\//.test(page) ? score - 100 : score;
  },
};
