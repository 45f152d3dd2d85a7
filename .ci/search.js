// Print the first result of the site's own search for each word: node search.js SITE WORKER WORD...
const fs = require("fs");
const [site, worker, ...words] = process.argv.slice(2);

let resolve;
globalThis.self = { postMessage: (message) => resolve(message.data) };
require("vm").runInThisContext(fs.readFileSync(worker, "utf8"));

// As in the theme's script, type 0 loads the index and type 2 searches.
const send = (type, data) => new Promise((done) => {
  resolve = done;
  self.onmessage({ data: { type, data } });
});

async function main() {
  const index = JSON.parse(fs.readFileSync(`${site}/search.json`, "utf8"));
  await send(0, index);
  for (const input of words) {
    const [first] = (await send(2, { input })).items;
    console.log(first ? index.items[first.id].location : "nothing");
  }
}

main();
