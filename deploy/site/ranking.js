// Ranks the results of a search: pages with the words in their name or in one heading come first,
// and internals last. The weights are those of Sphinx, which takes this object instead of its own.
var Scorer = {
  title: 15, partialTitle: 7, term: 5, partialTerm: 2,
  score([page, title, , , score]) {
    const query = new URLSearchParams(location.search).get("q").toLowerCase().trim();
    const name = `${page.split("/").pop()} ${title}`.toLowerCase();
    score += 10 * query.split(/\s+/).filter((word) => word.length > 2 && name.includes(word)).length;
    // Sphinx scores only a page's best word, so most pages would tie.
    // It also ignores words such as "down".
    const stemmer = new Stemmer();
    const stems = (text) => splitQuery(text.toLowerCase()).filter((word) => word.length > 2).map((word) => stemmer.stemWord(word));
    const { alltitles, docnames } = Search._index;
    const headings = Object.keys(alltitles).filter((heading) => alltitles[heading].some(([file]) => docnames[file] === page));
    if (headings.map(stems).some((heading) => stems(query).every((word) => heading.includes(word)))) score += 25;
    if (/^(bench\/|docs\/reference\/commands)/.test(page)) score -= 5; // these have almost every word
    if (/^\S+[._-]\S+$/.test(query) && page.startsWith("docs/reference/")) score += 45; // a setting or a metric
    return /^(docs\/(decisions|formats)|test)\//.test(page) ? score - 100 : score;
  },
};
