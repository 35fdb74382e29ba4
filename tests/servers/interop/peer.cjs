// node-redlock with ioredis, told line by line to `take`, `extend` or `leave` a lock.
const { createInterface } = require("node:readline");
const Redis = require("ioredis");
const redlock = require("redlock");

const TTL = 30_000;
const clients = process.argv[3].split(",").map((url) => new Redis(url));
const manager = new (redlock.default ?? redlock)(clients, { retryCount: 0 });
manager.on("error", () => {});

let lock;
const verbs = {
  take: async (name) => { lock = await manager.acquire([name], TTL); },
  extend: async () => { lock = await lock.extend(TTL); },
  leave: () => lock.release(),
};

(async () => {
  for await (const line of createInterface({ input: process.stdin })) {
    const [verb, name] = line.split(" ");
    console.log(await verbs[verb](name).then(() => "yes", (error) => `no ${error.name}`));
  }
  process.exit(0);
})();
