// Runs cases one after the other, and says of each what go test would say.
const run = Date.now().toString(36)
exports.name = (text) => `js-${text}-${run}`

// until asks until the answer is true.
exports.until = async function (seconds, ready) {
  for (const end = Date.now() + seconds * 1000; !(await ready());) {
    if (Date.now() > end) throw new Error(`not within ${seconds} s`)
    await new Promise((resolve) => setTimeout(resolve, 100))
  }
}

exports.main = async function (cases) {
  const only = process.argv.slice(2)
  for (const [text, f] of Object.entries(cases)) {
    if (only.length && !only.includes(text)) continue
    const start = Date.now()
    let word = 'PASS'
    await f().catch((e) => { word = 'FAIL'; console.log(e.stack) })
    console.log(`--- ${word}: ${text} (${((Date.now() - start) / 1000).toFixed(2)}s)`)
  }
}
