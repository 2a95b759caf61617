// A program with the lock of node-redlock. See `program.rs` for its protocol.

const readline = require('node:readline');
const Redis = require('ioredis');
const Redlock = require('redlock');

const client = new Redis(process.argv[2]);
const sleep = (ms) => new Promise((resolve) => setTimeout(resolve, ms));
const say = (thread, answer) => console.log(`${thread} ${answer}`);
// The time to live of a lock; it is not renewed by itself.
const TTL = 10_000;
const patient = new Redlock([client], { retryCount: -1, retryDelay: 50 });
const locks = new Map();

async function work(key, rounds) {
  for (let round = 0; round < rounds; round++) {
    const lock = await patient.lock(key, TTL);
    if ((await client.incr('inside')) !== 1) return 'error not alone';
    await sleep(1);
    await client.decr('inside');
    await lock.unlock();
  }
  return 'done';
}

async function answer(thread, verb, key, number) {
  const name = `${thread} ${key}`;
  switch (verb) {
    case 'lock':
      locks.set(name, await patient.lock(key, TTL));
      return 'locked';
    case 'try': {
      const hasty = new Redlock([client], { retryCount: Math.floor(number / 50), retryDelay: 50 });
      try {
        locks.set(name, await hasty.lock(key, TTL));
        return 'locked';
      } catch {
        return 'busy';
      }
    }
    case 'unlock':
      await locks.get(name).unlock();
      return 'unlocked';
    case 'work':
      return work(key, number);
  }
}

say('main', 'ready');
readline
  .createInterface({ input: process.stdin })
  .on('line', async (line) => {
    const [thread, verb, key, number] = line.split(' ');
    say(thread, await answer(thread, verb, key, Number(number)).catch((error) => `error ${error}`));
  })
  .on('close', () => process.exit());
